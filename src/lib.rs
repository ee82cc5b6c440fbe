//! Plimsoll is a replicated, strictly serializable transaction database that you embed in a Rust
//! program or run as a cluster.
//!
//! A transaction is a Rust function, called a [thunk](thunk::Thunk). The node that receives it
//! gives it a timestamp and logs it on a majority. Once a gossiped watermark shows that no earlier
//! transaction can still arrive, every replica evaluates it, in timestamp order. So transactions
//! take no locks and do not retry on conflict, even when they all update one row.
//!
//! # Getting started
//!
//! ```toml
//! [dependencies]
//! plimsoll = { path = "../plimsoll" } # the path to your checkout
//! serde = { version = "1", features = ["derive"] }
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! A struct defines a table, and functions define a transaction and a query. Register all three
//! when you open the database:
//!
//! ```
//! use plimsoll::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! /// A row of the table `accounts`.
//! #[derive(Serialize, Deserialize, Row)]
//! #[row(table = "accounts", key = owner)]
//! struct Account {
//!     owner: String,
//!     cents: i64,
//! }
//!
//! /// Reads an account. A new one starts with 100 cents.
//! fn account(tx: &mut Evaluation<'_>, owner: &str) -> Result<Account, Abort> {
//!     Ok(Account::load(tx, owner)?.unwrap_or(Account { owner: owner.to_owned(), cents: 100 }))
//! }
//!
//! /// Moves money, and returns what the payer has left. An error undoes all writes.
//! #[thunk(name = "bank.transfer", version = 1)]
//! fn transfer(tx: &mut Evaluation<'_>, from: &str, to: &str, amount: i64) -> Result<i64, Abort> {
//!     if amount <= 0 {
//!         return Err(Abort::Refused("the amount must be positive".into()));
//!     }
//!     let mut payer = account(tx, from)?;
//!     if payer.cents < amount {
//!         return Err(Abort::Refused(format!("{from} has only {}", payer.cents)));
//!     }
//!     payer.cents -= amount;
//!     payer.save(tx)?;
//!     let mut payee = account(tx, to)?;
//!     payee.cents += amount;
//!     payee.save(tx)?;
//!     Ok(payer.cents)
//! }
//!
//! /// A query reads one snapshot, and is not logged.
//! #[query(name = "bank.balance")]
//! fn balance(db: &mut Evaluation<'_>, owner: &str) -> Result<i64, Abort> {
//!     Ok(account(db, owner)?.cents)
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // Three replicas in this process, in memory; `.folder("bank")` keeps them on disk.
//!     let bank = Plimsoll::builder().in_memory()
//!         .replicas(3)
//!         .table(Account::TABLE)
//!         .thunk::<Transfer>()
//!         .query::<Balance>()
//!         .open()
//!         .await?;
//!
//!     assert_eq!(bank.submit(&transfer("ann", "bob", 30)).await?.output, 70);
//!     assert_eq!(bank.query(&balance("bob")).await?, 130);
//!
//!     let error = bank.submit(&transfer("ann", "bob", -30)).await.expect_err("it would rob Bob");
//!     assert_eq!(error.to_string(), "aborted: the amount must be positive");
//!
//!     // A live query gives its result, and then a new one whenever that changes.
//!     let mut live = bank.live(&balance("bob")).await?;
//!     assert_eq!(live.next().await?.output, 130);
//!     bank.submit(&transfer("ann", "bob", 5)).await?;
//!     assert_eq!(live.next().await?.output, 135);
//!
//!     bank.shutdown().await;
//!     Ok(())
//! }
//! ```
//!
//! # Where to go next
//!
//! `docs/tutorial.md` takes a ticket shop from its first transaction to a cluster, and the
//! [`guide`] has a page for each topic.
//!
//! - **Transactions**: [`#[thunk]`](prelude::thunk), what a thunk can do through its
//!   [`Evaluation`](thunk::Evaluation), how it rolls back with an [`Abort`](transaction::Abort),
//!   and [`guide::transactions`].
//! - **Tables** with secondary and unique indexes, expiring rows and migrations: `#[derive(Row)]`,
//!   [`table::Table`], and [`guide::tables`].
//! - **Opening a database**: a [`Plimsoll`] is a handle on a database, which is
//!   [embedded](Plimsoll::builder) in this process, has [one node](Plimsoll::node) in this process,
//!   or is [remote](Plimsoll::remote).
//! - **Submitting**: [`submit`](Plimsoll::submit), or [`submit_as`](Plimsoll::submit_as) under
//!   [an id](Plimsoll::new_id) that makes a retry take effect once. After a timeout,
//!   [`status`](Plimsoll::status) and [`resolve`](Plimsoll::resolve) find the outcome. A
//!   [`staged`](Plimsoll::staged) transaction reads and decides in the client, and a
//!   [`dry_run`](Plimsoll::dry_run) has no effect.
//! - **Reading**: [`row`](Plimsoll::row) and [`rows`](Plimsoll::rows) in a
//!   [`ReadMode`](query::ReadMode), [`query`](Plimsoll::query) functions that run beside the
//!   data, and their [`live`](Plimsoll::live) form. A [`snapshot`](Plimsoll::snapshot) serves
//!   several reads, and a [`watch`](Plimsoll::watch) delivers every change. See [`guide::reads`].
//! - **Raw keys and values**: [`get`](Plimsoll::get), [`scan`](Plimsoll::scan),
//!   [`read`](Plimsoll::read), and built-in thunks such as [`thunk::Put`], [`thunk::Write`] and
//!   [`thunk::Operations`].
//! - **Jobs**, which are transactions that run later or repeatedly: [`schedule`], and
//!   [`guide::scheduling`].
//! - **Actions**, which call other services after a commit: [`action`], and [`guide::actions`].
//! - **Feeds**, which keep a copy of a table in another system: [`guide::feeds`].
//! - **Errors** say whether anything took effect: [`runtime::SubmitError`],
//!   [`runtime::ReadError`], and [`guide::errors`]. [`limits`] lists every bound.
//! - **Sharding**: [`guide::groups`].
//! - **Testing** under simulated faults: the crate `plimsoll-sim`, and `docs/guide/testing.md`.
//! - **Debugging** a call of the running database: [`explain`](Plimsoll::explain), and [`capture`].
//! - **Deploying** new code by a rolling restart: [`deploy_plan`](Plimsoll::deploy_plan), and
//!   `docs/operate/upgrading.md`.
//!
//! `docs/internals/architecture.md` describes the parts of which the library is made, and
//! `docs/internals/protocol.md` argues why the protocol is safe.

