//! Scheduled transactions as they are stored, and what a replica reads of them.
//!
//! The schedule is ordinary data, so snapshots, backups and watches carry it like any rows. Its
//! keys are those of a few tables, whose names sort behind nearly all others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::expiry;
use super::view::{Portion, View};
use crate::codec::{decode_value, table_in};
use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, TransactionId};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::limits::{JOBS_IN_ROUND_BYTES_MAX, JOBS_IN_ROUND_MAX};
use crate::time::Hlc;
use crate::transaction::{Abort, ThunkId};

/// The prefix of the names of Plimsoll's own thunks. No other thunk may use it.
pub const RESERVED_PREFIX: &str = "plimsoll.";

/// What the keys of all those tables begin with, and those of the catalog.
pub const OWN_PREFIX: &str = "~plimsoll.";
/// What the names of the thunks that maintain tables begin with.
pub const MAINTENANCE_PREFIX: &str = "plimsoll.table";
/// What the names of the thunks begin with that the workers of actions submit.
pub const ACTION_PREFIX: &str = "plimsoll.action.";
/// The thunk through which tools write typed rows. A scope that has `plimsoll.put` has it too.
pub const PUT_ROWS: &str = "plimsoll.put_rows";
/// Each [`Job`] by its id.
pub(crate) const JOBS: &str = "~plimsoll.jobs";
/// The last [`Failure`] of each job.
pub(crate) const FAILURES: &str = "~plimsoll.failures";
/// An empty entry for each job, by time and id.
const DUE: &str = "~plimsoll.due";
/// The number of jobs of each thunk, by version, name and shard.
const NEEDED: &str = "~plimsoll.needed";
/// Each action by its id.
pub(crate) const ACTIONS: &str = "~plimsoll.actions";
/// An empty entry for each action that waits, by name, time and id.
pub(super) const ACTIONS_DUE: &str = "~plimsoll.actions.due";
/// An empty entry for each action that keeps failing, by name and id.
pub(super) const ACTIONS_FAILING: &str = "~plimsoll.actions.failing";
/// The number of actions that wait, by name and shard.
pub(super) const ACTIONS_COUNTED: &str = "~plimsoll.actions.counted";
/// An entry for each action that is leased, by name, the end of its lease and id. From level 6.
pub(super) const ACTIONS_LEASED: &str = "~plimsoll.actions.leased";
/// Each action whose unknown outcome waits for the job of its `then`, by id. From level 6.
pub(super) const ACTIONS_KEPT: &str = "~plimsoll.actions.kept";
/// The totals of the attempts that have ended, by name and shard. From level 6.
pub(super) const ATTEMPTS: &str = "~plimsoll.attempts";
/// The scope of keys of the client that has scheduled a job or an action, by id. From level 7.
const SCOPES: &str = "~plimsoll.scopes";

/// The tables whose keys are placed by their shards.
const SHARDED: [&str; 12] = [
    JOBS,
    FAILURES,
    DUE,
    NEEDED,
    ACTIONS,
    ACTIONS_DUE,
    ACTIONS_FAILING,
    ACTIONS_COUNTED,
    ACTIONS_LEASED,
    ACTIONS_KEPT,
    ATTEMPTS,
    SCOPES,
];

/// Jobs fall into so many shards, by the last byte of their ids. Every key of a job ends with that
/// byte or with the shard, so groups can keep its rows together.
const SHARDS: u8 = 64;

/// After a restart timestamps lead the clock for some seconds, which a batch must not wait out.
pub const BACKDATED: Duration = Duration::from_secs(5);

/// How much of the queue of expiries one transaction collects.
const COLLECTED_AT_ONCE: Portion = Portion {
    entries: 1_024,
    bytes: 256 << 10,
};

/// Whether a thunk with a reserved name runs code of the program all the same.
pub fn wraps_program(thunk: &ThunkId) -> bool {
    thunk.name.starts_with(MAINTENANCE_PREFIX) || thunk.name.starts_with(ACTION_PREFIX) || thunk.name == PUT_ROWS
}

pub(super) fn key_in(table: &str, parts: &[&[u8]]) -> Key {
    Key::new([table.as_bytes(), &[0], &parts.concat()].concat())
}

/// The bytes of a key of `table` behind its name.
fn behind<'a>(table: &str, key: &'a Key) -> &'a [u8] {
    &key.as_bytes()[table.len() + 1..]
}

/// The key by which a row of the schedule is placed; `None` for any other key.
#[inline]
pub fn placed_by(key: &Key) -> Option<Key> {
    let bytes = key.as_bytes();
    let is_in = |table: &&str| {
        bytes
            .strip_prefix(table.as_bytes())
            .is_some_and(|rest| rest.first() == Some(&0))
    };
    let is_of_job = bytes.starts_with(OWN_PREFIX.as_bytes()) && SHARDED.iter().any(is_in);
    is_of_job.then(|| key_in(JOBS, &[&[bytes[bytes.len() - 1] % SHARDS]]))
}

/// Whether a key follows from the jobs.
pub(super) fn is_derived(key: &Key) -> bool {
    matches!(table_in(key.as_bytes()), Some(DUE | NEEDED))
}

