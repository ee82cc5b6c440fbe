//! Ranges of the keys in which a string begins with some text. Tests: `tests/table/reports.rs`.

use super::key::encode_string_start;
use super::{ComponentOf, Table, TableKey};
use crate::key::{Key, KeyRange};

/// What [`Table::starting_with`] takes: the start of the key's first component, as in `"SM"`, or
/// whole components and the start of the next one, as in `("Rome", "SM")`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the start of a string in a key of type `{K}`",
    note = "the component must be a `String` or an `Option<String>`; give any components before it in a tuple"
)]
pub trait StartOf<K> {
    /// Appends the bytes with which all such keys begin.
    #[doc(hidden)]
    fn encode_start(self, out: &mut Vec<u8>);
}

/// A component that holds a string.
#[doc(hidden)]
pub trait Text {
    /// What its encoding has before the string.
    const MARK: &'static [u8];
}

impl Text for String {
    const MARK: &'static [u8] = &[];
}

impl Text for Option<String> {
    const MARK: &'static [u8] = &[1];
}

fn encode_start(mark: &[u8], start: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(mark);
    encode_string_start(start.as_bytes(), out);
}

/// Implements [`StartOf`] for keys whose first component is the string `T`.
macro_rules! first {
    ($($key:ty: $($Rest:ident)*;)*) => {$(
        impl<T: Text, S: AsRef<str> + ?Sized, $($Rest),*> StartOf<$key> for &S {
            fn encode_start(self, out: &mut Vec<u8>) {
                encode_start(T::MARK, self.as_ref(), out);
            }
        }
    )*};
}

first! {
    T: ;
    (T,): ;
    (T, B): B;
    (T, B, C): B C;
    (T, B, C, D): B C D;
    (T, B, C, D, E): B C D E;
    (T, B, C, D, E, F): B C D E F;
}

/// The same for keys that have the components before `then`, the string, and those after it.
macro_rules! later {
    ($($K:ident $Given:ident $given:ident),+ then $($Rest:ident)*) => {
        impl<$($K: TableKey, $Given: ComponentOf<$K>,)+ T: Text, S: AsRef<str> + ?Sized, $($Rest),*>
            StartOf<($($K,)+ T, $($Rest,)*)> for ($($Given,)+ &S)
        {
            fn encode_start(self, out: &mut Vec<u8>) {
                let ($($given,)+ start) = self;
                $($given.encode_component(out);)+
                encode_start(T::MARK, start.as_ref(), out);
            }
        }
    };
}

later!(A GivenA a then);
later!(A GivenA a then C);
later!(A GivenA a then C D);
later!(A GivenA a then C D E);
later!(A GivenA a then C D E F);
later!(A GivenA a, B GivenB b then);
later!(A GivenA a, B GivenB b then D);
later!(A GivenA a, B GivenB b then D E);
later!(A GivenA a, B GivenB b then D E F);
later!(A GivenA a, B GivenB b, C GivenC c then);
later!(A GivenA a, B GivenB b, C GivenC c then E);
later!(A GivenA a, B GivenB b, C GivenC c then E F);
later!(A GivenA a, B GivenB b, C GivenC c, D GivenD d then);
later!(A GivenA a, B GivenB b, C GivenC c, D GivenD d then F);
later!(A GivenA a, B GivenB b, C GivenC c, D GivenD d, E GivenE e then);

impl<K, V, I> Table<K, V, I> {
    /// The rows in whose keys a string begins with this text, in the same letter case:
    /// `BY_NAME.starting_with("SM")` of a `Table<(String, u64), _>`. If other components come
    /// first, give them whole: `BY_CITY_NAME.starting_with(("Rome", "SM"))`.
    pub fn starting_with(&self, start: impl StartOf<K>) -> KeyRange {
        let mut bytes = Vec::new();
        super::begin(self.name, &mut bytes);
        start.encode_start(&mut bytes);
        KeyRange::prefix(Key::new(bytes))
    }
}