mod blocking;
pub mod guide;
#[doc(hidden)]
pub mod internal;
pub mod net;
pub mod prelude;
pub mod runtime;

pub use plimsoll_core::codec::{decode_value, encode_raw as encode_value};
pub use plimsoll_core::limits;
pub use plimsoll_engine::client::staged::{Stage, Staging};
pub use plimsoll_engine::executor::Known;
pub use plimsoll_protocol::config::Profile;
pub use plimsoll_protocol::{Change, Refusal};
pub use runtime::Plimsoll;

/// Effects outside the database, such as a payment or a mail, that follow a commit.
///
/// An [`Action`](action::Action) is an async function that a thunk enqueues. A worker runs it at
/// least once under a stable key, and its result is committed once. [`guide::actions`] has an
/// example.
pub mod action {
    pub use plimsoll_core::action::action;
    pub use plimsoll_core::action::{ACTIONS, Action, ActionError, ActionId, Failed, Pending, Run};
}

/// Captures, which repeat a transaction of a database without it: under a debugger, in a test, or
/// with a fix.
///
/// [`Plimsoll::explain`] returns the [`Capture`](capture::Capture) of a recent transaction or of a
/// panic, and [`Plimsoll::deploy_replay`] tries this program on the latest calls.
/// `docs/guide/debugging.md` has examples.
pub mod capture {
    pub use crate::runtime::handle::captures::ExplainError;
    pub use plimsoll_core::capture::{Capture, CaptureError, CapturedPanic, Replay, ReplayedCalls, Verdict};
}

