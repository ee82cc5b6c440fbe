//! Users' values without their types, so that the codec's algorithms are compiled once.
//!
//! A program compiles these few methods for each of its types. They do nothing but call the type's
//! serde code.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::super::DecodeError;
use super::fault::Fault;
use super::named::{NamedReader, Survey};
use super::read::ValueReader;
use super::sample::{Numbers, Outline, explore_without, outline_of};
use super::write::ValueWriter;

/// A value that can be written by position, and read back.
pub trait AnyValue {
    fn type_name(&self) -> &'static str;
    fn write(&self, writer: &mut ValueWriter) -> Result<(), Fault>;
    /// Reads another value of this type, and drops it.
    fn check_plain(&self, reader: &mut ValueReader<'_>) -> Result<(), Fault>;
}

impl<T: Serialize + DeserializeOwned> AnyValue for T {
    fn type_name(&self) -> &'static str {
        std::any::type_name::<T>()
    }

    fn write(&self, writer: &mut ValueWriter) -> Result<(), Fault> {
        self.serialize(writer)
    }

    fn check_plain(&self, reader: &mut ValueReader<'_>) -> Result<(), Fault> {
        T::deserialize(reader)?;
        Ok(())
    }
}

/// A value that can also be read back by name, as the row of a table is.
pub trait AnyRow: AnyValue {
    /// Reads another value of this type, and shows it to `then`.
    fn read_named(&self, reader: &mut NamedReader<'_>, then: &mut dyn FnMut(&dyn AnyValue)) -> Result<(), Fault>;
    /// The outline of the type.
    fn outline(&self) -> u64;
}

impl<T: Serialize + DeserializeOwned> AnyRow for T {
    fn read_named(&self, reader: &mut NamedReader<'_>, then: &mut dyn FnMut(&dyn AnyValue)) -> Result<(), Fault> {
        then(&T::deserialize(reader)?);
        Ok(())
    }

    fn outline(&self) -> u64 {
        outline_of::<T>()
    }
}

/// Values of one type, and its outline.
pub(crate) type Samples = (Vec<Box<dyn AnyRow>>, Outline);

/// Values of `T`, always the same ones, and its outline.
pub(crate) fn sample<T: Serialize + DeserializeOwned + 'static>() -> Samples {
    sample_with::<T>(Numbers::SAFE, &[])
}

/// See [`explore_without`] for `unset`.
pub(crate) fn sample_with<T: Serialize + DeserializeOwned + 'static>(numbers: Numbers, unset: &[String]) -> Samples {
    let mut samples: Vec<Box<dyn AnyRow>> = Vec::new();
    let outline = explore_without(numbers, unset, &mut |sampler| {
        samples.push(Box::new(T::deserialize(sampler)?));
        Ok(())
    });
    (samples, outline)
}

/// Receives a value that is decoded. Each successful reading replaces the one before.
pub(super) trait Target<'de> {
    fn type_name(&self) -> &'static str;
    fn read_plain(&mut self, reader: &mut ValueReader<'de>) -> Result<(), Fault>;
    fn read_named(&mut self, reader: &mut NamedReader<'de>) -> Result<(), Fault>;
}

impl<'de, T: Deserialize<'de>> Target<'de> for Option<T> {
    fn type_name(&self) -> &'static str {
        std::any::type_name::<T>()
    }

    fn read_plain(&mut self, reader: &mut ValueReader<'de>) -> Result<(), Fault> {
        *self = Some(T::deserialize(reader)?);
        Ok(())
    }

    fn read_named(&mut self, reader: &mut NamedReader<'de>) -> Result<(), Fault> {
        *self = Some(T::deserialize(reader)?);
        Ok(())
    }
}

impl<'de> NamedReader<'de> {
    /// Reads the whole value into `target`.
    pub(super) fn read(mut self, target: &mut dyn Target<'de>) -> Result<Survey, DecodeError> {
        match target.read_named(&mut self).and_then(|()| self.check_end()) {
            Ok(()) => Ok(self.into_survey()),
            Err(fault) => Err(fault.into_decode_error(target.type_name())),
        }
    }
}

/// What a [`Target`] holds after a decoding has succeeded.
#[inline]
pub(super) fn filled<T>(target: Option<T>) -> T {
    target.expect("a decoding that succeeds has read a value")
}
