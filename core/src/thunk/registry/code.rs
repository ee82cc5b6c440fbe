//! A registered thunk, behind an interface that does not name its type.

use std::any::TypeId;
use std::marker::PhantomData;

use super::arguments::Arguments;
use crate::codec::{self, DecodeError, EncodeError};
use crate::key::Value;
use crate::limits::{OUTPUT_BYTES_MAX, RECORD_BYTES_MAX};
use crate::thunk::schema::probe::{Probed, probed};
use crate::thunk::{Evaluation, Partitions, Thunk};
use crate::transaction::{Abort, Footprint};

/// The types that a client of a function meets.
pub(crate) struct Types {
    pub(crate) arguments: Probed,
    pub(crate) output: Probed,
    pub(crate) refusal: Option<Probed>,
}

/// The code of a thunk, without its type.
pub(in crate::thunk) trait Code: Send + Sync {
    fn finds_keys(&self) -> bool;

    fn body_hash(&self) -> Option<u64>;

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
    /// Decodes arguments, and encodes them in the dialect of this thread.
    fn encoded_again(&self, arguments: &Value) -> Option<Value>;
    fn footprint(&self, arguments: &Value) -> Result<Footprint, DecodeError>;
    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<Value, Abort>;
    /// Encodes the arguments. The error says what is wrong with them.
    fn arguments_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String>;
    /// Writes the output. The error says what is wrong with it.
    fn output_into(&self, output: &Value, into: &mut dyn erased_serde::Serializer) -> Result<(), String>;
    /// Encodes an output. The error says what is wrong with it.
    fn output_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String>;
}

/// Stands for the code of `T`, and holds no value of it.
pub(super) struct CodeOf<T>(Option<Box<dyn Arguments>>, PhantomData<fn() -> T>);

impl<T> CodeOf<T> {
    pub(super) fn new(arguments: Option<Box<dyn Arguments>>) -> Self {
        Self(arguments, PhantomData)
    }
}

impl<T: Thunk> Code for CodeOf<T> {
    fn finds_keys(&self) -> bool {
        T::FINDS_KEYS
    }

    fn body_hash(&self) -> Option<u64> {
        T::BODY_HASH
    }

    fn thunk_type(&self) -> Option<TypeId> {
        Some(TypeId::of::<T>())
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
        self.0.as_deref()
    }

    fn encoded_again(&self, arguments: &Value) -> Option<Value> {
        codec::encode_trusted(&codec::decode_strictly::<T>(arguments).ok()?, RECORD_BYTES_MAX).ok()
    }

    fn footprint(&self, arguments: &Value) -> Result<Footprint, DecodeError> {
        Ok(codec::decode_strictly::<T>(arguments)?.footprint())
    }

    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<Value, Abort> {
        let thunk =
            codec::decode_strictly::<T>(arguments).map_err(|error| Abort::Malformed(format!("arguments: {error}")))?;
        let typed = thunk.evaluate(evaluation)?;
        if evaluation.is_query()
            && let Some(named) = codec::call::by_name(&typed)
        {
            return Ok(named);
        }
        // Its caller may run another build.
        let is_named = evaluation.is_marked && codec::is_exact() && self.0.is_some();
        let output = codec::call::Output::of(&typed, OUTPUT_BYTES_MAX, is_named).map_err(|error| match error {
            EncodeError::Oversized { bytes, limit } => Abort::TooLarge {
                what: "the output".into(),
                bytes: bytes as u64,
                limit: limit as u64,
            },
            error => Abort::Malformed(format!("output: {error}")),
        })?;
        evaluation.charge(output.plain.as_bytes().len())?;
        Ok(output.finish(&typed))
    }

    fn arguments_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String> {
        let thunk: T = erased_serde::deserialize(from).map_err(|error| error.to_string())?;
        codec::encode_value(&thunk).map_err(|error| error.to_string())
    }

    fn output_into(&self, output: &Value, into: &mut dyn erased_serde::Serializer) -> Result<(), String> {
        let output: T::Output = codec::call::decode_output(output).map_err(|error| error.to_string())?;
        erased_serde::Serialize::erased_serialize(&output, into).map_err(|error| error.to_string())
    }

    fn output_from(&self, from: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String> {
        let output: T::Output = erased_serde::deserialize(from).map_err(|error| error.to_string())?;
        codec::encode_value(&output).map_err(|error| error.to_string())
    }
}
