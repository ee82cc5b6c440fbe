//! The arguments of a program's thunks, as callers and jobs of its other builds give them.

use std::marker::PhantomData;
use std::sync::OnceLock;

use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::Registry;
use crate::codec::{self, Annexed, Samples, call};
use crate::key::Value;
use crate::limits::RECORD_BYTES_MAX;
use crate::record::Submitted;
use crate::thunk::Thunk;
use crate::thunk::build::{Active, Described};
use crate::thunk::job::Job;
use crate::thunk::unwind::catch;
use crate::transaction::{Content, ThunkId};

/// How many bytes of samples and names a switch stores.
const DESCRIBED_BYTES_MAX: usize = 256 << 10;

/// How much of some stored arguments a type reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readability {
    Whole,
    /// All except for fields that it lacks, as after a rollback.
    KnownFields,
    Unreadable,
}

impl Readability {
    pub(crate) fn of<T: DeserializeOwned>(arguments: &Value) -> Self {
        if codec::decode_strictly::<T>(arguments).is_ok() {
            Self::Whole
        } else if call::decode_output::<T>(arguments).is_ok() {
            Self::KnownFields
        } else {
            Self::Unreadable
        }
    }
}

/// The type of a thunk's arguments. Its methods run serde code of the program, which may panic.
pub(in crate::thunk) trait Arguments: Send + Sync {
    fn sampled(&self) -> &Sampled;
    fn readability(&self, arguments: &Value) -> Readability;
    fn hash(&self, arguments: &Value) -> Option<u64>;
    fn by_name(&self, arguments: &Value) -> Option<Value>;
    fn arranged(&self, plain: &Value, names: &[String]) -> Option<Value>;
}

#[derive(Default)]
pub(in crate::thunk) struct Sampled {
    /// Types with the same signature read each other's plain encoding. An opaque type has none.
    signature: Option<u64>,
    sample: Option<Value>,
    names: Option<Vec<String>>,
}

impl Sampled {
    fn once(known: &OnceLock<Self>, sample: fn() -> Samples) -> &Self {
        let sampled = || {
            let (values, outline) = sample();
            let sample = values.first().and_then(|value| call::by_name(&**value));
            Self {
                signature: (!outline.is_opaque).then_some(outline.hash),
                names: sample.as_ref().and_then(call::names_in),
                sample,
            }
        };
        known.get_or_init(|| catch(sampled).unwrap_or_default())
    }
}

struct ArgumentsOf<T>(OnceLock<Sampled>, PhantomData<fn() -> T>);

pub(super) fn of<T: Thunk>() -> Box<dyn Arguments> {
    Box::new(ArgumentsOf::<T>(OnceLock::new(), PhantomData))
}

impl<T: Thunk> Arguments for ArgumentsOf<T> {
    fn sampled(&self) -> &Sampled {
        Sampled::once(&self.0, codec::sample::<T>)
    }

    fn readability(&self, arguments: &Value) -> Readability {
        Readability::of::<T>(arguments)
    }

    fn hash(&self, arguments: &Value) -> Option<u64> {
        call::hash_by_name(&codec::decode_strictly::<T>(arguments).ok()?)
    }

    fn by_name(&self, arguments: &Value) -> Option<Value> {
        call::by_name(&codec::decode_strictly::<T>(arguments).ok()?)
    }

    fn arranged(&self, plain: &Value, names: &[String]) -> Option<Value> {
        codec::encode_trusted(&call::decode_as_named::<T>(plain, names)?, RECORD_BYTES_MAX).ok()
    }
}

#[doc(hidden)]
impl Registry {
    fn arguments(&self, thunk: &ThunkId) -> Option<&dyn Arguments> {
        self.find(thunk).or_else(|| self.queries.get(thunk))?.arguments()
    }

    /// Runs serde code of the program for one of its thunks.
    fn rewritten(&self, thunk: &ThunkId, rewrite: impl FnOnce(&dyn Arguments) -> Option<Value>) -> Option<Value> {
        let own = self.arguments(thunk)?;
        catch(|| rewrite(own)).ok()?
    }

