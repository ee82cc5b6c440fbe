//! The calls of each figure, and their right results. A change here invalidates benches/cost/table.txt.

use std::sync::LazyLock;

use crate::fallible::{Fallible, ensure};
use crate::setting::setting;
use crate::users::{PAGE, User};

pub(crate) static SCALE: LazyLock<u64> = LazyLock::new(|| setting("SCALE", 1));
pub(crate) fn rows() -> u64 {
    3_000 * *SCALE
}
pub(crate) const BATCH: u64 = 1_000;
pub(crate) const CITIES: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) enum Call {
    Get,
    Unique,
    Range,
    Scan,
    Load,
    Transfer,
    Update,
    Insert,
    Order,
}

/// A name, its call, how many clients make how many calls in all, and the operations in a call.
#[derive(Clone, Copy)]
pub(crate) struct Figure(pub &'static str, pub Call, pub u64, pub u64, pub u64);
pub(crate) const LOAD: Figure = Figure("load", Call::Load, 1, 3, BATCH);
pub(crate) const ORDER: Figure = Figure("order", Call::Order, 64, 1_024, 1);
pub(crate) const FIGURES: [Figure; 8] = [
    Figure("transfer", Call::Transfer, 64, 1_024, 1),
    Figure("update", Call::Update, 64, 1_024, 1),
    Figure("insert", Call::Insert, 64, 1_024, 1),
    Figure("update_1", Call::Update, 1, 100, 1),
    Figure("get", Call::Get, 1, 100, 1),
    Figure("unique", Call::Unique, 1, 100, 1),
    Figure("range", Call::Range, 1, 30, PAGE),
    Figure("scan", Call::Scan, 1, 3, BATCH),
];

pub(crate) fn is_wanted(name: &str) -> bool {
    std::env::args().len() == 2 || std::env::args().any(|word| word == name)
}
/// The first row of the call with this number.
pub(crate) fn subject(call: Call, number: u64) -> u64 {
    match call {
        Call::Load => number * BATCH,
        Call::Insert => rows() + number,
        Call::Scan => number * 2_654_435_761 % (rows() - BATCH),
        _ => number * 2_654_435_761 % rows(),
    }
}
pub(crate) fn payee(id: u64) -> u64 {
    (id * 7_919 + 1) % rows()
}
pub(crate) fn check(call: Call, id: u64, found: Vec<(u64, User)>) -> Fallible {
    let ids = found.iter().map(|(_, user)| user.id);
    let is_right = match call {
        Call::Get | Call::Unique => ids.eq([id]),
        Call::Range => ids.eq((0..PAGE).map(|place| id % CITIES + place * CITIES)),
        Call::Scan => ids.eq(id..id + BATCH),
        _ => true,
    };
    ensure!(
        is_right,
        "{call:?} of user {id} has returned {} rows, the first {:?}",
        found.len(),
        found.first()
    );
    Ok(())
}
/// The users and the sum of their balances at the end.
pub(crate) fn totals() -> (u64, u64) {
    let calls = |call| {
        FIGURES
            .iter()
            .filter(|figure| figure.1 == call && is_wanted(figure.0))
            .map(|figure| figure.3 * *SCALE)
            .sum::<u64>()
    };
    (rows() + calls(Call::Insert), calls(Call::Update))
}

pub(crate) fn cities() -> u64 {
    CITIES
}
