//! The kinds of types around a body.

use std::collections::HashMap;
use std::net::IpAddr;

use chrono::NaiveDate;
use indexmap::IndexMap;
use plimsoll::key::Value;
use plimsoll::limits::VALUE_BYTES_MAX;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::changes::{Body, First};

pub(crate) trait Kind: Serialize + DeserializeOwned + 'static {
    type Body: Body;
    /// The same kind around the first body.
    type Old: DeserializeOwned + Into<Self>;

    fn new(id: u64, body: Self::Body) -> Self;
    fn body(&self) -> &Self::Body;
    fn body_mut(&mut self) -> &mut Self::Body;
    /// Whether all beside the body is as it was written.
    fn is_intact(&self) -> bool;
}

#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct Old<T>(T);

/// Each kind with the attribute and the type of its body's holder, and with what it has beside that.
macro_rules! kinds {
    ($($kind:ident($(#[$held:meta])? $holder:ident, $(#[$beside:meta])? $rest:ty = $make:expr);)*) => {$(
        #[derive(Serialize, Deserialize)]
        pub(crate) struct $kind<B> {
            id: u64,
            $(#[$beside])? rest: $rest,
            $(#[$held])? held: $holder<B>,
        }

        impl<B: Body> Kind for $kind<B> {
            type Body = B;
            type Old = Old<$kind<First>>;

            fn new(id: u64, body: B) -> Self {
                Self { id, rest: $make(id), held: $holder::Body(body) }
            }

            fn body(&self) -> &B {
                let $holder::Body(body) = &self.held;
                body
            }

            fn body_mut(&mut self) -> &mut B {
                let $holder::Body(body) = &mut self.held;
                body
            }

            fn is_intact(&self) -> bool {
                self.rest == $make(self.id)
            }
        }

        impl<B: Body> From<Old<$kind<First>>> for $kind<B> {
            fn from(Old(old): Old<$kind<First>>) -> Self {
                Self { id: old.id, held: $holder::Body(B::of(&old.body().facts())), rest: old.rest }
            }
        }
    )*};
}

kinds! {
    Plain(External, u64 = |id| id);
    Validated(External, (Decimal, Url, NaiveDate) = validated);
    Tagged(Internal, Internal<Login> = login);
    Untagged(Bare, u64 = |id| id);
    Flattened(#[serde(flatten)] Bare, u64 = |id| id);
    Skipping(External, #[serde(default, skip_serializing_if = "Option::is_none")] Option<u64> = |id: u64| id.checked_sub(5));
    Maps(External, (Internal<HashMap<String, u64>>, Internal<Ordered>) = maps);
    Huge(External, (Value, Vec<Reading>) = huge);
}

#[derive(Serialize, Deserialize)]
enum External<B> {
    Body(B),
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Internal<B> {
    Body(B),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Bare<B> {
    Body(B),
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Login {
    from: IpAddr,
}

#[derive(Serialize, Deserialize)]
struct Ordered(IndexMap<String, u64>);

impl PartialEq for Ordered {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_slice() == other.0.as_slice()
    }
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Reading {
    low: u8,
    level: Option<u8>,
    high: u8,
}

fn validated(id: u64) -> (Decimal, Url, NaiveDate) {
    (
        Decimal::new(id as i64, 2),
        "https://example.org/a".parse().unwrap(),
        "1990-05-17".parse().unwrap(),
    )
}

fn login(id: u64) -> Internal<Login> {
    Internal::Body(Login {
        from: [192, 0, 2, id as u8].into(),
    })
}

fn maps(id: u64) -> (Internal<HashMap<String, u64>>, Internal<Ordered>) {
    let entries = || {
        (0..if id == 5 { 12 } else { 0 })
            .rev()
            .map(|number| (format!("k{number}"), id))
    };
    (
        Internal::Body(entries().collect()),
        Internal::Body(Ordered(entries().collect())),
    )
}

/// One row fits only with a compact description.
fn huge(id: u64) -> (Value, Vec<Reading>) {
    let reading = |low: u8| Reading {
        low,
        level: low.is_multiple_of(2).then_some(1),
        high: 9,
    };
    match id {
        5 => (
            Value::new(vec![7; VALUE_BYTES_MAX - 1_400]),
            (0..120).map(reading).collect(),
        ),
        _ => Default::default(),
    }
}
