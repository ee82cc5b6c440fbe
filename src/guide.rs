//! The programming guide.
//!
//! - [`transactions`]: thunks, keys, ids, staged transactions and watches
//! - [`tables`]: typed rows, indexes, expiry, and changing a type
//! - [`reads`]: read modes, query functions, live queries and cursors
//! - [`scheduling`]: transactions that run later, or again and again
//! - [`actions`]: payments, mails and other effects that follow a commit
//! - [`feeds`]: keeping a copy of a table in another system
//! - [`errors`]: what each error means, and what to do about it
//! - [`groups`]: sharding, its guarantees and its costs
//! - [`postgresql`]: what takes the place of SQL, and moving a service
//!
//! # Other pages
//!
//! The rest of the manual is in the repository: `docs/guide` also covers testing and the simulator,
//! `docs/operate` covers upgrading, recovery and security, `docs/reference` has the limits and
//! performance, and `docs/internals` the protocol. `examples` is in its root.

/// Includes pages of the manual. The first definition of a link wins, so these override the
/// relative paths at the end of each page, which work only in the repository.
macro_rules! page {
    ($($name:ident $file:literal)*) => {$(
        #[doc = "[keys]: crate::guide::transactions#keys"]
        #[doc = "[ids]: crate::guide::transactions#ids-and-retries"]
        #[doc = "[failed-build]: crate::guide::tables#when-an-index-build-fails"]
        #[doc = "[tables]: crate::guide::tables"]
        #[doc = "[scheduling]: crate::guide::scheduling"]
        #[doc = "[actions]: crate::guide::actions"]
        #[doc = "[feeds]: crate::guide::feeds"]
        #[doc = "[errors]: crate::guide::errors"]
        #[doc = "[groups]: crate::guide::groups"]
        #[doc = "[reads]: crate::guide::reads"]
        #[doc = "[postgresql]: crate::guide::postgresql"]
        #[doc = "[transactions]: crate::guide::transactions"]
        #[doc = "[testing]: crate::guide#other-pages"]
        #[doc = "[simulator]: crate::guide#other-pages"]
        #[doc = "[upgrading]: crate::guide#other-pages"]
        #[doc = "[backup]: crate::guide#other-pages"]
        #[doc = "[cluster]: crate::guide#other-pages"]
        #[doc = "[guarantees]: crate::guide#other-pages"]
        #[doc = "[internals]: crate::guide#other-pages"]
        #[doc = "[members]: crate::guide#other-pages"]
        #[doc = "[http]: crate::guide#other-pages"]
        #[doc = "[monitoring]: crate::guide#other-pages"]
        #[doc = "[rebuilding]: crate::guide#other-pages"]
        #[doc = "[recovery]: crate::guide#other-pages"]
        #[doc = "[security]: crate::guide#other-pages"]
        #[doc = "[performance]: crate::guide#other-pages"]
        #[doc = "[protocol]: crate::guide#other-pages"]
        #[doc = "[examples/jobs.rs]: crate::guide#other-pages"]
        #[doc = ""]
        #[doc = include_str!($file)]
        pub mod $name {}
    )*};
}

page! {
    transactions "../docs/guide/transactions.md"
    tables "../docs/guide/tables.md"
    reads "../docs/guide/reads.md"
    scheduling "../docs/guide/scheduling.md"
    actions "../docs/guide/actions.md"
    feeds "../docs/guide/feeds.md"
    errors "../docs/guide/errors.md"
    groups "../docs/guide/groups.md"
    postgresql "../docs/guide/postgresql.md"
}

