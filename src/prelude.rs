//! What nearly every program needs: `use plimsoll::prelude::*;`.
//!
//! ```
//! use plimsoll::prelude::*;
//!
//! /// Counts a visit, and gives how many there were.
//! #[thunk(writes("visits"))]
//! fn visit(tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
//!     let visits = tx.get_as::<u64>(&"visits".into())?.unwrap_or(0) + 1;
//!     tx.put_as(&"visits".into(), &visits)?;
//!     Ok(visits)
//! }
//!
//! # #[tokio::main(flavor = "multi_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let database = Plimsoll::builder().in_memory().thunk::<Visit>().open().await?;
//! assert_eq!(database.submit(&visit()).await?.output, 1);
//! # database.shutdown().await;
//! # Ok(())
//! # }
//! ```

pub use crate::runtime::{Committed, Plimsoll, SubmitError};
pub use plimsoll_core::id::TransactionId;
pub use plimsoll_core::key::{Key, KeyRange, Value};
pub use plimsoll_core::table::{Row, Table, TableKey};
pub use plimsoll_core::thunk::{
    Direction, Evaluation, IndexedRandom as _, Rng as _, RngExt as _, SliceRandom as _, Thunk,
};
pub use plimsoll_core::time::Timestamp;
pub use plimsoll_core::transaction::{Abort, Footprint};
pub use plimsoll_protocol::{Query, ReadMode, Scan};

/// Makes a transaction of a function.
///
/// The function takes an [`Evaluation`] and the arguments, and returns a `Result` with an
/// [`Abort`]. The attribute makes a type with the function's name in `UpperCamelCase`. The type has
/// the arguments as fields and is a [`Thunk`]: register it. The function itself now returns a value
/// of that type, which you submit.
///
/// ```
/// use plimsoll::prelude::*;
///
/// const STOCK: Table<String, u32> = Table::new("stock");
///
/// /// Takes some of each of these articles, or nothing.
/// #[thunk(name = "shop.take", version = 1, writes(..articles.iter().map(|(name, _)| STOCK.key(name))))]
/// fn take(tx: &mut Evaluation<'_>, articles: &[(String, u32)]) -> Result<(), Abort> {
///     for (name, count) in articles {
///         let left = STOCK.get(tx, name)?.unwrap_or(0).checked_sub(*count);
///         let left = left.ok_or_else(|| Abort::Refused(format!("too few of {name}")))?;
///         STOCK.put(tx, name, &left)?;
///     }
///     Ok(())
/// }
///
/// let order = take([("anchor".to_owned(), 2)]);
/// assert_eq!(order.footprint().writes, [STOCK.key("anchor")]);
/// ```
///
/// Everything in the brackets is optional:
///
/// | what | default |
/// |---|---|
/// | `name = "shop.take"`: the name under which nodes know the transaction. Give one: otherwise a new name for the function is a new name for the transaction | the name of the function |
/// | `version = 1`: of its code, see [`Thunk::VERSION`] | 1 |
/// | `internal`: only other thunks, jobs and actions can call it. Nodes refuse it from every client, and generated clients leave it out | clients can call it |
/// | `partitions(TENANT, ..)`: with groups, the [tenants](Thunk::named_partitions) whose rows it touches. The transaction stays open, also with declared keys | found by a dry run |
/// | `reads(KEY, ..)`, `writes(KEY, ..)`, `scans(RANGE, ..)`: all that it may touch, computed from the arguments | any key |
///
/// Without any of the last three, it is an [open transaction](Thunk::FINDS_KEYS), whose keys may
/// depend on what it reads. Declared keys let other transactions and reads pass it while it is
/// slow. If you declare some keys, declare all: the transaction cannot touch any other key, and the
/// error names the missing one.
///
/// A key is anything that becomes a [`Key`]. `..KEYS` stands for all keys of an iterator. The
/// function can use a key that has a name, as `account` in `writes(account = ACCOUNTS.key(owner))`.
///
/// An argument that the function takes by reference is stored as the owned type (`&str` as a
/// `String`, `&[T]` as a `Vec<T>`), also inside an `Option`. An argument taken by value is cloned
/// for each evaluation. The program needs `serde` as a dependency only if its own types are among
/// the arguments or the rows.
#[cfg(feature = "macros")]
pub use plimsoll_macros::thunk;

/// Makes a query of a function: it reads one snapshot on one replica, and nothing is logged.
///
/// The function is written like a [thunk](macro@thunk). The attribute makes a type that is a
/// [`QueryFn`](crate::thunk::QueryFn): register it. Its options are `name = ".."`, and
/// `cost_mib = 8192` for a report that reads more than 64 MiB, which then cannot be live.
///
/// ```
/// use plimsoll::prelude::*;
///
/// const STOCK: Table<String, u32> = Table::new("stock");
///
/// #[query]
/// fn is_available(db: &mut Evaluation<'_>, article: &str) -> Result<bool, Abort> {
///     Ok(STOCK.get(db, article)? > Some(0))
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let shop = Plimsoll::builder().in_memory().table(STOCK).query::<IsAvailable>().open().await?;
/// assert!(!shop.query(&is_available("anchor")).await?);
///
/// let mut live = shop.live(&is_available("anchor")).await?;
/// assert!(!live.next().await?.output);
/// shop.submit(&STOCK.putting("anchor", &2)?).await?;
/// assert!(live.next().await?.output);
/// # shop.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[cfg(feature = "macros")]
pub use plimsoll_macros::query;
