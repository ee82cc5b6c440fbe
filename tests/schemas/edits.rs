//! Each ordinary edit of a type, in each place that a type can have in a shop: the stored values keep
//! their meaning, or the edit is refused and the earlier program still reads them. Only what has no
//! declared type may instead fail when it is read.

use std::marker::PhantomData;
use std::pin::Pin;
use std::time::Duration;

use chrono::NaiveDate;
use plimsoll::prelude::*;
use plimsoll::schedule::JOBS;
use plimsoll::table::Definition;
use plimsoll::thunk::Registry;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::site::{Deployment, Site};

const LOW: u32 = 3;
const HIGH: u32 = 900;
const DAY: NaiveDate = NaiveDate::from_ymd_opt(2026, 2, 28).unwrap();
const PRICE: Decimal = Decimal::from_parts(1_995, 0, 0, false, 2);

/// The type that is edited.
trait Part: TableKey + PartialEq + Serialize + DeserializeOwned + Send + Sync {
    /// Tells the builds of one executable apart.
    const RELEASE: u32;
    /// A derived row whose key is the part, and one that is indexed by it.
    type Keyed: Row<Key = Self> + From<Self> + PartialEq + Send + Sync + 'static;
    type Listed: Row<Key = u64> + From<Self> + PartialEq + Send + Sync + 'static;
    const BY_PART: Table<(Self, u64), ()>;

    /// The part in which each field has the value that was stored under that meaning.
    fn new() -> Self;
}

