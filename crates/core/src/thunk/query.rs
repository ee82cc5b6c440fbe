//! Query functions: read-only code over one snapshot, and what its result rests on.

use std::cell::RefCell;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::access::Access;
use super::build::Build;
use super::coarse::coarsen;
use super::cost::Metered;
use super::invocation::Invocation;
use super::live::Live;
use super::manifest::Program;
use super::schema::probe::Probed;
use super::unwind::catch;
use super::view::{Portion, View};
use super::{Evaluation, Thunk};
use crate::codec;
use crate::codec::EncodeError;
use crate::encoding::{Decode, Encode};
use crate::id::TransactionId;
use crate::key::{Direction, Key, KeyRange, Value};
use crate::limits::{QUERY_COST_MAX, RECORD_BYTES_MAX};
use crate::record::{Rules, Seed, Submitted};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Footprint, ThunkId, Transaction, Versioned};

/// The part of the catalog that says which indexes are ready.
const INDEXES: &[u8] = b"~plimsoll.indexes\0";

/// A read-only function over one snapshot. A value of the type holds the arguments. `#[query]`
/// implements it.
///
/// It runs on one replica and is never logged, so it need not be deterministic.
pub trait QueryFn: Serialize + DeserializeOwned + 'static {
    /// The name under which it is registered, by the rules of [`Thunk::NAME`].
    const NAME: &'static str;

    /// The bytes that it may touch, which the attribute's `cost_mib` sets.
    #[doc(hidden)]
    const __COST_MAX: u64 = QUERY_COST_MAX;

    /// What it returns to the caller.
    type Output: Serialize + DeserializeOwned;

    /// Computes the output. It may read any key, and a write aborts it.
    ///
    /// # Errors
    ///
    /// The function refuses, or one of its reads fails.
    fn run(&self, evaluation: &mut Evaluation<'_>) -> Result<Self::Output, Abort>;

    /// The function's own error type, which the attribute notes for generated clients.
    #[doc(hidden)]
    fn __refusal_type() -> Option<Probed> {
        None
    }
}

/// Lets a query share the conversions of a thunk's arguments and output.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct AsThunk<Q>(Q);

impl<Q: QueryFn> Thunk for AsThunk<Q> {
    const NAME: &'static str = Q::NAME;
    const VERSION: u32 = 0;
    type Output = Q::Output;

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Q::Output, Abort> {
        self.0.run(evaluation)
    }

    fn __refusal_type() -> Option<Probed> {
        Q::__refusal_type()
    }
}

/// How meters, aborts and calls name a query, which has no versions. The id alone does not tell a
/// query from a thunk: a call says which of them it means.
pub fn query_id(name: &str) -> ThunkId {
    ThunkId {
        name: name.into(),
        version: 0,
    }
}

/// Whether a query with this cost limit is a report, which may read too much to be live.
pub const fn is_report(cost_max: u64) -> bool {
    cost_max > QUERY_COST_MAX
}

/// The text of a query's [`Abort::TooCostly`]. That of the abort itself speaks of a transaction.
pub fn too_costly(limit: u64) -> String {
    format!(
        "the query reads more than its limit of {} MiB; go through the rows with `iter` and raise the limit with \
         `#[query(cost_mib = ..)]`, or let the table keep a total with `#[row(total(..))]`",
        limit >> 20
    )
}

/// What the result of a query rests on.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Basis {
    /// The snapshot.
    pub at: Hlc,
    /// The keys that were read, absent ones too, and the parts of ranges that were passed. For a
    /// [report](is_report) it may cover more.
    pub read: Footprint,
    /// From when on the result may differ without a write: `at` if the query has asked for the
    /// time.
    pub until: Hlc,
    /// The build that has run it.
    pub build: Option<Build>,
}

/// One run of a query.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Queried<O = Value> {
    /// Its output, or why there is none.
    pub result: Result<O, Abort>,
    /// What that rests on.
    pub basis: Basis,
}

