//! Tuples as keys, and their leading components as prefixes.

use std::ops::{Bound, Range, RangeBounds, RangeFrom, RangeInclusive, RangeTo, RangeToInclusive};

use super::{KeyError, TableKey};

/// The leading components of a tuple key, which [`Table::prefix`](super::Table::prefix) takes. For
/// `(A, B, C)` these are `(A,)` and `(A, B)`, in the form in which functions take them
/// ([`TableKey::Borrowed`]).
///
/// A tuple that is no prefix of the key does not compile:
///
/// ```compile_fail,E0271
/// # use plimsoll::table::Table;
/// const POSTS: Table<(String, u64), String> = Table::new("posts");
/// POSTS.prefix((7_u64,));
/// ```
pub trait PrefixOf<K> {
    /// Appends the encoding of the components to `out`.
    fn encode_prefix(self, out: &mut Vec<u8>);
}

/// Bounds on the leading components of a key, which [`Table::between`](super::Table::between)
/// takes.
///
/// A range of several components needs both ends. `("ann", day)..` could mean Ann's rows since that
/// day or those of all later users too, and either is wrong for some table:
///
/// ```compile_fail,E0277
/// # use plimsoll_core::table::Table;
/// const ORDERS: Table<(String, u32, u64), u64> = Table::new("orders");
/// ORDERS.between(("ann", 20_001)..);
/// ```
#[diagnostic::on_unimplemented(
    message = "a range of several components needs both ends",
    note = "name the leading components twice, as in `(\"ann\", day)..=(\"ann\", u32::MAX)`",
    note = "for the rest of the table, write `(Bound::Included((\"ann\", day)), Bound::Unbounded)`"
)]
pub trait PrefixBounds<P>: RangeBounds<P> {}

impl<P> PrefixBounds<P> for Range<P> {}
impl<P> PrefixBounds<P> for RangeInclusive<P> {}
impl<P> PrefixBounds<P> for (Bound<P>, Bound<P>) {}
impl<A> PrefixBounds<(A,)> for RangeFrom<(A,)> {}
impl<A> PrefixBounds<(A,)> for RangeTo<(A,)> {}
impl<A> PrefixBounds<(A,)> for RangeToInclusive<(A,)> {}

/// One of these components: a key of type `K` in the form in which functions take it. Of a text
/// this may also be a `&String`.
pub trait ComponentOf<K> {
    /// Appends the encoding of the component to `out`.
    fn encode_component(self, out: &mut Vec<u8>);
}

impl<K: TableKey> ComponentOf<K> for K::Borrowed<'_> {
    fn encode_component(self, out: &mut Vec<u8>) {
        K::encode(self, out);
    }
}

impl ComponentOf<String> for &String {
    fn encode_component(self, out: &mut Vec<u8>) {
        String::encode(self, out);
    }
}

/// Implements [`TableKey`] for the tuple of these components.
macro_rules! tuple {
    ($($K:ident $key:ident),+) => {
        impl<$($K: TableKey),+> TableKey for ($($K,)+) {
            type Borrowed<'a> = ($($K::Borrowed<'a>,)+);

            fn borrowed(&self) -> Self::Borrowed<'_> {
                let ($($key,)+) = self;
                ($($key.borrowed(),)+)
            }

            fn encode(($($key,)+): Self::Borrowed<'_>, out: &mut Vec<u8>) {
                $($K::encode($key, out);)+
            }

            fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
                // Operands are evaluated from left to right, which is the order of the components.
                Ok(($($K::decode(bytes)?,)+))
            }

            fn describe(out: &mut Vec<u8>) {
                $($K::describe(out);)+
            }

            fn name_fields(out: &mut Vec<&'static str>) {
                $($K::name_fields(out);)+
            }

            const HAS_ENUMS: bool = $($K::HAS_ENUMS)||+;

            fn list_enums(all: &mut super::KeyEnums) {
                $($K::list_enums(all);)+
            }
        }
    };
}

/// Implements [`PrefixOf`]: the components before `of` are a prefix of the tuple that continues
/// with those after it.
macro_rules! prefix {
    ($($K:ident $P:ident $key:ident),+ of $($Rest:ident),+) => {
        impl<$($K: TableKey, $P: ComponentOf<$K>,)+ $($Rest),+> PrefixOf<($($K,)+ $($Rest,)+)> for ($($P,)+) {
            fn encode_prefix(self, out: &mut Vec<u8>) {
                let ($($key,)+) = self;
                $($key.encode_component(out);)+
            }
        }
    };
}

tuple!(A a);
tuple!(A a, B b);
tuple!(A a, B b, C c);
tuple!(A a, B b, C c, D d);
tuple!(A a, B b, C c, D d, E e);
tuple!(A a, B b, C c, D d, E e, F f);

prefix!(A GivenA a of B);
prefix!(A GivenA a of B, C);
prefix!(A GivenA a of B, C, D);
prefix!(A GivenA a of B, C, D, E);
prefix!(A GivenA a of B, C, D, E, F);
prefix!(A GivenA a, B GivenB b of C);
prefix!(A GivenA a, B GivenB b of C, D);
prefix!(A GivenA a, B GivenB b of C, D, E);
prefix!(A GivenA a, B GivenB b of C, D, E, F);
prefix!(A GivenA a, B GivenB b, C GivenC c of D);
prefix!(A GivenA a, B GivenB b, C GivenC c of D, E);
prefix!(A GivenA a, B GivenB b, C GivenC c of D, E, F);
prefix!(A GivenA a, B GivenB b, C GivenC c, D GivenD d of E);
prefix!(A GivenA a, B GivenB b, C GivenC c, D GivenD d of E, F);
prefix!(A GivenA a, B GivenB b, C GivenC c, D GivenD d, E GivenE e of F);
