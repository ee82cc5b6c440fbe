//! A program with many kinds of types, for `clients/tests/test_program.py`. With `FORUM_OPAQUE` set,
//! it also has a table whose rows are only partly known. With `FORUM_FIRST`, it has no
//! feed. With `FORUM_SENSORS`, it also has UUIDs, floats, dates, decimals and a second type named
//! `Post`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::table::{Cursor, Feed, Number, Page};
use plimsoll::thunk::RegistryError;
use plimsoll::time::Hlc;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, Row)]
#[row(table = "posts", key = (room, number))]
struct Post {
    room: String,
    number: u32,
    #[row(index)]
    from: String,
    body: Body,
    /// A string in an output, but four numbers as it is stored.
    ip: Ipv4Addr,
    created: Hlc,
    votes: BTreeMap<u8, u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Body {
    #[serde(rename = "it's \"gone\"\n\\ */ é")]
    Deleted,
    Text(String),
    Quote {
        of: Box<Body>,
        note: Option<String>,
    },
    Record(Record),
}

/// TypeScript has this name too.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    #[serde(rename = "media-type")]
    media_type: String,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum NotPosted {
    #[error("the room is closed")]
    Closed,
    #[error("at most {most} bytes")]
    TooLong { most: u32 },
    #[error("{0}")]
    #[serde(skip)]
    Database(#[from] Abort),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Setting {
    Switch(bool),
    Level(u8),
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "notices", key = id)]
struct Notice {
    id: u32,
    text: String,
    #[row(expires)]
    ends: Hlc,
}

const BOARD: Feed<u32, Notice> = Feed::new("board", Notice::TABLE);
const COUNTS: Table<String, Number> = Table::new("counts");
const SETTINGS: Table<String, Setting> = Table::new("settings");

#[thunk(name = "forum.publish")]
fn publish(tx: &mut Evaluation<'_>, room: &str, from: &str, body: Body) -> Result<Post, NotPosted> {
    if room == "closed" {
        return Err(NotPosted::Closed);
    } else if matches!(&body, Body::Text(text) if text.len() > 10) {
        return Err(NotPosted::TooLong { most: 10 });
    }
    let post = Post {
        room: room.to_owned(),
        number: COUNTS.next(tx, room)? as u32,
        from: from.to_owned(),
        body,
        ip: Ipv4Addr::LOCALHOST,
        created: Hlc::from_unix_millis(1_800_000_000_000),
        votes: [(5, 1)].into(),
    };
    post.save(tx)?;
    Ok(post)
}

/// Pins notices for so many seconds, or takes them down if there is no text.
#[thunk(name = "forum.pin")]
fn pin(tx: &mut Evaluation<'_>, ids: &[u32], text: Option<&str>, seconds: u32) -> Result<(), Abort> {
    let ends = tx.now().hlc.plus(Duration::from_secs(seconds.into()));
    ids.iter().try_for_each(|&id| match text.map(str::to_owned) {
        Some(text) => Notice { id, text, ends }.save(tx),
        None => Notice::TABLE.delete(tx, id).map(drop),
    })
}

#[thunk(name = "forum.double")]
fn double_short(_: &mut Evaluation<'_>, small: u8) -> Result<u16, impl Into<Abort>> {
    Ok::<_, Abort>(2 * u16::from(small))
}

#[thunk(name = "forum.double", version = 2)]
fn double(_: &mut Evaluation<'_>, number: i128) -> Result<i128, Abort> {
    Ok(2 * number)
}

/// Touches so many quarters of a MiB. It panics over none, and aborts beyond the cost limit.
#[thunk(name = "forum.\"fill\"")]
fn fill(tx: &mut Evaluation<'_>, key: Key, quarters: u32) -> Result<(), Abort> {
    assert!(quarters > 0);
    (0..quarters).try_for_each(|_| tx.put(&key, Value::new(vec![0; 256 << 10])))
}

#[query(name = "forum.history")]
fn history(
    db: &mut Evaluation<'_>,
    room: &str,
    after: Option<Cursor>,
    size: u32,
) -> Result<Page<(String, u32), Post>, Abort> {
    Post::TABLE.page(
        db,
        Scan::forward(Post::TABLE.prefix((room,)), size as usize),
        after.as_ref(),
    )
}

#[query(name = "forum.title")]
fn title(_: &mut Evaluation<'_>) -> Result<String, Abort> {
    Ok("Forum".to_owned())
}

#[thunk(name = "forum.sweep", internal)]
fn sweep(tx: &mut Evaluation<'_>, room: &str) -> Result<(), Abort> {
    COUNTS.delete(tx, room).map(drop)
}

mod sensors {
    use plimsoll::thunk::Registry;
    use uuid::Uuid;