/// The mistakes that [`errors`] describes, each with the error that it must produce.
///
/// # A key of the wrong type
///
/// ```rust,compile_fail,E0308
/// use plimsoll::table::Table;
///
/// const POSTS: Table<(String, u64), String> = Table::new("posts");
/// let key = POSTS.key("ann"); // wrong: the key of this table has two parts
/// ```
///
/// # A type that is not a thunk
///
/// ```rust,compile_fail,E0277
/// # use plimsoll::Plimsoll;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Rename { user: u64, name: String } // wrong: there is no `impl Thunk for Rename`
///
/// # async fn submit(database: Plimsoll) -> Result<(), plimsoll::runtime::SubmitError> {
/// database.submit(&Rename { user: 7, name: "Ann".into() }).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Arguments without an encoding
///
/// ```rust,compile_fail,E0277
/// use plimsoll::thunk::{Evaluation, Thunk};
/// use plimsoll::transaction::{Abort, Footprint};
///
/// struct Rename { user: u64, name: String } // wrong: add #[derive(Serialize, Deserialize)]
///
/// impl Thunk for Rename {
///     const NAME: &'static str = "users.rename";
///     const VERSION: u32 = 1;
///     type Output = ();
///
///     fn footprint(&self) -> Footprint {
///         Footprint::new()
///     }
///
///     fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
///         Ok(())
///     }
/// }
/// ```
///
/// # A type that cannot be a key
///
/// ```rust,compile_fail,E0277
/// use plimsoll::table::Table;
///
/// const PRICES: Table<usize, String> = Table::new("prices"); // wrong: its size is the machine's
/// # PRICES.name();
/// ```
///
/// # Two thunks with one name and version
///
/// ```rust
/// # use plimsoll::Plimsoll;
/// # use plimsoll::thunk::{Evaluation, Thunk};
/// # use plimsoll::transaction::{Abort, Footprint};
/// # use serde::{Deserialize, Serialize};
/// #[derive(Serialize, Deserialize)]
/// struct Rename<const WIDE: bool>;
///
/// impl<const WIDE: bool> Thunk for Rename<WIDE> {
///     const NAME: &'static str = "users.rename"; // wrong: two types have one name and one version
///     const VERSION: u32 = 1;
/// #     type Output = ();
/// #     fn footprint(&self) -> Footprint { Footprint::new() }
/// #     fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> { Ok(()) }
///     // ...
/// }
///
/// # #[tokio::main]
/// # async fn main() {
/// let error = Plimsoll::builder().in_memory().thunk::<Rename<false>>().thunk::<Rename<true>>().open().await.expect_err("one is too many");
/// assert_eq!(
///     error.to_string(),
///     "thunk users.rename v1 is already registered; rename one of the two or, if the code changed, give it the next version"
/// );
/// # }
/// ```
///
/// # Arguments of another type, system keys, and oversized arguments
///
/// ```rust
/// # use plimsoll::Plimsoll;
/// use plimsoll::key::{Key, Value};
/// use plimsoll::limits::VALUE_BYTES_MAX;
/// use plimsoll::thunk::{Get, Increment, Put};
/// use plimsoll::transaction::ThunkId;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let database = Plimsoll::builder().in_memory().open().await?;
///
/// // Wrong: a thunk that is named by hand, with the arguments of another.
/// let wrong = database.submit_encoded(Plimsoll::new_id(), ThunkId::of::<Increment>(), Value::from("7")).await;
/// let text = wrong.expect_err("these are none").to_string();
/// assert!(text.starts_with("the arguments of thunk plimsoll.increment v1 cannot be decoded: "), "{text}");
/// assert!(text.ends_with("; submit a value of the thunk's own type"), "{text}");
///
/// // Wrong: keys that begin with two bytes FF are Plimsoll's own.
/// let error = database.submit(&Get { keys: vec![Key::new(vec![0xff, 0xff, 7])] }).await.expect_err("no user's");
/// assert_eq!(
///     error.to_string(),
///     r#"the footprint of thunk plimsoll.get v1 names the key "\xff\xff\x07", which belongs to Plimsoll, as all do that begin with \xff\xff: choose another"#
/// );
///
/// // Wrong: more than a transaction may carry.
/// let largest = Value::new(vec![0; VALUE_BYTES_MAX]);
/// let entries = vec![("film".into(), largest.clone()), ("song".into(), largest)];
/// let error = database.submit(&Put { entries }).await.expect_err("it is too large");
/// assert_eq!(
///     error.to_string(),
///     "cannot encode the thunk's arguments: the encoding has 2097175 bytes, more than the limit of 1064960: make it smaller or split it"
/// );
/// # database.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # An undeclared key
///
/// ```rust
/// # use plimsoll::Plimsoll;
/// # use plimsoll::key::{Key, KeyRange};
/// # use plimsoll::thunk::{Direction, Evaluation, Thunk};
/// # use plimsoll::transaction::{Abort, Footprint};
/// # use serde::{Deserialize, Serialize};
/// /// Closes an order: wrong in one of three ways.
/// #[derive(Serialize, Deserialize)]
/// enum Close { CountsThem, ReadsTheOrder, ScansTheOrders }
///
/// impl Thunk for Close {
///     const NAME: &'static str = "orders.close";
///     const VERSION: u32 = 1;
///     type Output = ();
///
///     fn footprint(&self) -> Footprint {
///         Footprint::new().read(Key::from("closed"))
///     }
///
///     fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
///         match self {
///             Self::CountsThem => evaluation.put_as(&Key::from("closed"), &1),
///             Self::ReadsTheOrder => evaluation.get(&Key::from("order/7")).map(drop),
///             Self::ScansTheOrders => {
///                 // To pass over the error does not help.
///                 let _ = evaluation.scan(&KeyRange::prefix(Key::from("order/")), 10, Direction::Forward);
///                 Ok(())
///             }
///         }
///     }
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let database = Plimsoll::builder().in_memory().thunk::<Close>().open().await?;
/// for (close, text) in [
///     (Close::CountsThem, r#"writes the key "closed", which its footprint does not declare: add it to the footprint by write(key)"#),
///     (Close::ReadsTheOrder, r#"reads the key "order/7", which its footprint does not declare: add it to the footprint by read(key)"#),
///     (
///         Close::ScansTheOrders,
///         r#"scans the key "order/", which its footprint does not declare: add it to the footprint by scan(range), one that covers all that is scanned"#,
///     ),
/// ] {
///     let error = database.submit(&close).await.expect_err("it is not declared");
///     assert_eq!(error.to_string(), format!("aborted: thunk orders.close v1 {text}"));
/// }
/// # database.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # A stored value of another type, an oversized value, and a panic
///
/// ```rust
/// # use plimsoll::Plimsoll;
/// # use plimsoll::key::{Key, Value};
/// # use plimsoll::thunk::{Evaluation, Thunk};
/// # use plimsoll::transaction::{Abort, Footprint};
/// # use serde::{Deserialize, Serialize};
/// #[derive(Serialize, Deserialize)]
/// enum Age { Write, ReadAsText, WriteTooMuch, Panic }
///
/// impl Thunk for Age {
///     const NAME: &'static str = "users.age";
///     const VERSION: u32 = 1;
///     type Output = ();
///
///     fn footprint(&self) -> Footprint {
///         Footprint::new().write(Key::from("age"))
///     }
///
///     fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
///         let age = Key::from("age");
///         match self {
///             Self::Write => evaluation.put_as(&age, &700_i64),
///             Self::ReadAsText => evaluation.get_as::<String>(&age).map(drop), // wrong: it was written as an i64
///             Self::WriteTooMuch => evaluation.put(&age, Value::new(vec![7; 2_000_000])),
///             Self::Panic => panic!("nobody is that old"),
///         }
///     }
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let database = Plimsoll::builder().in_memory().thunk::<Age>().open().await?;
/// database.submit(&Age::Write).await?;
///
/// let text = database.submit(&Age::ReadAsText).await.expect_err("it is no text").to_string();
/// assert!(text.starts_with(r#"aborted: the value at "age": "#), "{text}");
/// assert!(text.ends_with("; read it as the type that it was written as"), "{text}");
///
/// let error = database.submit(&Age::WriteTooMuch).await.expect_err("more than a mebibyte");
/// assert_eq!(
///     error.to_string(),
///     r#"aborted: the value for "age" has 2000000 bytes, more than the limit of 1048576: make it smaller, or split it"#
/// );
///
/// let error = database.submit(&Age::Panic).await.expect_err("it panics");
/// assert_eq!(
///     error.to_string(),
///     "aborted: thunk users.age v1 panicked: nobody is that old; return Abort::Refused for what it means to refuse"
/// );
/// # database.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # `HashMap` and the system clock
///
/// ```rust
/// # use plimsoll::Plimsoll;
/// # use plimsoll::key::Key;
/// # use plimsoll::thunk::{Evaluation, Thunk};
/// # use plimsoll::transaction::{Abort, Footprint};
/// # use serde::{Deserialize, Serialize};
/// use std::collections::HashMap;
/// use std::time::{SystemTime, UNIX_EPOCH};
///
/// #[derive(Serialize, Deserialize)]
/// enum Note { Names(Vec<String>), Time }
///
/// impl Thunk for Note {
///     const NAME: &'static str = "notes.note";
///     const VERSION: u32 = 1;
///     type Output = ();
///
///     fn footprint(&self) -> Footprint {
///         Footprint::new().write(Key::from("note"))
///     }
///
///     fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
///         let note = match self {
///             Self::Names(names) => {
///                 let counts: HashMap<&String, usize> = names.iter().map(|name| (name, name.len())).collect();
///                 counts.into_keys().cloned().collect::<Vec<_>>().join(" ") // wrong: in another order each time
///             }
///             Self::Time => {
///                 let now = SystemTime::now().duration_since(UNIX_EPOCH); // wrong: each replica has its own clock
///                 now.expect("it is later than 1970").as_nanos().to_string()
///             }
///         };
///         evaluation.put_as(&Key::from("note"), &note)
///     }
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // In debug builds this is so without being said.
/// let database = Plimsoll::builder().in_memory().thunk::<Note>().evaluate_twice().open().await?;
/// let names = (0..32).map(|number| format!("name-{number}")).collect();
/// for note in [Note::Names(names), Note::Time] {
///     let text = database.submit(&note).await.expect_err("it comes to two things").to_string();
///     assert!(
///         text.starts_with(
///             "aborted: thunk notes.note v1 is not deterministic: evaluated twice over the same snapshot with the same arguments, \
///              at \"note\" it wrote "
///         ),
///         "{text}"
///     );
///     assert!(
///         text.ends_with(
///             "; replicas would diverge. Use now() for the time, rng() and uuid() for \
///              randomness, BTreeMap and BTreeSet instead of HashMap and HashSet, and no state \
///              that outlives an evaluation, such as a static"
///         ),
///         "{text}"
///     );
/// }
/// # database.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// # An expired id, and a reused one
///
/// ```rust
/// # use plimsoll::Plimsoll;
/// use plimsoll::id::TransactionId;
/// use plimsoll::thunk::Increment;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let database = Plimsoll::builder().in_memory().open().await?;
/// let increment = Increment { key: "visits".into(), amount: 1 };
///
/// // Wrong: an id that was written down eleven minutes ago. Also wrong: one that is made up, and not of the present time.
/// let minutes_ago = Plimsoll::new_id().unix_millis() - 11 * 60 * 1_000;
/// let old = TransactionId::from_parts(minutes_ago, *b"ten random");
/// let text = database.submit_as(old, &increment).await.expect_err("it is too old").to_string();
/// assert!(text.starts_with("aborted: the transaction id has expired: it was created 66"), "{text}");
/// assert!(
///     text.ends_with(
///         " ms before its timestamp, and outcomes are kept for 600000 ms, so it may have taken \
///          effect before. If it was submitted before, check its effect with a read; then use a \
///          new id"
///     ),
///     "{text}"
/// );
///
/// // Wrong: one id for two transactions. The second never happens.
/// let id = Plimsoll::new_id();
/// database.submit_as(id, &increment).await?;
/// let second = plimsoll::thunk::Put { entries: vec![("name".into(), "Ann".into())] };
/// let text = database.submit_as(id, &second).await.expect_err("the id is used").to_string();
/// assert!(text.starts_with("aborted: the transaction id was already used at "), "{text}");
/// assert!(text.contains(" for another thunk or other arguments"), "{text}");
/// # database.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[cfg(doctest)]
struct Mistakes;
