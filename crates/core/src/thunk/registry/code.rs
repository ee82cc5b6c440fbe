//! A registered thunk, behind an interface that does not name its type.

use std::any::TypeId;
use std::fmt::Display;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::arguments::Arguments;
use crate::codec::{self, AnyRow, DecodeError, EncodeError};
use crate::key::Value;
use crate::limits::{EVALUATION_COST_MAX, OUTPUT_BYTES_MAX, RECORD_BYTES_MAX, VALUE_BYTES_MAX};
use crate::thunk::running::Running;
use crate::thunk::schema::probe::{Probed, probed};
use crate::thunk::{Evaluation, Partitions, Thunk};
use crate::transaction::{Abort, Footprint};

/// The types that a client of a function meets.
pub struct Types {
    pub arguments: Probed,
    pub output: Probed,
    pub refusal: Option<Probed>,
}

/// The code of a thunk, without its type.
pub(in crate::thunk) trait Code: Send + Sync {
    fn finds_keys(&self) -> bool;

    fn body_hash(&self) -> Option<u64>;

    /// Whether only thunks, jobs and actions may call it.
    fn is_internal(&self) -> bool {
        false
    }

    /// The bytes that one run may touch.
    fn cost_max(&self) -> u64 {
        EVALUATION_COST_MAX
    }

    /// The type of the thunk, if it has one of its own.
    fn thunk_type(&self) -> Option<TypeId> {
        None
    }

    /// `None` if no client can call it.
    fn types(&self) -> Option<Types> {
        None
    }

    fn partitions(&self, _: &Value) -> Option<Partitions> {
        None
    }
    /// `None` for Plimsoll's own thunks.
    fn arguments(&self) -> Option<&dyn Arguments> {
        None
    }
    /// Decodes arguments, and encodes them by position in the dialect of this thread. Returns
    /// `None` if they could not be read back that way.
    fn encoded_again(&self, arguments: &Value) -> Option<Value>;
    fn footprint(&self, arguments: &Value) -> Result<Footprint, DecodeError>;
    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<Value, Abort>;
    /// Encodes the arguments. The error says what is wrong with them.
    fn arguments_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String>;
    /// Writes encoded arguments. The error says what is wrong with them.
    fn arguments_into(&self, arguments: &Value, into: &mut dyn erased_serde::Serializer) -> Result<(), String>;
    /// Writes the output. The error says what is wrong with it.
    fn output_into(&self, output: &Value, into: &mut dyn erased_serde::Serializer) -> Result<(), String>;
    /// An output as this type reads it, with the names of its fields and variants.
    fn output_by_name(&self, _: &Value) -> Option<Value> {
        None
    }
    /// Encodes an output. The error says what is wrong with it.
    fn output_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String>;
}

/// Stands for the code of `T`, and holds no value of it.
pub(super) struct CodeOf<T> {
    arguments: Option<Box<dyn Arguments>>,
    /// Whether this is a query whose output [always reads back](codec::call::always_reads_back).
    pub(super) has_safe_output: bool,
    pub(super) cost_max: u64,
    code: PhantomData<fn() -> T>,
}

impl<T> CodeOf<T> {
    pub(super) fn new(arguments: Option<Box<dyn Arguments>>) -> Self {
        Self {
            arguments,
            has_safe_output: false,
            cost_max: EVALUATION_COST_MAX,
            code: PhantomData,
        }
    }
}

impl<T: Thunk> Code for CodeOf<T> {
    fn finds_keys(&self) -> bool {
        T::FINDS_KEYS
    }

    fn body_hash(&self) -> Option<u64> {
        T::BODY_HASH
    }

    fn cost_max(&self) -> u64 {
        self.cost_max
    }

    fn thunk_type(&self) -> Option<TypeId> {
        Some(TypeId::of::<T>())
    }

    fn is_internal(&self) -> bool {
        T::__IS_INTERNAL
    }

    fn types(&self) -> Option<Types> {
        Some(Types {
            arguments: probed::<T>(),
            output: probed::<T::Output>(),
            refusal: T::__refusal_type(),
        })
    }

    fn partitions(&self, arguments: &Value) -> Option<Partitions> {
        Some(codec::decode_strictly::<T>(arguments).ok()?.named_partitions())
    }