macro_rules! parts {
    ($($release:literal $edit:ident { $($(#[$serde:meta])? $field:ident: $of:ty = $value:expr),* } $sizes:tt = $size:ident)*) => {$(
        mod $edit {
            use super::*;

            #[derive(PartialEq, Serialize, Deserialize, TableKey)]
            pub(super) enum Size $sizes

            #[derive(PartialEq, Serialize, Deserialize, TableKey)]
            pub(super) struct Edited { $($(#[$serde])? $field: $of,)* size: Size }

            #[derive(PartialEq, Serialize, Deserialize, Row)]
            #[row(table = "items", key = part)]
            pub(super) struct Keyed { part: Edited }

            #[derive(PartialEq, Serialize, Deserialize, Row)]
            #[row(table = "items", key = id)]
            pub(super) struct Listed { id: u64, #[row(index)] part: Edited }

            impl From<Edited> for Keyed {
                fn from(part: Edited) -> Self {
                    Self { part }
                }
            }

            impl From<Edited> for Listed {
                fn from(part: Edited) -> Self {
                    Self { id: 1, part }
                }
            }

            impl Part for Edited {
                const RELEASE: u32 = $release;
                type Keyed = Keyed;
                type Listed = Listed;
                const BY_PART: Table<(Self, u64), ()> = Listed::BY_PART;

                fn new() -> Self {
                    Self { $($field: $value,)* size: Size::$size }
                }
            }
        }
    )*};
}

parts! {
    1 first { low: u32 = LOW, high: u32 = HIGH } { S, M, L } = M
    2 renamed { least: u32 = LOW, high: u32 = HIGH } { S, M, L } = M
    3 aliased { #[serde(alias = "low")] least: u32 = LOW, high: u32 = HIGH } { S, M, L } = M
    4 reordered { high: u32 = HIGH, low: u32 = LOW } { S, M, L } = M
    5 added { note: Option<u32> = None, low: u32 = LOW, high: u32 = HIGH } { S, M, L } = M
    6 removed { high: u32 = HIGH } { S, M, L } = M
    7 retyped { low: u32 = LOW, high: String = HIGH.to_string() } { S, M, L } = M
    8 variant_renamed { low: u32 = LOW, high: u32 = HIGH } { S, Medium, L } = Medium
    9 variant_aliased { low: u32 = LOW, high: u32 = HIGH } { S, #[serde(alias = "M")] Medium, L } = Medium
    10 variants_reordered { low: u32 = LOW, high: u32 = HIGH } { L, S, M } = M
    11 variant_added { low: u32 = LOW, high: u32 = HIGH } { Xs, S, M, L } = M
    // No value is right here, so each must be unreadable.
    12 variant_removed { low: u32 = LOW, high: u32 = HIGH } { S, L } = S
    13 unused_variant_removed { low: u32 = LOW, high: u32 = HIGH } { M, L } = M
}

type First = first::Edited;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Place {
    PlainKey,
    RowKey,
    Indexed,
    Row,
    NestedEnum,
    Job,
    Raw,
    Error,
}

/// Sampling sees nothing of what follows the date.
#[derive(PartialEq, Serialize, Deserialize)]
struct Offer<P> {
    day: NaiveDate,
    price: Decimal,
    part: P,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(tag = "state")]
enum Order<P> {
    Open { parts: Vec<Option<P>> },
}

#[derive(Serialize, Deserialize)]
struct SoldOut<P> {
    price: Decimal,
    part: P,
}

impl<P> std::fmt::Display for SoldOut<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("it is sold out")
    }
}

/// As a thunk, it stores the part in its place, or refuses with it.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Shop<P>(Place, #[serde(skip)] PhantomData<P>);

impl<P: Part> Shop<P> {
    const BY_KEY: Table<P, u8> = Table::new("items");
    const OFFERS: Table<u64, Offer<P>> = Table::new("items");
    const ORDERS: Table<u64, Order<P>> = Table::new("items");

    fn offer() -> Offer<P> {
        Offer {
            day: DAY,
            price: PRICE,
            part: P::new(),
        }
    }

    fn order() -> Order<P> {
        let parts = vec![Some(P::new())];
        Order::Open { parts }
    }

    fn program(place: Place) -> Registry {
        let table: Definition = match place {
            Place::PlainKey => Self::BY_KEY.into(),
            Place::RowKey => P::Keyed::TABLE.into(),
            Place::Indexed => P::Listed::TABLE.into(),
            Place::Row => Self::OFFERS.into(),
            Place::NestedEnum => Self::ORDERS.into(),
            Place::Job | Place::Raw | Place::Error => Table::<u64, u8>::new("items").into(),
        };
        let mut registry = Registry::with_builtins();
        registry.register::<Self>().unwrap().register::<Offer<P>>().unwrap();
        registry.table(table).unwrap();
        registry
    }

    /// Whether the stored value is right; `None` if reading it fails. `id` is that of the call that
    /// has stored it.
    async fn read(database: &Plimsoll, place: Place, id: TransactionId) -> Option<bool> {
        let part = P::new();
        let is_offer = |value: Value| Some(plimsoll::decode_value::<Offer<P>>(&value).ok()? == Self::offer());
        match place {
            Place::PlainKey => holds(database, Self::BY_KEY, Self::BY_KEY.key(part.borrowed()), 1).await,
            Place::RowKey => {
                let key = P::Keyed::TABLE.key(part.borrowed());
                holds(database, P::Keyed::TABLE, key, part.into()).await
            }
            Place::Indexed => {
                let entry = P::BY_PART.key((part.borrowed(), 1));
                let has_entry = database.get(entry).await.unwrap().is_some();
                let key = P::Listed::TABLE.key(1);
                Some(holds(database, P::Listed::TABLE, key, part.into()).await? && has_entry)
            }
            Place::Row => holds(database, Self::OFFERS, Self::OFFERS.key(1), Self::offer()).await,
            Place::NestedEnum => holds(database, Self::ORDERS, Self::ORDERS.key(1), Self::order()).await,
            Place::Job => is_offer(arguments_of_job(database).await),
            Place::Raw => is_offer(database.get("offer").await.unwrap().unwrap()),
            Place::Error => {
                let error = database.submit_as(id, &Self(place, PhantomData)).await.unwrap_err();
                let reason = error.reason::<SoldOut<P>>()?;
                Some(reason.price == PRICE && reason.part == part)
            }
        }
    }
}

/// Reads by a raw key, so that only the decoding is compiled for each type.
async fn holds<K, V: DeserializeOwned + PartialEq>(
    database: &Plimsoll,
    table: Table<K, V>,
    key: Key,
    right: V,
) -> Option<bool> {
    let Some(stored) = database.get(key.clone()).await.unwrap() else {
        return Some(false);
    };
    Some(table.decode_value(&key, &stored).ok()? == right)
}

async fn arguments_of_job(database: &Plimsoll) -> Value {
    let jobs = database.rows(ReadMode::Strict, JOBS, Scan::forward(JOBS.all(), 9));
    let mut jobs = jobs.await.unwrap().into_iter();
    jobs.find(|(_, job)| job.name == "offer").unwrap().1.arguments
}

impl<P: Part> Thunk for Shop<P> {
    const NAME: &'static str = "store";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    const BODY_HASH: Option<u64> = Some(P::RELEASE as u64);
    type Output = ();

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        // Only the first release stores anything, so this is not compiled for the others.
        store(tx, self.0)
    }
}

fn store(tx: &mut Evaluation<'_>, place: Place) -> Result<(), Abort> {
    type Earlier = Shop<First>;
    let part = First::new();
    match place {
        Place::PlainKey => Earlier::BY_KEY.put(tx, part.borrowed(), &1),
        Place::RowKey => first::Keyed::from(part).save(tx),
        Place::Indexed => first::Listed::from(part).save(tx),
        Place::Row => Earlier::OFFERS.put(tx, 1, &Earlier::offer()),
        Place::NestedEnum => Earlier::ORDERS.put(tx, 1, &Earlier::order()),
        Place::Job => {
            let due = tx.now().hlc.plus(Duration::from_secs(3_600));
            tx.schedule(due, &Earlier::offer()).map(drop)
        }
        Place::Raw => tx.put_as(&"offer".into(), &Earlier::offer()),
        Place::Error => Err(Abort::because(&SoldOut { price: PRICE, part })),
    }
}

impl<P: Part> Thunk for Offer<P> {
    const NAME: &'static str = "offer";
    const VERSION: u32 = 1;
    type Output = ();

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        Ok(())
    }
}

type Reading<'a> = Pin<Box<dyn Future<Output = Option<bool>> + 'a>>;

/// A release without its types.
#[derive(Clone, Copy)]
struct Release {
    number: u32,
    program: fn(Place) -> Registry,
    read: fn(&Plimsoll, Place, TransactionId) -> Reading<'_>,
}

impl Release {
    fn of<P: Part>() -> Self {
        Self {
            number: P::RELEASE,
            program: Shop::<P>::program,
            read: |database, place, id| Box::pin(Shop::<P>::read(database, place, id)),
        }
    }
}

/// What an edit does to a stored value. It never gets another meaning.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Reads,
    Refused,
    FailsWhenRead,
}

async fn deploy(deployment: Deployment, edited: Release, place: Place) -> Verdict {
    let (first, mut site) = (Release::of::<First>(), Site::new(deployment));
    let case = format!("release {} in {place:?}", edited.number);
    site.start((first.program)(place)).await.unwrap();
    site.ready().await.unwrap();
    let id = site.database().next_id();
    let stored = site.database().submit_as(id, &Shop::<First>(place, PhantomData)).await;
    assert_eq!(stored.is_err(), place == Place::Error, "{case}: {stored:?}");

    let verdict = if site.start_unless_refused((edited.program)(place)).await.is_ok() {
        assert_eq!(site.ready().await, Ok(()), "{case} is refused too late");
        let is_right = (edited.read)(site.database(), place, id).await;
        assert_ne!(is_right, Some(false), "{case} misreads");
        is_right.map_or(Verdict::FailsWhenRead, |_| Verdict::Reads)
    } else {
        if place == Place::Job && deployment == Deployment::Rolling {
            let refusals = site.database().deploy_plan().await.unwrap().refusals;
            assert!(refusals[0].starts_with("waiting jobs of thunk offer"), "{refusals:?}");
        }
        Verdict::Refused
    };
    // Where a removal looks like a rollback, the field must be kept as it is for one.
    if verdict != Verdict::Reads || edited.number == removed::Edited::RELEASE {
        site.start((first.program)(place)).await.unwrap();
        site.ready().await.unwrap();
        assert_eq!((first.read)(site.database(), place, id).await, Some(true), "{case}");
    }
    site.close().await;
    verdict
}

async fn deploy_each(deployment: Deployment) {
    use Place::{Error, Indexed, Job, NestedEnum, PlainKey, Raw, Row, RowKey};
    use Verdict::{FailsWhenRead as FAILS, Reads as OK, Refused as NO};
    let places = [PlainKey, RowKey, Indexed, Row, NestedEnum, Job, Raw, Error];
    #[rustfmt::skip]
    let edits = [
        (Release::of::<renamed::Edited>(),                [OK, NO, NO, NO, NO, NO,    FAILS, FAILS]),
        (Release::of::<aliased::Edited>(),                [OK, OK, OK, OK, OK, OK,    OK,    OK]),
        (Release::of::<reordered::Edited>(),              [NO, NO, OK, OK, OK, OK,    OK,    OK]),
        (Release::of::<added::Edited>(),                  [NO, NO, OK, OK, OK, OK,    OK,    OK]),
        // A job must not keep a rollback out, and waits for a build that has the field.
        (Release::of::<removed::Edited>(),                [NO, NO, NO, OK, OK, FAILS, FAILS, OK]),
        (Release::of::<retyped::Edited>(),                [NO, NO, NO, NO, NO, NO,    FAILS, FAILS]),
        (Release::of::<variant_renamed::Edited>(),        [NO, NO, NO, NO, NO, NO,    FAILS, FAILS]),
        (Release::of::<variant_aliased::Edited>(),        [NO, NO, OK, OK, OK, OK,    OK,    OK]),
        (Release::of::<variants_reordered::Edited>(),     [OK, OK, OK, OK, OK, OK,    OK,    OK]),
        (Release::of::<variant_added::Edited>(),          [OK, OK, OK, OK, OK, OK,    OK,    OK]),
        (Release::of::<variant_removed::Edited>(),        [NO, NO, NO, NO, NO, NO,    FAILS, FAILS]),
        (Release::of::<unused_variant_removed::Edited>(), [OK, NO, NO, OK, OK, OK,    OK,    OK]),
    ];
    let tasks = tokio::task::LocalSet::new();
    let runs = edits.map(|(edited, expected)| {
        tasks.spawn_local(async move {
            let mut surprises = Vec::new();
            for (place, expected) in places.into_iter().zip(expected) {
                let verdict = deploy(deployment, edited, place).await;
                if verdict != expected {
                    surprises.push((edited.number, place, verdict));
                }
            }
            surprises
        })
    });
    tasks.await;
    let mut surprises = Vec::new();
    for run in runs {
        surprises.push(run.await.map_err(|panic| panic.to_string()));
    }
    surprises.retain(|found| *found != Ok(Vec::new()));
    assert_eq!(surprises, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_shop_reads_every_value_after_an_edit_or_refuses_it() {
    deploy_each(Deployment::One).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_deploy_reads_every_value_after_an_edit_or_refuses_it() {
    deploy_each(Deployment::Rolling).await;
}

macro_rules! grant {
    ($name:ident, key = $key:tt, $($fields:tt)*) => {
        #[derive(Serialize, Deserialize, Row)]
        #[row(table = "items", key = $key)]
        struct $name { $($fields)* }
    };
}

grant!(Grant, key = (owner, reader), owner: u8, reader: u8);
grant!(Renamed, key = (granter, grantee), #[serde(alias = "owner")] granter: u8, #[serde(alias = "reader")] grantee: u8);
grant!(Swapped, key = (grantee, granter), #[serde(alias = "owner")] granter: u8, #[serde(alias = "reader")] grantee: u8);

#[tokio::test(flavor = "multi_thread")]
async fn a_key_may_be_renamed_but_not_swapped_at_the_same_time() {
    let program = |table: Definition| {
        let mut registry = Registry::with_builtins();
        registry.table(table).unwrap();
        registry
    };
    for deployment in [Deployment::One, Deployment::Rolling] {
        let mut site = Site::new(deployment);
        site.start(program(Grant::TABLE.into())).await.unwrap();
        site.ready().await.unwrap();
        // The rows at both ends, which a declaration tries, do not show the swap.
        for owner in 0..20 {
            let reader = if owner == 10 { 11 } else { owner };
            let put = Grant::TABLE.putting((owner, reader), &Grant { owner, reader }).unwrap();
            site.database().submit(&put).await.unwrap();
        }
        let refusal = site.start_unless_refused(program(Swapped::TABLE.into())).await;
        assert!(
            refusal.as_ref().is_err_and(|why| why.contains("would have the key")),
            "{refusal:?}"
        );
        for table in [Definition::from(Grant::TABLE), Renamed::TABLE.into()] {
            site.start(program(table)).await.unwrap();
            site.ready().await.unwrap();
            let found = site.database().row(ReadMode::Strict, Renamed::TABLE, (10, 11)).await;
            assert_eq!(found.unwrap().map(|row| (row.granter, row.grantee)), Some((10, 11)));
        }
        site.close().await;
    }
}

#[test]
fn a_raw_value_fails_if_a_field_with_a_default_is_renamed() {
    #[derive(Serialize, Deserialize)]
    struct Before {
        note: Option<u32>,
    }
    #[derive(Serialize, Deserialize)]
    struct After {
        remark: Option<u32>,
    }
    let raw = plimsoll::encode_value(&Before { note: Some(LOW) }).unwrap();
    assert!(plimsoll::decode_value::<After>(&raw).is_err());
}
