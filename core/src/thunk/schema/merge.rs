//! Merges explored types that have the same name and JSON, and gives the rest distinct names.

use std::collections::{BTreeMap, BTreeSet};

use super::explorer::{Explored, Explorer};
use super::probe::TypeName;
use super::types::{Definition, Form, Type};

/// The definitions, none of which has a `reserved` name, and the new index of each explored type.
pub(crate) fn merge(Explorer { mut named, .. }: Explorer, reserved: &[&str]) -> (Vec<Definition>, Vec<usize>) {
    require_written_fields(&mut named);
    let classes = classes_of(&named);
    let mut members = BTreeMap::<usize, Vec<&Explored>>::new();
    for (one, class) in named.iter().zip(&classes) {
        members.entry(*class).or_default().push(one);
    }
    let mut taken = BTreeSet::from_iter(reserved.iter().map(|name| (*name).to_owned()));
    let define = |equal: &Vec<&Explored>| {
        let (plain, mut body) = (identifier(equal[0].name), equal[0].body.clone());
        body.renumber(&classes);
        let suffix = match equal[0].form {
            Form::Argument => "Input",
            Form::Output => "Output",
            Form::Refusal => "Refusal",
            Form::Row => "Row",
        };
        let numbered = (2..).map(|number: usize| format!("{plain}{suffix}{number}"));
        let mut names = [plain.clone(), format!("{plain}{suffix}")].into_iter().chain(numbered);
        Definition {
            name: names
                .find(|name| taken.insert(name.clone()))
                .expect("numbers do not end"),
            body,
            is_only_sent: equal.iter().all(|one| one.form == Form::Argument),
        }
    };
    (members.values().map(define).collect(), classes)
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
fn classes_of(named: &[Explored]) -> Vec<usize> {
    let mut classes = vec![0; named.len()];
    loop {
        let mut known = BTreeMap::new();
        let finer = Vec::from_iter(named.iter().map(|one| {
            let (mut body, next) = (one.body.clone(), known.len());
            body.renumber(&classes);
            *known.entry((identifier(one.name), body)).or_insert(next)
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
