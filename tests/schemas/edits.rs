//! Each ordinary edit of a type, in each place that a type can have in a shop: the stored values keep
//! their meaning, or the edit is refused and the earlier program still reads them.

use std::marker::PhantomData;
use std::time::Duration;

use chrono::NaiveDate;
use plimsoll::id::TransactionId;
use plimsoll::prelude::*;
use plimsoll::schedule::JOBS;
use plimsoll::table::IndexedTable;
use plimsoll::thunk::Registry;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::site::{Deployment, Site};

const LOW: u32 = 3;
const HIGH: u32 = 900;

/// The type that is edited.
trait Part: TableKey + Serialize + DeserializeOwned + Send + Sync {
    /// Tells the builds of one executable apart.
    const RELEASE: u32;

    fn new() -> Self;
    /// Whether each of its fields has the value that was stored under that meaning.
    fn is_right(&self) -> bool;
}

macro_rules! parts {
    ($($release:literal $part:ident { $($(#[$serde:meta])? $field:ident: $of:ty = $value:expr),* })*) => {$(
        #[derive(Debug, PartialEq, Serialize, Deserialize, TableKey)]
        struct $part { $($(#[$serde])? $field: $of),* }

        impl Part for $part {
            const RELEASE: u32 = $release;

            fn new() -> Self {
                Self { $($field: $value),* }
            }

            fn is_right(&self) -> bool {
                *self == Self::new()
            }
        }
    )*};
}

parts! {
    1 First { low: u32 = LOW, high: u32 = HIGH }
    2 Renamed { least: u32 = LOW, high: u32 = HIGH }
    3 Aliased { #[serde(alias = "low")] least: u32 = LOW, high: u32 = HIGH }
    4 Reordered { high: u32 = HIGH, low: u32 = LOW }
    5 Added { note: Option<u32> = None, low: u32 = LOW, high: u32 = HIGH }
    6 Removed { high: u32 = HIGH }
    7 Retyped { low: u32 = LOW, high: String = HIGH.to_string() }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Place {
    Key,
    Indexed,
    Row,
    NestedEnum,
    /// A raw value, a waiting job and a typed error, which are read one by one.
    Outside,
}

/// Sampling sees nothing of what follows the date.
#[derive(Serialize, Deserialize)]
struct Offer<P> {
    day: NaiveDate,
    price: Decimal,
    part: P,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "state")]
enum Order<P> {
    Open { parts: Vec<Option<P>> },
}

#[derive(Serialize, Deserialize, thiserror::Error, Debug)]
#[error("it is sold out")]
struct SoldOut<P> {
    price: Decimal,
    part: P,
}

struct Tables<P>(PhantomData<P>);

impl<P: Part> Tables<P> {
    const BY_KEY: Table<P, u8> = Table::new("items");
    const BY_PART: Table<P, ()> = Table::new("items.by-part");
    const INDEXED: IndexedTable<u64, u8> = Table::new("items")
        .indexed(|_, _: &u8, entries| entries.unique(Self::BY_PART, P::new().borrowed(), &()))
        .declaring(&[Self::BY_PART.index(1)]);
    const OFFERS: Table<u64, Offer<P>> = Table::new("items");
    const ORDERS: Table<u64, Order<P>> = Table::new("items");
}

const DAY: NaiveDate = NaiveDate::from_ymd_opt(2026, 2, 28).unwrap();
const PRICE: Decimal = Decimal::from_parts(1_995, 0, 0, false, 2);

/// Stores the part in its place, or refuses with it.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Store<P>(Option<Place>, #[serde(skip)] PhantomData<P>);

impl<P: Part> Thunk for Store<P> {
    const NAME: &'static str = "store";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    const BODY_HASH: Option<u64> = Some(P::RELEASE as u64);
    type Output = ();

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        let (day, price, part) = (DAY, PRICE, P::new());
        match self.0 {
            Some(Place::Key) => Tables::<P>::BY_KEY.put(tx, part.borrowed(), &1),
            Some(Place::Indexed) => Tables::<P>::INDEXED.put(tx, 1, &1),
            Some(Place::Row) => Tables::<P>::OFFERS.put(tx, 1, &Offer { day, price, part }),
            Some(Place::NestedEnum) => {
                let parts = vec![Some(part)];
                Tables::<P>::ORDERS.put(tx, 1, &Order::Open { parts })
            }
            Some(Place::Outside) => {
                let offer = Offer { day, price, part };
                tx.put_as(&"offer".into(), &offer)?;
                tx.schedule(tx.now().hlc.plus(Duration::from_secs(3_600)), &offer)
                    .map(drop)
            }
            None => Err(Abort::because(&SoldOut { price, part })),
        }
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

impl<P: Part> Offer<P> {
    fn is_right(&self) -> bool {
        (self.day, self.price) == (DAY, PRICE) && self.part.is_right()
    }
}

fn program<P: Part>(place: Place) -> Registry {
    let mut registry = Registry::with_builtins();
    registry.register::<Store<P>>().unwrap().register::<Offer<P>>().unwrap();
    match place {
        Place::Key => registry.table(Tables::<P>::BY_KEY),
        Place::Indexed => registry.table(Tables::<P>::INDEXED),
        Place::Row => registry.table(Tables::<P>::OFFERS),
        Place::NestedEnum => registry.table(Tables::<P>::ORDERS),
        Place::Outside => registry.table(Table::<u64, u8>::new("items")),
    }
    .unwrap();
    registry
}

/// Panics at a wrong value, and returns whether all could be read. `refused` is the id of the call
/// that has ended with an error.
async fn reads<P: Part>(database: &Plimsoll, place: Place, refused: TransactionId) -> bool {
    let (strict, part) = (ReadMode::Strict, P::new());
    let found = match place {
        Place::Key => vec![Some(
            database.row(strict, Tables::<P>::BY_KEY, part.borrowed()).await == Ok(Some(1)),
        )],
        Place::Indexed => {
            let found = database.row_by(strict, Tables::<P>::INDEXED, Tables::<P>::BY_PART, part.borrowed());
            vec![Some(found.await == Ok(Some((1, 1))))]
        }
        Place::Row => {
            let found = database.row(strict, Tables::<P>::OFFERS, 1).await;
            vec![found.ok().map(|offer| offer.unwrap().is_right())]
        }
        Place::NestedEnum => {
            let found = database.row(strict, Tables::<P>::ORDERS, 1).await;
            let is_right = |Order::Open { parts }: Order<P>| matches!(&parts[..], [Some(part)] if part.is_right());
            vec![found.ok().map(|order| is_right(order.unwrap()))]
        }
        Place::Outside => {
            let raw = database.get("offer").await.unwrap().unwrap();
            let mut jobs = database.rows(strict, JOBS, Scan::forward(JOBS.all(), 9)).await.unwrap();
            jobs.retain(|(_, job)| job.name == "offer");
            let offer = |value| {
                plimsoll::decode_value::<Offer<P>>(value)
                    .ok()
                    .map(|offer| offer.is_right())
            };
            let error = database.submit_as(refused, &Store::<P>(None, PhantomData)).await;
            let reason = error.unwrap_err().reason::<SoldOut<P>>();
            let reason = reason.map(|reason| reason.price == PRICE && reason.part.is_right());
            vec![offer(&raw), offer(&jobs[0].1.arguments), reason]
        }
    };
    assert!(
        !found.contains(&Some(false)),
        "release {} misreads {place:?}: {found:?}",
        P::RELEASE
    );
    found.iter().all(Option::is_some)
}

/// Returns the places in which the edit works.
async fn deploy<P: Part>(deployment: Deployment) -> Vec<Place> {
    let mut works_in = Vec::new();
    for place in [
        Place::Key,
        Place::Indexed,
        Place::Row,
        Place::NestedEnum,
        Place::Outside,
    ] {
        let mut site = Site::new(deployment);
        site.start(program::<First>(place)).await.unwrap();
        site.ready().await.unwrap();
        let (database, refused) = (site.database(), site.database().next_id());
        database
            .submit(&Store::<First>(Some(place), PhantomData))
            .await
            .unwrap();
        let error = database.submit_as(refused, &Store::<First>(None, PhantomData)).await;
        assert!(error.is_err_and(|error| error.reason::<SoldOut<First>>().is_some()));

        let is_accepted = site.start_unless_refused(program::<P>(place)).await.is_ok() && site.ready().await.is_ok();
        if is_accepted && reads::<P>(site.database(), place, refused).await {
            works_in.push(place);
            // Where a removal looks like a rollback, the field must be kept as it is for one.
            if P::RELEASE == Removed::RELEASE {
                site.start_unless_refused(program::<First>(place)).await.unwrap();
                site.ready().await.unwrap();
                assert!(reads::<First>(site.database(), place, refused).await);
            }
        } else {
            assert!(
                !is_accepted || place == Place::Outside,
                "release {} cannot read {place:?}",
                P::RELEASE
            );
            site.start(program::<First>(place)).await.unwrap();
            site.ready().await.unwrap();
            assert!(reads::<First>(site.database(), place, refused).await);
        }
        site.close().await;
    }
    works_in
}

async fn deploy_each(deployment: Deployment) {
    use Place::{Indexed, Key, NestedEnum, Outside, Row};
    let (renamed, aliased, reordered, added, removed, retyped) = tokio::join!(
        deploy::<Renamed>(deployment),
        deploy::<Aliased>(deployment),
        deploy::<Reordered>(deployment),
        deploy::<Added>(deployment),
        deploy::<Removed>(deployment),
        deploy::<Retyped>(deployment),
    );
    assert_eq!(renamed, [Key, Indexed]);
    assert_eq!(aliased, [Key, Indexed, Row, NestedEnum, Outside]);
    assert_eq!(reordered, [Indexed, Row, NestedEnum, Outside]);
    assert_eq!(added, [Indexed, Row, NestedEnum, Outside]);
    assert_eq!(removed, [Indexed, Row, NestedEnum]);
    assert_eq!(retyped, [Indexed]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_shop_reads_every_value_after_an_edit_or_refuses_it() {
    Box::pin(deploy_each(Deployment::One)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_deploy_reads_every_value_after_an_edit_or_refuses_it() {
    Box::pin(deploy_each(Deployment::Rolling)).await;
}