impl<O> Queried<O> {
    /// Runs `function` over the snapshot `at`, for at most `cost_max`. Also returns its cost.
    pub fn run(
        (thunk, program, seed): (&ThunkId, Program<'_>, Option<&Seed>),
        (at, stored): (Hlc, &dyn View),
        cost_max: u64,
        function: impl FnOnce(&mut Evaluation<'_>) -> Result<O, Abort>,
    ) -> (Self, u64) {
        let (rules, id, now) = (Rules::LATEST, TransactionId::from_u128(0), Timestamp::last_at(at));
        let invocation = Invocation {
            id,
            thunk,
            arguments: &Value::default(),
            now,
            rules,
            cost: 0,
            run: None,
            next_batch: None,
            is_marked: true,
            is_tentative: false,
            seed,
            repetitions: 0,
            header: None,
        };
        let basis = RefCell::new(Basis {
            at,
            read: Footprint::new(),
            until: Hlc::MAX,
            build: program.build,
        });
        let view = Recorded {
            live: Live { stored, now: at, rules },
            basis,
            is_report: is_report(cost_max),
        };
        let mut metered = Metered::new(&view, 0);
        metered.limit = cost_max;
        let mut evaluation = Evaluation::of(&invocation, Access::Reading, metered);
        evaluation.manifest = program.manifest;
        evaluation.await_migrations();
        let result = catch(|| function(&mut evaluation)).unwrap_or_else(|message| {
            Err(Abort::Panicked {
                thunk: thunk.clone(),
                message,
            })
        });
        let (until, cost) = (evaluation.until.get(), evaluation.cost());
        let (result, mut basis) = (
            evaluation.finish().and(result).map_err(Abort::within_bounds),
            view.basis.into_inner(),
        );
        basis.until = basis.until.min(until);
        (Self { result, basis }, cost)
    }
}

/// When the first of these values expires.
pub fn first_expiry<'a>(found: impl IntoIterator<Item = &'a Versioned>) -> Hlc {
    found
        .into_iter()
        .filter_map(|found| codec::expiry_of(&found.value))
        .fold(Hlc::MAX, Hlc::min)
}

/// A snapshot that notes what is read of it.
struct Recorded<'a> {
    live: Live<'a>,
    basis: RefCell<Basis>,
    is_report: bool,
}

impl Recorded<'_> {
    /// Keeps the memory of a report from growing with what it reads.
    #[inline]
    fn bound(&self, read: &mut Footprint) {
        if self.is_report {
            coarsen(read);
        }
    }
}

impl View for Recorded<'_> {
    fn announce(&self, keys: &[Key]) {
        self.live.announce(keys);
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        let (found, mut basis) = (self.live.get(key), self.basis.borrow_mut());
        basis.read.reads.push(key.clone());
        self.bound(&mut basis.read);
        basis.until = basis.until.min(first_expiry(&found));
        found
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let (found, mut basis) = (self.live.scan(range, portion, direction), self.basis.borrow_mut());
        let last = found.last().filter(|_| portion.is_filled_by(&found));
        basis
            .read
            .ranges
            .push(last.map_or_else(|| range.clone(), |(last, _)| range.through(last, direction)));
        self.bound(&mut basis.read);
        basis.until = basis.until.min(first_expiry(found.iter().map(|(_, found)| found)));
        found
    }

    fn is_abandoned(&self) -> bool {
        self.live.is_abandoned()
    }

    fn catalog(&self, key: &Key) -> Option<Value> {
        if key.as_bytes().starts_with(INDEXES) {
            self.basis.borrow_mut().read.reads.push(key.clone());
        }
        self.live.catalog(key)
    }
}

/// The dry run that calls a query function.
pub fn query_call(thunk: ThunkId, arguments: Value) -> Transaction {
    let call = Submitted::bare(thunk, arguments);
    Transaction::new(TransactionId::from_u128(0), call, Footprint::new())
}

/// The encoded arguments of a query function, which any build reads.
///
/// # Errors
///
/// They have no encoding.
pub fn query_arguments<Q: QueryFn>(query: &Q) -> Result<Value, EncodeError> {
    codec::call::by_name(query).map_or_else(|| codec::encode_value_within(query, RECORD_BYTES_MAX), Ok)
}