/// The keys of all failures. No job depends on them, so programs may delete them.
pub(crate) fn failures() -> KeyRange {
    KeyRange::prefix(key_in(FAILURES, &[]))
}

/// Identifies a scheduled transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub u128);

impl JobId {
    /// The id of the recurring job with this name.
    pub fn named(name: &str) -> Self {
        Self(xxh3_128(&[b"n", name.as_bytes()].concat()))
    }

    /// The id of a job that a transaction schedules after `number` others.
    pub(super) fn drawn(by: TransactionId, number: u32) -> Self {
        let seed = [&b"t"[..], &by.as_u128().to_le_bytes(), &number.to_le_bytes()];
        Self(xxh3_128(&seed.concat()))
    }

    /// The id of the action of this name that a program has enqueued under a key of its own.
    pub(super) fn keyed(action: &str, key: &str) -> Self {
        Self(xxh3_128(&[b"k", action.as_bytes(), &[0], key.as_bytes()].concat()))
    }

    pub(super) fn in_shard_of(self, other: Self) -> Self {
        Self(self.0 ^ u128::from(self.shard() ^ other.shard()))
    }

    /// This id, and its likes in the other shards.
    pub(super) fn in_all_shards(self) -> impl Iterator<Item = Self> {
        (0..SHARDS).map(move |shard| Self(self.0 ^ u128::from(shard)))
    }

    pub(super) fn shard(self) -> u8 {
        self.0 as u8 % SHARDS
    }

    pub(super) fn scope_key(self) -> Key {
        key_in(SCOPES, &[&self.0.to_be_bytes()])
    }

    pub(super) fn of_job_key(key: &Key) -> Option<Self> {
        let id = key.as_bytes().strip_prefix(key_in(JOBS, &[]).as_bytes())?;
        Some(Self(u128::from_be_bytes(id.try_into().ok()?)))
    }
}

#[doc(hidden)]
impl JobId {
    pub fn job_key(self) -> Key {
        key_in(JOBS, &[&self.0.to_be_bytes()])
    }

    pub fn failure_key(self) -> Key {
        key_in(FAILURES, &[&self.0.to_be_bytes()])
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A transaction that waits for its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Job {
    /// The name of its thunk.
    pub name: String,
    /// The version of its thunk.
    pub version: u32,
    /// The encoded thunk, which [`decode_value`] reads as that type or as a tuple of its fields.
    pub arguments: Value,
    /// The time from which on it may run.
    pub due: Hlc,
    /// The time between two runs, if it recurs.
    pub period: Option<Duration>,
    /// How often this run was put off after an attempt that has failed.
    pub postponed: u32,
}

#[doc(hidden)]
impl Job {
    pub fn thunk(&self) -> ThunkId {
        ThunkId {
            name: self.name.as_str().into(),
            version: self.version,
        }
    }

    /// The first run after `now`, if the job recurs. Runs that were missed are not made up for.
    pub(super) fn after(&self, now: Hlc) -> Option<Self> {
        let period_ms = u64::try_from(self.period?.as_millis()).unwrap_or(u64::MAX).max(1);
        let late_ms = now.unix_millis().saturating_sub(self.due.unix_millis());
        let ahead_ms = (late_ms / period_ms + 1).saturating_mul(period_ms);
        Some(Self {
            due: self.due.plus(Duration::from_millis(ahead_ms)),
            postponed: 0,
            ..self.clone()
        })
    }

    /// The key that counts the jobs of this thunk in the shard of `id`.
    pub fn needed_key(&self, id: JobId) -> Key {
        key_in(
            NEEDED,
            &[&self.version.to_be_bytes(), self.name.as_bytes(), &[id.shard()]],
        )
    }
}

/// The last time at which a job aborted, or could not be run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Failure {
    /// The job as it was then.
    pub job: Job,
    /// When it failed.
    pub at: Hlc,
    /// Why it failed.
    pub error: String,
    /// Whether this run is tried again, as it is unless its own thunk has refused.
    pub will_retry: bool,
    /// How often it has failed.
    pub count: u64,
}

#[doc(hidden)]
impl Failure {
    /// The error of a job whose run has crashed the nodes while this build was active.
    pub fn pause(build: impl fmt::Display) -> String {
        format!("{}; the job is paused while build {build} is active", Abort::Skipped)
    }

    pub(super) fn is_pause(&self) -> bool {
        self.will_retry && self.error.contains("; the job is paused while build ")
    }
}

/// One run of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
pub struct Run {
    pub due: Hlc,
    pub id: JobId,
}

impl Run {
    /// The key of its entry in the order of time.
    pub(super) fn key(self) -> Key {
        key_in(DUE, &[&self.due.bits().to_be_bytes(), &self.id.0.to_be_bytes()])
    }

    fn of_key(key: &Key) -> Option<Self> {
        let (due, id) = behind(DUE, key).split_first_chunk()?;
        Some(Self {
            due: Hlc::from_bits(u64::from_be_bytes(*due)),
            id: JobId(u128::from_be_bytes(id.try_into().ok()?)),
        })
    }

