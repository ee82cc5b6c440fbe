//! Probes every part of a type, and each named type only once.

use std::collections::BTreeSet;

use super::probe::{Found, Names, Probe, Probed, Step, Stop, TypeName};
use super::types::{Field, Form, Type};
use crate::codec::value::shape::BARE;
use crate::limits::{DESCRIBED_DEPTH_MAX, DESCRIBED_PARTS_MAX};

/// A named type in one of its forms.
pub(super) struct Explored {
    pub(super) name: TypeName,
    pub(super) form: Form,
    /// Its fields or variants, which tell apart two local types of one name.
    parts: Names,
    pub(super) body: Type,
}

/// The types that have been explored so far.
#[derive(Default)]
pub struct Explorer {
    probe: Probe,
    pub(super) named: Vec<Explored>,
    /// The newtypes and tuple structs that contain themselves. The others need no name.
    recursive: BTreeSet<TypeName>,
    /// Where a type is unknown, and why.
    pub gaps: Vec<String>,
}

impl Explorer {
    /// An explorer for which a UUID is [`Type::Uuid`] in all forms.
    pub(crate) fn telling_uuids() -> Self {
        let mut explorer = Self::default();
        explorer.probe.tells_uuids = true;
        explorer
    }

    /// The type of `root`, which `what` names in a report of gaps.
    pub fn explore(&mut self, root: Probed, form: Form, what: &str) -> Type {
        self.probe.is_binary = form.is_binary();
        let mut walk = Walk {
            all: self,
            root,
            form,
            what,
            path: Vec::new(),
            unnamed: Vec::new(),
            parts: 0,
        };
        walk.here()
    }
}

struct Walk<'a> {
    all: &'a mut Explorer,
    root: Probed,
    form: Form,
    what: &'a str,
    path: Vec<Step>,
    /// The newtypes and tuple structs that the path has passed since the last named type.
    unnamed: Vec<TypeName>,
    parts: usize,
}

