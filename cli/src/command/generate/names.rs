//! A program's names in generated source.

use plimsoll_core::thunk::interface::Signature;

/// What the generated files define or use themselves, in either language.
pub(super) const RESERVED: [&str; 13] = [
    "Api",
    "Array",
    "AsyncClient",
    "Client",
    "False",
    "Int64",
    "None",
    "NotRequired",
    "ReadonlyArray",
    "Record",
    "True",
    "TypeAlias",
    "Uint8Array",
];

/// A string literal of both languages.
pub(super) fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|letter| match letter {
        '"' | '\\' => format!("\\{letter}"),
        ' '..='~' | '\u{10000}'.. => letter.to_string(),
        _ => format!("\\u{:04x}", u32::from(letter)),
    });
    format!("\"{}\"", String::from_iter(escaped))
}

pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// A function, with the literal by which a client calls it.
pub(super) type Callable<'a> = (String, &'a Signature);

/// A plain name means the latest version. If there are several, each can be named too.
pub(super) fn thunks(ascending: &[Signature]) -> Vec<Callable<'_>> {
    let mut all = Vec::new();
    for versions in ascending.chunk_by(|one, next| one.id.name == next.id.name) {
        let name = &versions[0].id.name;
        // A node takes what follows the last `@` for a version.
        let latest = versions.last().filter(|_| !name.contains('@'));
        all.extend(latest.map(|latest| (quoted(name), latest)));
        if versions.len() > 1 || latest.is_none() {
            all.extend(
                versions
                    .iter()
                    .map(|one| (quoted(&format!("{name}@{}", one.id.version)), one)),
            );
        }
    }
    all
}

pub(super) fn queries(all: &[Signature]) -> Vec<Callable<'_>> {
    all.iter().map(|query| (quoted(&query.id.name), query)).collect()
}

/// The union of some types, or `never` if there are none.
pub(super) fn union(members: impl Iterator<Item = String>, never: &str) -> String {
    members
        .reduce(|all, next| format!("{all} | {next}"))
        .unwrap_or_else(|| never.to_owned())
}
