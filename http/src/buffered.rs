//! Finds the fields that a type ignores of content which serde has buffered, as it does for `flatten`
//! and for tagged and untagged enums. No deserializer sees what becomes of such content.
//!
//! The arguments are written back as JSON, and a field that is in this echo is known. Any other may
//! still be an alias, or one that the type skips when it writes. So it is probed: the type ignores it
//! if the arguments come out the same with nonsense as its value.

use std::collections::BTreeMap;

use plimsoll::key::Value;
use plimsoll::thunk::Registry;
use plimsoll::transaction::ThunkId;
use plimsoll_core::thunk::ignored::PathStep;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::noting::{Notes, Noting, Trail};

/// Each probe reads all the arguments again, so their number is bounded. After this many, a field
/// shares the verdict of an earlier one of its [`Kind`].
const SINGLE_PROBES_MAX: usize = 16;

/// After this many, a field of a new kind counts as ignored, which refuses the call.
const PROBES_MAX: usize = 64;

/// Serde buffers nothing deeper, because the parser refuses it.
const DEPTH_MAX: usize = 128;

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// Fields that most likely belong to one type, as in the elements of a list.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    name: String,
    /// How many fields its object has in the echo.
    echoed_fields: usize,
}

/// The arguments of a call, as they came and as they were encoded.
#[derive(Clone, Copy)]
pub(crate) struct Reading<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) thunk: &'a ThunkId,
    pub(crate) json: &'a str,
    pub(crate) arguments: &'a Value,
}

impl Reading<'_> {
    /// Adds the ignored fields that `notes` lacks.
    pub(crate) fn note_ignored(self, notes: &Notes) {
        let echo = self.echo();
        let mut search = Search {
            reading: self,
            notes,
            path: Vec::new(),
            probes: 0,
            verdicts: BTreeMap::new(),
        };
        search.visit(self.json.trim(), echo.as_deref().unwrap_or("null"));
    }

    /// `None` if JSON has no form for the arguments.
    fn echo(self) -> Option<String> {
        let mut text = Vec::new();
        let mut writer = serde_json::Serializer::new(&mut text);
        let written = self.registry.arguments_into(
            self.thunk,
            self.arguments,
            &mut <dyn erased_serde::Serializer>::erase(&mut writer),
        );
        written.ok()?;
        String::from_utf8(text).ok()
    }

    /// Whether the type ignores `value`, which is a slice of the JSON.
    fn ignores(self, value: &str) -> bool {
        let start = value.as_ptr().addr() - self.json.as_ptr().addr();
        let before = &self.json[..start];
        let after = &self.json[start + value.len()..];
        let Some(probed) = self.read(&format!(r#"{before}[[{{"":{value}}}]]{after}"#)) else {
            return false;
        };
        // With a default such as the time, no two readings are equal. It must then do that the type
        // has accepted the nonsense.
        probed == *self.arguments || self.read(self.json).as_ref() != Some(self.arguments)
    }

    fn read(self, json: &str) -> Option<Value> {
        let notes = Notes::new(self.thunk.clone(), false);
        let mut json = serde_json::Deserializer::from_str(json);
        let root = Trail::Root(&notes);
        let arguments = self.registry.arguments_from(
            self.thunk,
            &mut <dyn erased_serde::Deserializer>::erase(Noting(&mut json, &root)),
        );
        arguments.ok()
    }
}

/// A walk through the JSON beside its echo.
struct Search<'a> {
    reading: Reading<'a>,
    notes: &'a Notes,
    path: Vec<PathStep>,
    probes: usize,
    /// Whether the last probed field of each kind was ignored.
    verdicts: BTreeMap<Kind, bool>,
}

impl Search<'_> {
    fn visit(&mut self, given: &str, echo: &str) {
        if given == echo || self.path.len() > DEPTH_MAX {
            return;
        }
        if given.starts_with('{') {
            self.visit_object(given, echo);
        } else if given.starts_with('[') {
            let mut echoed = parts::<Vec<&RawValue>>(echo).into_iter();
            self.path.push(PathStep::Each);
            for element in parts::<Vec<&RawValue>>(given) {
                self.visit(element.get(), echoed.next().map_or("null", RawValue::get));
            }
            self.path.pop();
        }
    }

    fn visit_object(&mut self, given: &str, echo: &str) {
        let fields: Object<'_> = parts(given);
        if fields.len() == 1 && echo.starts_with('"') {
            // It is another way to write a text, as `{"hex": "61"}` is for a key.
            return;
        }
        let echoed: Object<'_> = parts(echo);
        for (name, value) in fields {
            let value = value.get();
            let address = value.as_ptr().addr();
            if value == "null" || self.notes.addresses.borrow().binary_search(&address).is_ok() {
                continue;
            }
            self.path.push(PathStep::named(&name));
            let echo = echoed.get(&name).map(|echo| echo.get());
            let echoed_fields = echoed.len();
            if echo.is_none() && self.is_ignored(Kind { name, echoed_fields }, value) {
                self.notes.ignored.borrow_mut().add(|| self.path.clone());
            } else {
                self.visit(value, echo.unwrap_or("null"));
            }
            self.path.pop();
        }
    }

    fn is_ignored(&mut self, kind: Kind, value: &str) -> bool {
        if self.probes >= SINGLE_PROBES_MAX
            && let Some(verdict) = self.verdicts.get(&kind)
        {
            return *verdict;
        }
        if self.probes >= PROBES_MAX {
            return true;
        }
        self.probes += 1;
        let verdict = self.reading.ignores(value);
        self.verdicts.insert(kind, verdict);
        verdict
    }
}

/// The parts of a list or an object; none if the JSON is something else.
fn parts<'a, T: Deserialize<'a> + Default>(json: &'a str) -> T {
    serde_json::from_str(json).unwrap_or_default()
}
