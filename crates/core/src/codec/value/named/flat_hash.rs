//! The [hash](super::hash) of a struct of numbers and texts, as most arguments are, straight from
//! the value. It never fails, because a type's serde code could unwrap the error.

use serde::ser::{self, Serialize, Serializer};

use super::super::fault::Fault;
use super::hash::{bytes, number, pair};

/// Returns `None` for any other value.
pub(in super::super) fn of<T: Serialize>(value: &T) -> Option<u64> {
    let mut hasher = Flat::default();
    let hash = value.serialize(&mut hasher).ok()?;
    (hasher.has_struct && !hasher.is_other).then_some(hash)
}

#[derive(Default)]
struct Flat {
    sum: u64,
    has_struct: bool,
    is_other: bool,
}

impl Flat {
    fn other<T>(&mut self, result: T) -> Result<T, Fault> {
        self.is_other = true;
        Ok(result)
    }
}

type Name = &'static str;

macro_rules! numbers {
    ($($write:ident($number:ty))*) => {$(
        #[inline]
        fn $write(self, value: $number) -> Result<u64, Fault> {
            Ok(number(value as u128))
        }
    )*};
}

macro_rules! others {
    ($($write:ident$(<$T:ident>)?($($argument:ty),*))*) => {$(
        fn $write$(<$T: Serialize + ?Sized>)?(self, $(_: $argument),*) -> Result<u64, Fault> {
            self.other(0)
        }
    )*};
}

macro_rules! other_containers {
    ($($write:ident($($argument:ty),*))*) => {$(
        fn $write(self, $(_: $argument),*) -> Result<Self, Fault> {
            self.is_other = true;
            Ok(self)
        }
    )*};
}

impl Serializer for &mut Flat {
    type Ok = u64;
    type Error = Fault;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn is_human_readable(&self) -> bool {
        false
    }

    numbers! {
        serialize_bool(bool) serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
    }

    others! {
        serialize_u128(u128) serialize_i128(i128) serialize_f32(f32) serialize_f64(f64) serialize_char(char)
        serialize_bytes(&[u8]) serialize_none() serialize_some<T>(&T) serialize_unit() serialize_unit_struct(Name)
        serialize_unit_variant(Name, u32, Name) serialize_newtype_struct<T>(Name, &T)
        serialize_newtype_variant<T>(Name, u32, Name, &T)
    }

    other_containers! {
        serialize_seq(Option<usize>) serialize_tuple(usize) serialize_tuple_struct(Name, usize)
        serialize_tuple_variant(Name, u32, Name, usize) serialize_map(Option<usize>)
        serialize_struct_variant(Name, u32, Name, usize)
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Result<u64, Fault> {
        Ok(bytes(text.as_bytes()))
    }

    fn collect_str<T: std::fmt::Display + ?Sized>(self, _: &T) -> Result<u64, Fault> {
        self.other(0)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, _: I) -> Result<u64, Fault> {
        self.other(0)
    }

    #[inline]
    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Fault> {
        self.is_other |= std::mem::replace(&mut self.has_struct, true);
        Ok(self)
    }
}

impl ser::SerializeStruct for &mut Flat {
    type Ok = u64;
    type Error = Fault;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result<(), Fault> {
        match value.serialize(&mut **self)? {
            0 => {}
            hash => self.sum = self.sum.wrapping_add(pair(bytes(name.as_bytes()), hash)),
        }
        Ok(())
    }

    fn skip_field(&mut self, _: Name) -> Result<(), Fault> {
        self.other(())
    }

    #[inline]
    fn end(self) -> Result<u64, Fault> {
        Ok(self.sum)
    }
}

macro_rules! ignore_parts {
    ($($container:ident { $($write:ident($($name:ty)?))* })*) => {$(
        impl ser::$container for &mut Flat {
            type Ok = u64;
            type Error = Fault;

            $(fn $write<T: Serialize + ?Sized>(&mut self, $(_: $name,)? _: &T) -> Result<(), Fault> {
                Ok(())
            })*

            fn end(self) -> Result<u64, Fault> {
                Ok(0)
            }
        }
    )*};
}

ignore_parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStructVariant { serialize_field(Name) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Serialize;

    use super::super::super::call::hash_by_name;
    use crate::codec::without_shortcuts;

    #[derive(Serialize)]
    struct Call<T> {
        flag: bool,
        byte: u8,
        small: i8,
        count: u32,
        amount: i64,
        text: String,
        last: T,
    }

    #[derive(Serialize)]
    struct Empty {}

    fn general(value: &impl Serialize) -> Option<u64> {
        let _general = without_shortcuts();
        hash_by_name(value)
    }

    proptest! {
        #[test]
        fn it_is_the_general_hash_or_none(bits in any::<i64>(), shift in 0..64_u32, text in ".{0,3}") {
            macro_rules! call {
                ($last:expr) => {{
                    let amount = bits >> shift;
                    let (byte, small, count, text) = (amount as u8, amount as i8, amount as u32, text.clone());
                    Call { flag: amount & 1 == 1, byte, small, count, amount, text, last: $last }
                }};
            }
            prop_assert_eq!(super::of(&call!(bits as u64)), Some(general(&call!(bits as u64)).unwrap()));
            prop_assert_eq!(super::of(&Empty {}), general(&Empty {}));
            let others = [super::of(&call!(Empty {})), super::of(&call!([1])), super::of(&call!(Some(1))), super::of(&1)];
            prop_assert_eq!(others, [None; 4]);
        }
    }
}