    /// Whether this program has the job's thunk, with arguments of another type. Those of 0.2.0
    /// have no names to compare.
    pub fn has_other_arguments(&self, job: &Job) -> bool {
        let is_unreadable = |own: &dyn Arguments| {
            catch(|| own.readability(&job.arguments)).unwrap_or(Readability::Unreadable) == Readability::Unreadable
        };
        Annexed::of(job.arguments.as_bytes()).is_some() && self.arguments(&job.thunk()).is_some_and(is_unreadable)
    }

    /// Equal signatures mean equal types of arguments. It is `None` for a thunk that is not the
    /// program's, and `Some(None)` for a type that cannot be compared.
    pub fn signature(&self, thunk: &ThunkId) -> Option<Option<u64>> {
        Some(self.arguments(thunk)?.sampled().signature)
    }

    /// The arguments with their names, which any build reads.
    pub fn by_name(&self, thunk: &ThunkId, arguments: &Value) -> Option<Value> {
        self.rewritten(thunk, |own| own.by_name(arguments))
    }

    /// The same for an output, which may come from another build.
    pub(crate) fn output_by_name(&self, thunk: &ThunkId, output: &Value) -> Option<Value> {
        let code = self.find(thunk)?;
        catch(|| code.output_by_name(output)).ok()?
    }

    /// Arguments by position again; `None` if this program cannot read them.
    pub fn by_position(&self, thunk: &ThunkId, named: &Value) -> Option<Value> {
        self.rewritten(thunk, |_| self.any_code(thunk).ok()?.encoded_again(named))
    }

    /// The arguments of a client or job of 0.2.0 as this build has them; `None` if they stay.
    pub fn arranged(&self, thunk: &ThunkId, plain: &Value, active: &Active) -> Option<Value> {
        self.rewritten(thunk, |own| {
            let names = active.find(thunk)?.first_names.as_ref()?;
            let differs = own.sampled().names.as_ref() != Some(names) && Annexed::of(plain.as_bytes()).is_none();
            differs.then(|| own.arranged(plain, names))?
        })
    }

    /// What identifies a call under its id in every build and version; `None` for staged
    /// transactions and those of Plimsoll, whose content does not depend on the build anyway.
    pub fn content_by_name(&self, call: &Submitted) -> Option<Content> {
        if call.is_staged() {
            return None;
        }
        let (thunk, own) = (&call.thunk, self.arguments(&call.thunk)?);
        let hash = catch(|| own.hash(&call.arguments)).ok()??;
        Some(Content::of_bytes(thunk.name.as_bytes(), 0, &hash.to_le_bytes()))
    }

    /// The program's thunks, for a switch that follows `before`.
    pub fn described(&self, before: Option<&Active>) -> Vec<Described> {
        let mut room = DESCRIBED_BYTES_MAX;
        let describe = |thunk: &ThunkId| {
            let Sampled { sample, names, .. } = self.arguments(thunk)?.sampled();
            let first_names = before
                .and_then(|before| before.find(thunk))
                .map_or(names, |known| &known.first_names);
            room = room.saturating_sub(codec::encoded_len(&(sample, first_names)));
            Some(Described {
                thunk: thunk.clone(),
                body_hash: self.body_hash(thunk),
                sample: sample.clone().filter(|_| room > 0),
                first_names: first_names.clone().filter(|_| room > 0),
            })
        };
        self.ids().filter_map(describe).collect()
    }

    /// A hash of `program` and of all that is known of the registered code.
    pub(super) fn hash_with(&self, program: u64) -> u64 {
        let signature = |thunk| self.arguments(thunk)?.sampled().signature;
        let all: Vec<_> = self
            .ids()
            .map(|thunk| (thunk, self.body_hash(thunk), signature(thunk)))
            .collect();
        let mut bytes = Vec::new();
        codec::encode_plain(&(program, all), &mut bytes);
        xxh3_64(&bytes)
    }
}