/// Sharding: which group of nodes owns a key.
///
/// A program needs [`Rule`](groups::Rule) at most, to place a table or a range. [`guide::groups`]
/// says when groups are worth their cost.
pub mod groups {
    pub use plimsoll_core::groups::{GroupMap, GroupsError, Rule};
}

/// The ids of nodes, groups, clusters and transactions.
pub mod id {
    pub use plimsoll_core::id::{
        ClusterId, Epoch, GenesisId, GroupId, NoTransactionId, NodeId, StorageId, TransactionId,
    };
}

/// Keys, values and ranges of keys.
///
/// A key is a byte string, ordered as bytes, and a value is a byte string. Typed tables encode over
/// these. Clones of a key or a value share its bytes, unless they are few.
pub mod key {
    pub use plimsoll_core::key::EnumRange;
    #[doc(hidden)]
    pub use plimsoll_core::key::KeyEnum;
    pub use plimsoll_core::key::{Direction, Key, KeyRange, SYSTEM_PREFIX, Value};
}

/// What is read, and at which snapshot.
pub mod query {
    pub use plimsoll_core::query::{NoReadMode, Query, ReadMode, Scan};
}

/// The roles that certificates give, and the names of clients.
pub mod role {
    pub use plimsoll_core::role::{Client, ClientName, InvalidName, Role, Scope};
}

/// Transactions that run at a later time.
///
/// A thunk adds a job with [`schedule`](crate::thunk::Evaluation::schedule) or
/// [`schedule_every`](crate::thunk::Evaluation::schedule_every), and removes one with
/// [`cancel`](crate::thunk::Evaluation::cancel). The tables here show the jobs that wait and those
/// that have failed. Read and watch them like any other, but change jobs only through those
/// methods. [`guide::scheduling`] has examples.
pub mod schedule {
    pub use plimsoll_core::schedule::{FAILURES, Failure, JOBS, Job, JobId};
}

/// Typed tables over raw keys.
///
/// A [`Table`](table::Table) is a constant with a name, a type of keys and a type of values. It
/// converts typed keys into [keys](key::Key) with the same order, so that a range of a table is a
/// range of keys, and it stores typed values with the names of their fields. It holds no data, and
/// the database knows it only if it is registered: see [`catalog`](table::catalog).
/// [`guide::tables`] teaches them.
///
/// The key of a row is the table's name, the byte `00`, and the
/// [encoding of its key](trait@table::TableKey#encodings). A program can use raw keys beside
/// tables, as long as they do not begin with a table's name and `00`.
pub mod table {
    pub use plimsoll_core::table::history::{ChangeKind, RowChange};
    pub use plimsoll_core::table::{BrokenReference, Summand, Total, Totals};
    pub use plimsoll_core::table::{
        ComponentOf, Cursor, Definition, Feed, FeedMark, Index, IndexEntries, IndexedTable, Indexes, Indexing,
        InvalidCursor, InvalidFeedMark, Iter, KeyError, Migration, Number, Page, PrefixBounds, PrefixOf, Row, RowError,
        StartOf, Table, TableKey, Taken,
    };
    #[doc(hidden)]
    pub use plimsoll_core::table::{Derived, KeyEnums};

    /// What the database knows of its registered tables. It is stored and replicated as rows of
    /// [`TABLES`](catalog::TABLES), which programs may read and watch.
    pub mod catalog {
        pub use plimsoll_core::table::catalog::{IndexState, MigrationState, TABLES, TableState, job_of};
    }
}

/// Text from callers that is shown on a terminal.
pub mod text {
    pub use crate::internal::text::escaped;
}