    /// The first runs, in the order of time.
    fn first(view: &dyn View, count: usize) -> impl Iterator<Item = Self> {
        let mut rest = KeyRange::prefix(key_in(DUE, &[]));
        let pages = std::iter::from_fn(move || {
            let page = view.scan(&rest, Portion::of_entries(count), Direction::Forward);
            rest = rest.beyond(&page.last()?.0, Direction::Forward);
            Some(page)
        });
        // A raw write may have left a key here that is no run.
        pages.flatten().filter_map(|(key, _)| Self::of_key(&key)).take(count)
    }
}

/// The thunk whose jobs this key counts.
fn counted_by(key: &Key) -> Option<ThunkId> {
    let (version, name) = behind(NEEDED, key).split_first_chunk()?;
    Some(ThunkId {
        name: str::from_utf8(name.split_last()?.1).ok()?.into(),
        version: u32::from_be_bytes(*version),
    })
}

/// The schedule in brief. Reading it costs the same however many jobs wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// How many jobs of each thunk wait.
    pub waiting: BTreeMap<ThunkId, u64>,
    /// When the first of them is due.
    pub next_due: Option<Hlc>,
}

impl Summary {
    /// The ranges to read, each with the number of entries that are needed at most.
    pub fn ranges() -> [(KeyRange, usize); 2] {
        [(NEEDED, 250 * usize::from(SHARDS)), (DUE, 1)]
            .map(|(table, limit)| (KeyRange::prefix(key_in(table, &[])), limit))
    }

    /// Adds an entry of those ranges.
    pub fn add(&mut self, key: &Key, value: &Value) {
        match key.as_bytes().starts_with(DUE.as_bytes()) {
            true => self.next_due = Run::of_key(key).map(|run| run.due),
            false => {
                if let Some((thunk, count)) = counted_by(key).zip(decode_value::<u64>(value).ok()) {
                    let all = self.waiting.entry(thunk).or_default();
                    *all = all.saturating_add(count);
                }
            }
        }
    }
}

/// What a replica must know of the schedule at all times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    /// When the next job is due, or the next expired value is to be collected.
    pub next: Option<Hlc>,
    /// The thunks for which jobs wait.
    pub needed: BTreeSet<ThunkId>,
}

impl Outlook {
    pub fn of(view: &dyn View) -> Self {
        let first = view.scan(&expiry::queue(), Portion::of_entries(1), Direction::Forward);
        let collection = first.first().and_then(|(place, _)| expiry::due_at(place));
        let Some(run) = Run::first(view, 1).next() else {
            return Self {
                next: collection,
                needed: BTreeSet::new(),
            };
        };
        let all = KeyRange::prefix(key_in(NEEDED, &[]));
        let counts = view.scan(&all, Portion::of_entries(usize::MAX), Direction::Forward);
        Self {
            next: Some(collection.map_or(run.due, |due| due.min(run.due))),
            needed: counts.iter().filter_map(|(key, _)| counted_by(key)).collect(),
        }
    }
}

/// The jobs that are submitted in one round. A run has no job if a raw write has removed that.
#[derive(Debug, Default)]
pub struct Agenda {
    pub runs: Vec<(Run, Option<Job>)>,
    /// The last error of each of those jobs that was put off.
    pub errors: BTreeMap<JobId, String>,
    /// For each group, keys that have expired, and the last of their places in the queue.
    pub expired: BTreeMap<GroupId, (Vec<Key>, Key)>,
}

impl Agenda {
    /// What is due before `time`, in a snapshot of `group` that is evaluated up to `evaluated`.
    pub fn before(time: Hlc, group: GroupId, evaluated: Hlc, view: &dyn View) -> Self {
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        for run in Run::first(view, JOBS_IN_ROUND_MAX).take_while(|run| run.due < time) {
            let stored = view.get(&run.id.job_key());
            bytes += stored.as_ref().map_or(0, |stored| stored.value.as_bytes().len());
            let job = stored.and_then(|stored| decode_value::<Job>(&stored.value).ok());
            jobs.push((run, job.filter(|job| job.due == run.due)));
            if bytes >= JOBS_IN_ROUND_BYTES_MAX {
                break;
            }
        }
        // Later transactions add places only behind this.
        let complete = time.min(evaluated.plus(expiry::COLLECTED_AFTER));
        let mut places = view.scan(&expiry::queue(), COLLECTED_AT_ONCE, Direction::Forward);
        places.retain(|(place, _)| expiry::due_at(place).is_some_and(|due| due < complete));
        let keys = places.iter().map(|(_, key)| Key::new(key.value.as_bytes())).collect();
        let postponed = jobs
            .iter()
            .filter(|(_, job)| job.as_ref().is_some_and(|job| job.postponed > 0));
        let error_of = |id: JobId| {
            Some((
                id,
                decode_value::<Failure>(&view.get(&id.failure_key())?.value).ok()?.error,
            ))
        };
        Self {
            errors: postponed.filter_map(|(run, _)| error_of(run.id)).collect(),
            runs: jobs,
            expired: places
                .pop()
                .map(|(last, _)| (group, (keys, last)))
                .into_iter()
                .collect(),
        }
    }
}
