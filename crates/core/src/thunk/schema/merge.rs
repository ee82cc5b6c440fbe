//! Merges explored types that have the same name and JSON, and gives the rest distinct names.

use std::collections::{BTreeMap, BTreeSet};

use super::explorer::{Explored, Explorer};
use super::probe::TypeName;
use super::types::{Definition, Form, Type};

pub struct Merged {
    pub definitions: Vec<Definition>,
    /// The index of each explored type among the definitions.
    pub indexes: Vec<usize>,
    /// The types that have lost their name to another Rust type, in words.
    pub clashes: Vec<String>,
}

/// No definition gets a `reserved` name.
pub fn merge(explorer: Explorer, reserved: &[&str]) -> Merged {
    let mut named = explorer.named;
    require_written_fields(&mut named);
    let wanted = qualified_identifiers(&named);
    let classes = classes_of(&named, &wanted);
    let mut members = BTreeMap::<usize, (&str, Vec<&Explored>)>::new();
    for ((one, plain), class) in named.iter().zip(&wanted).zip(&classes) {
        members.entry(*class).or_insert((plain, Vec::new())).1.push(one);
    }
    // Each name that is taken, with the types that have it.
    let mut taken = BTreeMap::from_iter(reserved.iter().map(|name| ((*name).to_owned(), &[][..])));
    let mut definitions = Vec::new();
    let mut clashes = Vec::new();
    for (plain, equal) in members.values() {
        let first = equal[0];
        let name = names_for(plain, first.form).find(|name| !taken.contains_key(name));
        let name = name.expect("numbers do not end");
        let is_other = |holder: &&Explored| equal.iter().all(|one| one.name != holder.name);
        if let Some(holders @ [holder, ..]) = taken.get(*plain).copied()
            && holders.iter().all(is_other)
        {
            let (own, other) = (first.name.rust, holder.name.rust);
            clashes.push(format!("{own} is called {name}, because {other} is called {plain}"));
        }
        taken.insert(name.clone(), &equal[..]);
        let mut body = first.body.clone();
        body.renumber(&classes);
        definitions.push(Definition {
            name,
            body,
            is_only_sent: equal.iter().all(|one| one.form == Form::Argument),
        });
    }
    Merged {
        definitions,
        indexes: classes,
        clashes,
    }
}

/// The names that a type in this form may get, the best first.
fn names_for(plain: &str, form: Form) -> impl Iterator<Item = String> {
    let suffix = match form {
        Form::Argument => "Input",
        Form::Output => "Output",
        Form::Refusal => "Refusal",
        Form::Row => "Row",
    };
    let numbered = (2..).map(move |number: usize| format!("{plain}{suffix}{number}"));
    [plain.to_owned(), format!("{plain}{suffix}")]
        .into_iter()
        .chain(numbered)
}

/// The identifier of each type. Those of one name begin with the parts of their Rust paths that
/// the others lack, so `shop::blog::Post` beside `shop::Post` is `BlogPost`, whichever comes first.
fn qualified_identifiers(named: &[Explored]) -> Vec<String> {
    fn segments(rust: &str) -> impl Iterator<Item = &str> {
        rust.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
    }
    let mut namesakes = BTreeMap::<String, BTreeSet<&str>>::new();
    for one in named {
        namesakes.entry(identifier(one.name)).or_default().insert(one.name.rust);
    }
    let qualified = |one: &Explored| {
        let plain = identifier(one.name);
        let is_common = |segment: &str| {
            let has_it = |rust: &&str| segments(rust).any(|other| other == segment);
            segment == one.name.serde || namesakes[&plain].iter().all(has_it)
        };
        let own = segments(one.name.rust).filter(|segment| !is_common(segment));
        capitalized(String::from_iter(own.map(camel_case)) + &plain)
    };
    named.iter().map(qualified).collect()
}

/// A function writes the fields that have a default too. They stay optional in a type that is also
/// an argument, so that a client can send back what it got.
fn require_written_fields(named: &mut [Explored]) {
    let sent = BTreeSet::from_iter(
        named
            .iter()
            .filter(|one| one.form == Form::Argument)
            .map(|one| one.name),
    );
    for one in named
        .iter_mut()
        .filter(|one| one.form != Form::Row && !sent.contains(&one.name))
    {
        one.body.visit(&mut |part| {
            if let Type::Struct(fields) = part {
                fields.iter_mut().for_each(|field| field.is_optional = false);
            }
        });
    }
}

/// Numbers the classes of equal types. Types may contain themselves, so this begins with one class
/// and splits until nothing changes.
fn classes_of(named: &[Explored], identifiers: &[String]) -> Vec<usize> {
    let mut classes = vec![0; named.len()];
    loop {
        let mut known = BTreeMap::new();
        let finer = Vec::from_iter(named.iter().zip(identifiers).map(|(one, identifier)| {
            let (mut body, next) = (one.body.clone(), known.len());
            body.renumber(&classes);
            *known.entry((identifier, body)).or_insert(next)
        }));
        if finer == classes {
            return classes;
        }
        classes = finer;
    }
}

/// `Page<u64, shop::Order>` becomes `PageOfU64Order`.
fn identifier(TypeName { rust, serde }: TypeName) -> String {
    // The parameters end the name. Angle brackets may also occur in its path.
    let mut depth = 0;
    let opening = rust.rfind(|letter| {
        depth += i32::from(letter == '>') - i32::from(letter == '<');
        depth == 0
    });
    let mut name = camel_case(serde);
    if let Some(parameters) = opening.and_then(|at| rust[at..].strip_prefix('<')) {
        let paths = parameters.split(['<', ',', ';']);
        name += "Of";
        name.extend(paths.filter_map(|path| path.rsplit("::").next()).map(camel_case));
    }
    capitalized(name)
}

fn capitalized(name: String) -> String {
    match name.starts_with(|first: char| first.is_ascii_uppercase()) {
        true => name,
        false => format!("Type{name}"),
    }
}

/// The ASCII letters and digits of a text, with a capital at the start of each word.
pub fn camel_case(text: &str) -> String {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words = words.filter_map(|word| word.split_at_checked(1));
    words.map(|(first, rest)| first.to_ascii_uppercase() + rest).collect()
}
