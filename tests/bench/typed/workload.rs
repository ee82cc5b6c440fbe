//! The calls that both sides make, and the check of their results.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::fallible::{Fallible, ensure};
use crate::setting::setting;
use crate::users::{PAGE, User};

pub(crate) static ROWS: LazyLock<u64> = LazyLock::new(|| setting("ROWS", 100_000).max(100_000).next_multiple_of(BATCH));
pub(crate) const BATCH: u64 = 1_000;
pub(crate) const CITIES: u64 = 1_000;
pub(crate) const SCANNED: u64 = 1_000;
pub(crate) const HOT_ROWS: u64 = 10;
pub(crate) const MONTH: &str = "2022-06";
pub(crate) const CENTS: u32 = 499;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Call {
    /// A row by its key. This and all other reads are strict, except the next.
    Get,
    SnapshotGet,
    /// A row by the unique index.
    Unique,
    /// Twenty rows by the plain index.
    Range,
    /// A row by the unique index, and then twenty of its city: a query beside one SQL statement.
    Query,
    /// A thousand rows in the order of their keys.
    Scan,
    /// Changes a field that has no index.
    Update,
    /// 60 % gets, 20 % unique lookups and 20 % updates.
    Mix,
    /// Changes an indexed field too.
    Move,
    /// Like `Move`, but all clients share [`HOT_ROWS`] rows.
    Hot,
    Insert,
    /// Inserts a payment of [`CENTS`] into [`MONTH`], in a table with a total by month.
    Payment,
}

pub(crate) const CLUSTER: &[(&str, Call, usize)] = &[
    ("get_1", Call::Get, 1),
    ("get_64", Call::Get, 64),
    ("unique_1", Call::Unique, 1),
    ("range_1", Call::Range, 1),
    ("range_64", Call::Range, 64),
    ("query_1", Call::Query, 1),
    ("update_1", Call::Update, 1),
    ("update_64", Call::Update, 64),
    ("mix_1", Call::Mix, 1),
    ("mix_64", Call::Mix, 64),
    ("move_64", Call::Move, 64),
    ("hot_64", Call::Hot, 64),
    ("insert_64", Call::Insert, 64),
    ("total_64", Call::Payment, 64),
];

/// Measured only when it is named. It is what a get costs without a word among the nodes.
pub(crate) const CLUSTER_FLOOR: &[(&str, Call, usize)] = &[("snapshot_get_1", Call::SnapshotGet, 1)];
pub(crate) const EMBEDDED: &[(&str, Call, usize)] = &[
    ("get_1", Call::Get, 1),
    ("snapshot_get_1", Call::SnapshotGet, 1),
    ("unique_1", Call::Unique, 1),
    ("range_1", Call::Range, 1),
    ("query_1", Call::Query, 1),
    ("scan_1", Call::Scan, 1),
    ("update_1", Call::Update, 1),
    ("update_64", Call::Update, 64),
    ("mix_1", Call::Mix, 1),
    ("insert_64", Call::Insert, 64),
];

pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new() -> Self {
        static SEEDS: AtomicU64 = AtomicU64::new(1);
        Self(SEEDS.fetch_add(1, Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % end
    }

    /// The next call, and the user that it is about.
    pub(crate) fn draw(&mut self, call: Call) -> (Call, u64) {
        static INSERTED: AtomicU64 = AtomicU64::new(0);
        match call {
            Call::Mix => (
                [Call::Get, Call::Get, Call::Get, Call::Unique, Call::Update][self.below(5) as usize],
                self.below(*ROWS),
            ),
            Call::Scan => (call, self.below(*ROWS - SCANNED)),
            Call::Hot => (Call::Move, self.below(HOT_ROWS)),
            Call::Insert | Call::Payment => (call, *ROWS + INSERTED.fetch_add(1, Relaxed)),
            _ => (call, self.below(*ROWS)),
        }
    }
}

/// What was acknowledged.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tally {
    pub(crate) calls: u64,
    pub(crate) paid: u64,
    pub(crate) inserted: u64,
    pub(crate) payments: u64,
}

impl Tally {
    /// Checks the rows that a call has returned, and counts it. Nobody moves before the ranges are measured.
    pub(crate) fn count(&mut self, call: Call, id: u64, rows: &[(u64, User)]) -> Fallible {
        let ids = rows.iter().map(|(_, user)| user.id);
        let is_right = match call {
            Call::Get | Call::SnapshotGet | Call::Unique => ids.eq([id]),
            Call::Range | Call::Query => ids.eq((0..PAGE).map(|place| id % CITIES + place * CITIES)),
            Call::Scan => ids.eq(id..id + SCANNED),
            _ => true,
        };
        ensure!(
            is_right,
            "{call:?} of user {id} has returned {} rows, the first {:?}",
            rows.len(),
            rows.first()
        );
        self.add(Self {
            calls: 1,
            paid: matches!(call, Call::Update | Call::Move).into(),
            inserted: (call == Call::Insert).into(),
            payments: (call == Call::Payment).into(),
        });
        Ok(())
    }

    pub(crate) fn add(&mut self, other: Self) {
        *self = Self {
            calls: self.calls + other.calls,
            paid: self.paid + other.paid,
            inserted: self.inserted + other.inserted,
            payments: self.payments + other.payments,
        };
    }

    pub(crate) fn check_total(self, who: &str, found: (u64, i128)) -> Fallible {
        let right = (self.payments, i128::from(self.payments) * i128::from(CENTS));
        ensure!(
            found == right,
            "{who} has the total (count, sum) {found:?}, and has acknowledged {right:?}"
        );
        Ok(())
    }

    pub(crate) fn check(self, who: &str, found: (u64, u64)) -> Fallible {
        let right = (*ROWS + self.inserted, self.paid);
        ensure!(
            found == right,
            "{who} has (rows, sum of balances) {found:?}, and has acknowledged {right:?}"
        );
        Ok(())
    }
}

pub(crate) fn rows_a_second(took: Duration) -> f64 {
    *ROWS as f64 / took.as_secs_f64()
}

pub(crate) trait Peer {
    /// Begins again with an empty table.
    fn load(&mut self) -> Fallible<f64>;
    fn build_index(&mut self) -> Fallible<f64>;
    fn rate(&mut self, call: Call, clients: usize, lasts: Duration) -> Fallible<f64>;
}

pub(crate) fn cities() -> u64 {
    CITIES
}