    use super::*;

    /// Where a sensor is mounted.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    enum Post {
        Pole { height: f32 },
        Above(Uuid, Box<Post>),
    }

    #[derive(Debug, Serialize, Deserialize, Row)]
    #[row(table = "sensors", key = id)]
    struct Sensor {
        id: Uuid,
        post: Post,
        readings: Vec<f64>,
        limit: Option<f64>,
    }

    #[derive(Debug, Serialize, Deserialize, thiserror::Error)]
    enum NotMounted {
        #[error("{0} is mounted already")]
        Twice(Uuid),
        #[error("{0}")]
        #[serde(skip)]
        Database(#[from] Abort),
    }

    const MOUNTED: Feed<Uuid, Sensor> = Feed::new("mounted", Sensor::TABLE);

    #[thunk(name = "sensors.mount")]
    fn mount(tx: &mut Evaluation<'_>, id: Uuid) -> Result<Sensor, NotMounted> {
        if Sensor::TABLE.contains(tx, id)? {
            return Err(NotMounted::Twice(id));
        }
        let sensor = Sensor {
            id,
            post: Post::Above(id, Box::new(Post::Pole { height: f32::NAN })),
            readings: vec![1.5, f64::NAN, f64::NEG_INFINITY],
            limit: None,
        };
        sensor.save(tx)?;
        Ok(sensor)
    }

    #[thunk(name = "sensors.unmount")]
    fn unmount(tx: &mut Evaluation<'_>, id: Uuid) -> Result<(), Abort> {
        Sensor::TABLE.delete(tx, id).map(drop)
    }

    #[query(name = "sensors.mean")]
    fn mean(_: &mut Evaluation<'_>) -> Result<f64, Abort> {
        Ok(f64::NAN)
    }

    #[derive(Clone, Debug, Serialize, Deserialize, Row)]
    #[row(table = "bills", key = sent)]
    #[row(total(amount, by = payer))]
    struct Bill {
        sent: jiff::Timestamp,
        #[row(index)]
        payer: String,
        due: Option<(jiff::civil::Date, jiff::civil::Time)>,
        amount: rust_decimal::Decimal,
    }

    #[thunk(name = "sensors.charge")]
    fn charge(tx: &mut Evaluation<'_>, bill: Bill, fee: rust_decimal::Decimal) -> Result<Bill, Abort> {
        let charged = Bill {
            amount: bill.amount + fee,
            sent: bill.sent + jiff::SignedDuration::from_nanos(1),
            ..bill
        };
        charged.save(tx)?;
        Ok(charged)
    }

    pub(super) fn register(registry: &mut Registry) -> Result<(), RegistryError> {
        registry.table(Bill::TABLE)?.register::<Charge>()?;
        registry.table(Sensor::TABLE)?.feed(MOUNTED)?;
        registry.register::<Mount>()?.register::<Unmount>()?.query::<Mean>()?;
        Ok(())
    }
}

fn main() -> Result<ExitCode, RegistryError> {
    let mut registry = plimsoll_cli::registry();
    registry.table(Post::TABLE)?.table(COUNTS)?;
    registry.register::<Publish>()?.register::<Fill>()?;
    registry.register::<DoubleShort>()?.register::<Double>()?;
    registry.query::<History>()?.query::<Title>()?;
    registry.table(Notice::TABLE)?.register::<Pin>()?.register::<Sweep>()?;
    if std::env::var_os("FORUM_SENSORS").is_some() {
        sensors::register(&mut registry)?;
    }
    if std::env::var_os("FORUM_FIRST").is_none() {
        registry.feed(BOARD)?;
    }
    if std::env::var_os("FORUM_OPAQUE").is_some() {
        registry.table(SETTINGS)?;
    }
    Ok(plimsoll_cli::main_with(registry))
}