/// Thunks: transactions as deterministic functions.
///
/// A program marks a function with `#[thunk]`, which implements [`Thunk`](thunk::Thunk) for its
/// arguments. It registers that type in a [`Registry`](thunk::Registry), and submits values of it.
/// Every replica evaluates a thunk at the transaction's timestamp, through an
/// [`Evaluation`](thunk::Evaluation). A thunk may touch any key, unless it declares a footprint.
/// [`guide::transactions`] teaches them.
///
/// Evaluation must be deterministic. It may depend on the arguments, on what the thunk reads, and
/// on what the evaluation offers ([`now`](thunk::Evaluation::now),
/// [`rng`](thunk::Evaluation::rng)). It may depend on nothing else: no clock, no other randomness,
/// no order of a hash map. It must not depend on the wording of an [`Abort`](transaction::Abort)
/// either, because nodes of different builds may word a panic or a decoding error differently.
///
/// Replicas repeat the first calls of each thunk, and abort one whose results differ. They also
/// compare digests of what they evaluated, and a replica whose digest differs stops serving.
pub mod thunk {
    #[cfg(feature = "arrow")]
    pub use plimsoll_core::thunk::arrow;
    pub use plimsoll_core::thunk::{
        Append, CompareAndSet, Delete, DeleteRange, Direction, Entry, Evaluation, Expected, FootprintError,
        FormatError, Gave, Get, Increment, IndexedRandom, Intent, Merge, Operation, Operations, Operator,
        OperatorError, Partitions, Put, PutIfAbsent, QueryFn, RESERVED_PREFIX, Refuse, Registry, RegistryError,
        Resolution, Rng, RngExt, SliceRandom, Thunk, ThunkList, UnknownThunk, Write, Written,
    };
}

/// The timestamps of transactions, and the bounds of snapshots.
pub mod time {
    pub use plimsoll_core::time::{Hlc, NoBound, NoTimestamp, Timestamp, WallTime};
}

/// The footprint of a transaction, and its outcome.
pub mod transaction {
    pub use plimsoll_core::transaction::{Abort, Footprint, Outcome, ThunkId, Versioned};
}

/// The names that the code written by `#[thunk]` uses.
#[cfg(feature = "macros")]
#[doc(hidden)]
pub mod macros {
    pub use plimsoll_core::codec::call::{EachOf, reads_as};
    pub use plimsoll_core::codec::fields::{FieldSlot, element, read_fields};
    pub use plimsoll_core::thunk::schema::probe::Probed;
    pub use serde::{self, Deserialize, Serialize};

    use crate::transaction::Abort;

    /// The error of a thunk. Its own method comes before that of the trait, wherever it applies.
    #[derive(Debug)]
    pub struct Failed<E>(pub E);

    impl<E: Into<Abort>> Failed<E> {
        pub fn into_abort(self) -> Abort {
            self.0.into()
        }
    }

    pub trait Declines {
        fn into_abort(self) -> Abort;
    }

    impl<E: Serialize + serde::de::DeserializeOwned + std::error::Error> Declines for Failed<E> {
        fn into_abort(self) -> Abort {
            let wrapped = self.0.source().and_then(|source| source.downcast_ref());
            wrapped.cloned().unwrap_or_else(|| Abort::because(&self.0))
        }
    }

    /// The result type of a thunk. It chooses between its method and the trait's as `Failed` does.
    #[derive(Debug)]
    pub struct Returns<R>(pub std::marker::PhantomData<R>);

    impl<T, E: Into<Abort>> Returns<Result<T, E>> {
        pub fn refusal_type(self) -> Option<Probed> {
            None
        }
    }

    pub trait Refuses {
        fn refusal_type(self) -> Option<Probed>;
    }

    impl<T, E: serde::de::DeserializeOwned> Refuses for Returns<Result<T, E>> {
        fn refusal_type(self) -> Option<Probed> {
            Some(plimsoll_core::thunk::schema::probe::probed::<E>())
        }
    }
}

/// Compiles and runs the example of the README together with those of the code.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Runs those examples of the core's documentation that need the prelude or a database.
#[cfg(doctest)]
#[doc = include_str!("../crates/core/src/table/examples/index.md")]
#[doc = include_str!("../crates/core/src/table/examples/key.md")]
#[doc = include_str!("../crates/core/src/table/examples/row.md")]
struct CoreExamples;