    fn arguments(&self) -> Option<&dyn Arguments> {
        self.arguments.as_deref()
    }

    fn encoded_again(&self, arguments: &Value) -> Option<Value> {
        codec::encode_value_within(&codec::decode_strictly::<T>(arguments).ok()?, RECORD_BYTES_MAX).ok()
    }

    fn footprint(&self, arguments: &Value) -> Result<Footprint, DecodeError> {
        Ok(codec::decode_strictly::<T>(arguments)?.footprint())
    }

    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<Value, Abort> {
        let _running = mark_running(T::NAME, evaluation);
        let thunk = codec::decode_strictly::<T>(arguments).map_err(malformed_arguments)?;
        encode_output(
            &thunk.evaluate(evaluation)?,
            evaluation,
            self.arguments.is_some(),
            self.has_safe_output,
        )
    }

    fn arguments_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String> {
        encoded_from::<T>(from)
    }

    fn arguments_into(&self, arguments: &Value, into: &mut dyn erased_serde::Serializer) -> Result<(), String> {
        let thunk = codec::decode_strictly::<T>(arguments).map_err(in_words)?;
        erased_serde::Serialize::erased_serialize(&thunk, into).map_err(in_words)
    }

    fn output_into(&self, output: &Value, into: &mut dyn erased_serde::Serializer) -> Result<(), String> {
        decoded_into::<T::Output>(output, into)
    }

    fn output_by_name(&self, output: &Value) -> Option<Value> {
        codec::call::by_name(&codec::call::decode_output::<T::Output>(output).ok()?)
    }

    fn output_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String> {
        encoded_from::<T::Output>(from)
    }
}

/// A query has no id.
#[inline]
fn mark_running(thunk: &'static str, evaluation: &Evaluation<'_>) -> Option<Running> {
    if evaluation.is_query() {
        return None;
    }
    Some(Running::begin(thunk, evaluation.id()))
}

fn malformed_arguments(error: DecodeError) -> Abort {
    Abort::Malformed(format!("arguments: {error}"))
}

fn encode_output(
    typed: &dyn AnyRow,
    evaluation: &mut Evaluation<'_>,
    is_of_program: bool,
    is_safe: bool,
) -> Result<Value, Abort> {
    let unchecked = || is_safe.then(|| codec::call::by_name_unchecked(typed))?;
    if evaluation.is_query()
        && let Some(named) = unchecked().or_else(|| codec::call::by_name(typed))
    {
        return Ok(named);
    }
    // Its caller may run another build.
    let is_named = evaluation.is_marked && codec::is_exact() && is_of_program;
    match codec::call::Output::of(typed, OUTPUT_BYTES_MAX, is_named) {
        Ok(output) => {
            evaluation.charge(output.plain.as_bytes().len())?;
            Ok(output.finish(typed))
        }
        Err(error) if evaluation.has_outputs_like_rows() => {
            let named = codec::call::like_row(typed, OUTPUT_BYTES_MAX, error).map_err(unencodable_output)?;
            evaluation.charge(named.as_bytes().len())?;
            Ok(named)
        }
        Err(error) => Err(unencodable_output(error)),
    }
}

fn unencodable_output(error: EncodeError) -> Abort {
    match error {
        EncodeError::Oversized { bytes, limit } => Abort::TooLarge {
            what: "the output".into(),
            bytes: bytes as u64,
            limit: limit as u64,
        },
        error => Abort::Malformed(format!("output: {error}")),
    }
}

fn encoded_from<T: Serialize + DeserializeOwned>(
    from: &mut dyn erased_serde::Deserializer<'_>,
) -> Result<Value, String> {
    fn encoded(value: &dyn AnyRow) -> Result<Value, String> {
        codec::call::encode(value, VALUE_BYTES_MAX).map_err(in_words)
    }
    encoded(&erased_serde::deserialize::<T>(from).map_err(in_words)?)
}

fn decoded_into<T: Serialize + DeserializeOwned>(
    output: &Value,
    into: &mut dyn erased_serde::Serializer,
) -> Result<(), String> {
    let output: T = codec::call::decode_output(output).map_err(in_words)?;
    erased_serde::Serialize::erased_serialize(&output, into).map_err(in_words)
}

fn in_words(error: impl Display) -> String {
    error.to_string()
}
