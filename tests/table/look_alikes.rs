//! Types of which one reads the rows of another, with conversions that must not run twice.

use std::cell::Cell;

use plimsoll::table::Table;
use serde::{Deserialize, Serialize};

thread_local! {
    /// The most euros that this thread has converted.
    pub(crate) static MOST_EUROS: Cell<u32> = const { Cell::new(0) };
}

pub(crate) const fn table<V>() -> Table<u64, V> {
    Table::new("t")
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Field<T, const IN_CENTS: bool = false> {
    pub(crate) field: T,
}

pub(crate) type Text = Field<String>;
pub(crate) type Euros = Field<u32>;
pub(crate) type WideEuros = Field<u64>;
pub(crate) type Cents = Field<u32, true>;
pub(crate) type WideCents = Field<u64, true>;

/// A type that no row has any more.
#[derive(Deserialize)]
pub(crate) struct Oldest(bool);

impl<T: From<bool>> From<Oldest> for Field<T> {
    fn from(Oldest(field): Oldest) -> Self {
        Self { field: field.into() }
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Role {
    Admin,
    Guest,
}

/// A text such as `2020-12-31`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Date(pub(crate) String);

impl TryFrom<String> for Date {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        (text.len() == 10 && text.contains('-'))
            .then_some(Self(text))
            .ok_or("no date")
    }
}

macro_rules! conversions {
    ($($from:ty => $to:ty: $convert:expr;)*) => {$(
        impl From<Field<$from>> for $to {
            fn from(old: Field<$from>) -> Self {
                let convert: fn($from) -> _ = $convert;
                Self { field: convert(old.field) }
            }
        }
    )*};
}

conversions! {
    u32 => Cents: |euros| {
        MOST_EUROS.set(MOST_EUROS.get().max(euros));
        100 * euros
    };
    u32 => WideCents: |euros| 100 * u64::from(euros);
    i32 => Cents: |euros| 100 * euros.unsigned_abs();
    Option<u32> => Cents: |euros| 100 * euros.unwrap_or(0);
    Vec<u8> => Field<(u8, u8)>: |parts| (parts[1], parts[0]);
    String => Field<Role>: |text| if text == "admin" { Role::Admin } else { Role::Guest };
    String => Field<Date>: |text| match Vec::from_iter(text.split('.'))[..] {
        [day, month, year] => Date(format!("{year}-{month}-{day}")),
        _ => Date("1970-01-01".into()),
    };
}