impl Walk<'_> {
    fn peek(&mut self, step: Step) -> Option<Found> {
        self.all.probe.follow(self.root, &[&self.path[..], &[step]].concat())
    }

    fn at(&mut self, step: Step) -> Type {
        self.path.push(step);
        let found = self.here();
        self.path.pop();
        found
    }

    fn here(&mut self) -> Type {
        self.parts += 1;
        if self.path.len() > DESCRIBED_DEPTH_MAX || self.parts > DESCRIBED_PARTS_MAX {
            return self.unknown(&format!(
                "it has more than {DESCRIBED_DEPTH_MAX} levels or {DESCRIBED_PARTS_MAX} parts"
            ));
        }
        let tuple = |walk: &mut Self, length| Type::Tuple((0..length).map(|at| walk.at(Step::Part(at))).collect());
        match self.all.probe.follow(self.root, &self.path) {
            Some(Found::Plain(plain)) => plain,
            Some(Found::Bytes) if self.form.is_binary() => Type::Bytes,
            Some(Found::Bytes) => Type::List(Box::new(Type::Integer {
                bits: 8,
                is_signed: false,
            })),
            Some(Found::Identifier) => Type::Text,
            Some(Found::Option) => match self.at(Step::Part(0)) {
                nullable @ (Type::Nullable(_) | Type::Null) => nullable,
                other => Type::Nullable(Box::new(other)),
            },
            Some(Found::List) => Type::List(Box::new(self.at(Step::Part(0)))),
            Some(Found::Map) => self.map(),
            Some(Found::Newtype(name)) if name.serde == BARE && self.form == Form::Row && self.path.is_empty() => {
                Type::Raw
            }
            Some(Found::Newtype(name)) => self.inlined(name, |walk| walk.at(Step::Part(0))),
            Some(Found::Tuple(Some(name), length)) => self.inlined(name, |walk| tuple(walk, length)),
            Some(Found::Tuple(None, length)) => tuple(self, length),
            Some(Found::Struct(Some(name), fields)) => self.named(name, fields, |walk| walk.fields(fields)),
            Some(Found::Struct(None, fields)) => self.fields(fields),
            Some(Found::Enum(name, variants)) => self.named(name, variants, |walk| walk.variants(variants)),
            Some(Found::Opaque(name)) => self.unknown(&format!(
                "{name} chooses its form by the data, as with serde's `tag` and `untagged`"
            )),
            Some(Found::UnitVariant | Found::Verdict(_)) | None => {
                self.unknown("it follows a tuple element or map key that refuses all sample values, or has panicked")
            }
        }
    }

    fn unknown(&mut self, why: &str) -> Type {
        let names = Vec::from_iter(self.path.iter().filter_map(|step| match step {
            Step::Name(name) => Some(*name),
            Step::Part(_) | Step::Give(_) => None,
        }));
        let gap = match names.is_empty() {
            true => format!("{}: {why}", self.what),
            false => format!("`{}` in {}: {why}", names.join("."), self.what),
        };
        if self.all.gaps.last() != Some(&gap) {
            self.all.gaps.push(gap);
        }
        Type::Unknown(why.to_owned())
    }

    fn named(&mut self, name: TypeName, parts: Names, explore: impl FnOnce(&mut Self) -> Type) -> Type {
        let (form, index) = (self.form, self.all.named.len());
        let is_it = |known: &Explored| (known.name, known.form, known.parts) == (name, form, parts);
        if let Some(known) = self.all.named.iter().position(is_it) {
            return Type::Named(known);
        }
        // It is listed before its parts are explored, because they may refer to it.
        let body = Type::Any;
        self.all.named.push(Explored {
            name,
            form,
            parts,
            body,
        });
        let outer = std::mem::take(&mut self.unnamed);
        self.all.named[index].body = explore(self);
        self.unnamed = outer;
        Type::Named(index)
    }

    fn inlined(&mut self, name: TypeName, explore: impl Fn(&mut Self) -> Type) -> Type {
        if self.unnamed.contains(&name) {
            self.all.recursive.insert(name);
        } else if !self.all.recursive.contains(&name) {
            self.unnamed.push(name);
            let body = explore(self);
            self.unnamed.pop();
            if !self.all.recursive.contains(&name) {
                return body;
            }
        }
        self.named(name, &[], explore)
    }

    fn map(&mut self) -> Type {
        if let Some(Found::Identifier) = self.peek(Step::Part(0)) {
            return self.unknown("a struct with serde's `flatten` does not tell its fields");
        }
        let (key, value) = (
            self.form.is_binary().then(|| self.at(Step::Part(0))),
            self.at(Step::Part(1)),
        );
        match key.filter(|key| !self.is_text(key)) {
            Some(key) => Type::Pairs(Box::new(Type::Tuple(vec![key, value]))),
            None => Type::Map(Box::new(value)),
        }
    }

    fn is_text(&self, key: &Type) -> bool {
        let Type::Named(index) = key else {
            return matches!(key, Type::Text | Type::Char | Type::Notated(_));
        };
        matches!(&self.all.named[*index].body, Type::Enum(all) if all.iter().all(|(_, content)| content.is_none()))
    }

    fn variants(&mut self, names: Names) -> Type {
        let variant = |name: &&'static str| match self.peek(Step::Name(name)) {
            Some(Found::UnitVariant) => (*name, None),
            _ => (*name, Some(self.at(Step::Name(name)))),
        };
        Type::Enum(names.iter().map(variant).collect())
    }

    fn fields(&mut self, names: Names) -> Type {
        let (required, is_complete) = self.required();
        let field = |name: &&'static str| {
            // Serde lists aliases like fields, but names the field when it gets one twice.
            let twice = self.peek(Step::Give(vec![name; 2]));
            if matches!(twice, Some(Found::Verdict(Err(Stop::Duplicate(field)))) if field != *name) {
                return None;
            }
            let content = self.at(Step::Name(name));
            let is_optional = !required.contains(name) && (is_complete || matches!(content, Type::Nullable(_)));
            Some(Field {
                name,
                content,
                is_optional,
            })
        };
        Type::Struct(names.iter().filter_map(field).collect())
    }

    /// Gives a struct each field that it misses. Returns those, and whether it was then content.
    fn required(&mut self) -> (Vec<&'static str>, bool) {
        let mut given = Vec::new();
        loop {
            match self.peek(Step::Give(given.clone())) {
                Some(Found::Verdict(Err(Stop::Missing(field)))) if !given.contains(&field) => given.push(field),
                other => return (given, matches!(other, Some(Found::Verdict(Ok(()))))),
            }
        }
    }
}
