//! Converts arguments and outputs of thunks from and to any format of serde. Gateways and shells
//! need this, because they do not have the types of the thunks.

use erased_serde::{Deserializer, Serializer};

use super::{Registry, UnknownThunk, catch};
use crate::key::Value;
use crate::transaction::ThunkId;

/// Why arguments or an output cannot be converted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The thunk is not registered.
    #[error(transparent)]
    UnknownThunk(#[from] UnknownThunk),
    /// The given arguments are no value of the thunk's type.
    #[error("invalid arguments for thunk {thunk}: {error}")]
    Arguments {
        /// The thunk.
        thunk: ThunkId,
        /// What is wrong, and at which place.
        error: String,
    },
    /// The bytes are no output of this thunk, or the format cannot express it.
    #[error("the output of thunk {thunk} cannot be converted: {error}")]
    Output {
        /// The thunk.
        thunk: ThunkId,
        /// What is wrong.
        error: String,
    },
}

impl Registry {
    /// Encodes the arguments of a thunk, in the form that
    /// `submit_encoded` takes. `from` holds them in any format,
    /// such as JSON. In formats that people read, keys and values are texts, or bytes as in
    /// `{"hex": "00ff"}`.
    ///
    /// ```
    /// # use plimsoll_core as plimsoll;
    /// use plimsoll::thunk::{Put, Registry};
    /// use plimsoll::transaction::ThunkId;
    ///
    /// let mut json = serde_json::Deserializer::from_str(r#"{"entries": [["a", "1"]]}"#);
    /// let mut json = <dyn erased_serde::Deserializer>::erase(&mut json);
    /// let arguments = Registry::with_builtins().arguments_from(&ThunkId::of::<Put>(), &mut json);
    /// let entries = vec![("a".into(), "1".into())];
    /// assert_eq!(arguments, Ok(plimsoll::codec::encode_value(&Put { entries }).unwrap()));
    /// ```
    pub fn arguments_from(&self, thunk: &ThunkId, from: &mut dyn Deserializer<'_>) -> Result<Value, FormatError> {
        let code = self.any_code(thunk)?;
        let arguments = converted(|| code.arguments_from(from));
        arguments.map_err(|error| FormatError::Arguments {
            thunk: thunk.clone(),
            error,
        })
    }

    /// Writes the encoded arguments of a thunk to `into`.
    ///
    /// # Errors
    ///
    /// The thunk is not registered, the bytes are not its arguments, or the format cannot express
    /// them.
    #[doc(hidden)]
    pub fn arguments_into(
        &self,
        thunk: &ThunkId,
        arguments: &Value,
        into: &mut dyn Serializer,
    ) -> Result<(), FormatError> {
        let code = self.any_code(thunk)?;
        let written = converted(|| code.arguments_into(arguments, into));
        written.map_err(|error| FormatError::Arguments {
            thunk: thunk.clone(),
            error,
        })
    }

    /// Encodes an output of a thunk, as it is in an [`Outcome`](crate::transaction::Outcome).
    /// `from` holds it in any format.
    ///
    /// # Errors
    ///
    /// The thunk is not registered, or this is no output of it.
    pub fn output_from(&self, thunk: &ThunkId, from: &mut dyn Deserializer<'_>) -> Result<Value, FormatError> {
        let code = self.any_code(thunk)?;
        let output = converted(|| code.output_from(from));
        output.map_err(|error| FormatError::Output {
            thunk: thunk.clone(),
            error,
        })
    }

    /// Writes the output of a thunk to `into`. `output` is encoded, as it is in an
    /// [`Outcome`](crate::transaction::Outcome).
    ///
    /// # Errors
    ///
    /// The thunk is not registered, the bytes are no output of it, or the format cannot express it.
    pub fn output_into(&self, thunk: &ThunkId, output: &Value, into: &mut dyn Serializer) -> Result<(), FormatError> {
        let code = self.any_code(thunk)?;
        let written = converted(|| code.output_into(output, into));
        written.map_err(|error| FormatError::Output {
            thunk: thunk.clone(),
            error,
        })
    }
}

/// Runs a conversion, in which the serde code of a user's type may panic.
fn converted<T>(convert: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch(convert).unwrap_or_else(|message| Err(format!("its serde code panicked: {message}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::thunk::{Get, Put};

    fn arguments(thunk: &ThunkId, json: &str) -> Result<Value, FormatError> {
        let mut json = serde_json::Deserializer::from_str(json);
        Registry::with_builtins().arguments_from(thunk, &mut <dyn Deserializer<'_>>::erase(&mut json))
    }

    #[test]
    fn arguments_and_outputs_are_those_of_the_type() {
        let entries = vec![("a".into(), Value::new([255]))];
        assert_eq!(
            arguments(&ThunkId::of::<Put>(), r#"{"entries": [["a", {"hex": "ff"}]]}"#),
            Ok(codec::encode_value(&Put { entries }).unwrap())
        );
        let output = codec::encode_value(&vec![Some(Value::from("x")), None]).unwrap();
        let mut json = Vec::new();
        let mut writer = serde_json::Serializer::new(&mut json);
        let mut writer = <dyn Serializer>::erase(&mut writer);
        let written = Registry::with_builtins().output_into(&ThunkId::of::<Get>(), &output, &mut writer);
        assert_eq!((written, &json[..]), (Ok(()), &br#"["x",null]"#[..]));
        let mut json = serde_json::Deserializer::from_slice(&json);
        let read =
            Registry::with_builtins().output_from(&ThunkId::of::<Get>(), &mut <dyn Deserializer<'_>>::erase(&mut json));
        assert_eq!(read, Ok(output));
    }

    #[test]
    fn what_is_wrong_is_told_with_the_thunk_and_the_place() {
        let told = |json: &str| arguments(&ThunkId::of::<Put>(), json).unwrap_err().to_string();
        let (lacking, broken) = (told("{}"), told("{"));
        assert!(
            lacking.contains("plimsoll.put v1: missing field `entries`"),
            "{lacking}"
        );
        assert!(broken.contains("line 1 column 1"), "{broken}");
        let unknown = ThunkId {
            name: "nobody".into(),
            version: 1,
        };
        assert!(matches!(arguments(&unknown, "{}"), Err(FormatError::UnknownThunk(_))));
    }
}
