//! Plimsoll: a replicated, strictly serializable transaction database that a Rust program links as
//! a library.
//!
//! A transaction is a Rust function, called a [thunk](thunk::Thunk). The node that receives it
//! stamps it with a hybrid-clock timestamp and writes it to a majority. A gossiped watermark tells
//! when no transaction can come before it any more. Then every replica evaluates it, in timestamp
//! order. So transactions on the same rows do not lock, abort or retry because of each other.
//!
//! # Getting started
//!
//! ```toml
//! [dependencies]
//! plimsoll = { path = "../plimsoll" } # where you have it
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! Write a transaction, open a database with it, submit, read:
//!
//! ```
//! use plimsoll::prelude::*;
//!
//! const ACCOUNTS: Table<String, i64> = Table::new("accounts");
//!
//! /// Moves money, unless there is too little.
//! #[thunk(name = "bank.transfer", version = 1)]
//! fn transfer(tx: &mut Evaluation<'_>, from: &str, to: &str, amount: i64) -> Result<i64, Abort> {
//!     if amount <= 0 {
//!         return Err(Abort::Refused("the amount must be positive".into()));
//!     }
//!     let left = ACCOUNTS.get(tx, from)?.unwrap_or(100) - amount;
//!     if left < 0 {
//!         return Err(Abort::Refused(format!("{from} lacks {}", -left)));
//!     }
//!     ACCOUNTS.put(tx, from, &left)?;
//!     let more = ACCOUNTS.get(tx, to)?.unwrap_or(100) + amount;
//!     ACCOUNTS.put(tx, to, &more)?;
//!     Ok(left)
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // Three replicas in this process, in memory; `.folder("bank")` keeps them on disk.
//!     let bank = Plimsoll::builder().replicas(3).thunk::<Transfer>().table(ACCOUNTS).open().await?;
//!
//!     assert_eq!(bank.submit(&transfer("ann", "bob", 30)).await?.output, 70);
//!     assert_eq!(bank.row(ReadMode::Strict, ACCOUNTS, "bob").await?, Some(130));
//!
//!     let error = bank.submit(&transfer("ann", "bob", 71)).await.expect_err("too little");
//!     assert_eq!(error.to_string(), "aborted: ann lacks 1");
//!
//!     bank.shutdown().await;
//!     Ok(())
//! }
//! ```
//!
//! # Where to go next
//!
//! - `docs/tutorial.md` takes a ticket shop from its first transaction to a cluster.
//! - [`guide::transactions`] teaches transactions from the start, with each mistake and its error
//!   message: [`#[thunk]`](prelude::thunk), [`Thunk`](thunk::Thunk),
//!   [`Footprint`](transaction::Footprint), [`Evaluation`](thunk::Evaluation),
//!   [`Abort`](transaction::Abort).
//! - **Databases**: a [`Plimsoll`] is a handle on a database. The database runs [in this
//!   process](Plimsoll::builder), has [a node of its cluster](Plimsoll::node) in this process, or
//!   runs [elsewhere](Plimsoll::remote). The errors of its calls are [`runtime::SubmitError`] and
//!   [`runtime::ReadError`].
//! - **Submitting**: [`submit`](Plimsoll::submit); [`submit_as`](Plimsoll::submit_as) under an id
//!   that the caller chooses ([`new_id`](Plimsoll::new_id)); [`status`](Plimsoll::status) and
//!   [`resolve`](Plimsoll::resolve), which end doubt; [`staged`](Plimsoll::staged);
//!   [`dry_run`](Plimsoll::dry_run).
//! - **Reading**: [`get`](Plimsoll::get), [`scan`](Plimsoll::scan), [`row`](Plimsoll::row),
//!   [`rows`](Plimsoll::rows), [`read`](Plimsoll::read) with a [`ReadMode`](protocol::ReadMode);
//!   [`snapshot`](Plimsoll::snapshot) for many reads of one moment; [`watch`](Plimsoll::watch) for
//!   changes.
//! - **Built-in thunks**, for programs that write none: [`thunk::Put`], [`thunk::Write`] with its
//!   conflict [intents](thunk::Intent), [`thunk::Operations`], merge [operators](thunk::Operator).
//! - **Typed rows** with secondary and unique indexes: `#[derive(Row)]`, [`table::Table`], and
//!   [`guide::tables`].
//! - **Query functions** that run beside the data: [`query`](Plimsoll::query), their
//!   [`live`](Plimsoll::live) form, which follows every change, and [`guide::reads`].
//! - **Later and recurring transactions**: [`schedule`], and [`guide::scheduling`].
//! - **Limits** of everything, and what happens beyond each: [`limits`].
//! - **Testing** under simulated faults: `plimsoll-sim` and `docs/guide/testing.md`. **Upgrades**
//!   of code: `docs/operate/upgrading.md`, [`register`](Plimsoll::register).
//!
//! [`machinery`] has the parts of which the library is made, such as the protocol core, which does
//! no I/O. `docs/internals/architecture.md` describes how they fit together, and
//! `docs/internals/protocol.md` argues why the protocol is safe.

use plimsoll_core::encoding;

pub mod guide;
pub mod net;
pub mod prelude;
pub mod runtime;
#[doc(hidden)]
pub mod text;

#[doc(hidden)]
pub use plimsoll_core::{client, codec, driver, executor, handoff, lattice, protocol, quorum, replica, store};
#[doc(inline)]
pub use plimsoll_core::{groups, id, key, limits, query, role, schedule, table, thunk, time, transaction};

#[doc(inline)]
pub use plimsoll_core::{
    client::staged::{Stage, Staging},
    codec::{decode_value, encode_value},
    executor::Known,
    protocol::{Change, Refusal, config::Profile},
};
pub use runtime::Plimsoll;

/// The parts of which the library is made: for other drivers of the protocol, such as a simulator.
/// A program that uses a database needs few of them. They change more often than the rest.
///
/// All of them are also at the top of the crate: `plimsoll::protocol` is
/// `plimsoll::machinery::protocol`.
pub mod machinery {
    #[doc(inline)]
    pub use plimsoll_core::{client, codec, driver, executor, handoff, lattice, protocol, quorum, replica, store};
}

/// The names that the code written by `#[thunk]` uses.
#[cfg(feature = "macros")]
#[doc(hidden)]
pub mod macros {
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
}

/// Compiles and runs the example of the README together with those of the code.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Runs those examples of the core's documentation that need the prelude or a database.
#[cfg(doctest)]
#[doc = include_str!("../core/src/table/examples/index.md")]
#[doc = include_str!("../core/src/table/examples/key.md")]
#[doc = include_str!("../core/src/table/examples/row.md")]
struct CoreExamples;
