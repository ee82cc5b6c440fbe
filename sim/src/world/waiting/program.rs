//! The two builds of a program with prices and an inbox. The second migrates the prices to cents.

use std::ops::Range;

use plimsoll::limits::ACCESS_COST;
use plimsoll::table::Table;
use plimsoll::thunk::{Evaluation, Registry, Thunk};
use plimsoll::transaction::Abort;
use serde::{Deserialize, Serialize};

/// So many messages take a deletion more than one batch.
pub(super) const ROWS: u64 = 300;

/// A batch of a migration ends at a cost of 1 MiB. Its step reads a row so often that these few
/// prices take three batches, because a thousand rows would make every snapshot dearer to simulate.
const ITEMS: u64 = 64;
const READS_PER_STEP: usize = (40 << 10) / ACCESS_COST;

/// Every price, before and after the migration.
pub(super) const EUROS: u64 = 3;
pub(super) const CENTS: u64 = 100 * EUROS;

pub(super) const PRICES: Table<u64, u64> = Table::new("prices");
pub(super) const MAIL: Table<u64, ()> = Table::new("mail");
/// The numbers of the messages since the inbox was last emptied.
const UNREAD: Table<(), Range<u64>> = Table::new("unread");

/// The unit in which a build expects prices.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Unit {
    Euros,
    Cents,
}

/// Each task may be repeated under a new id, and an earlier attempt may still commit after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Task {
    /// Writes the prices, unless they are there.
    Stock,
    /// Reads the first price and the last.
    Audit,
    /// Delivers messages until the inbox has [`ROWS`].
    Fill,
    /// Delivers one message.
    Deliver,
    /// Counts the messages, and deletes them with `delete_later`.
    Empty,
    /// Delivers a message, which waits for any deletion, counts them all, and audits.
    Review,
}

/// What a task has read.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Seen {
    pub(super) prices: Option<Prices>,
    pub(super) inbox: Option<Inbox>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Prices {
    pub(super) expected: Unit,
    pub(super) first: Option<u64>,
    pub(super) last: Option<u64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Inbox {
    /// How many messages have been committed since the inbox was last emptied, and how many of those
    /// are there.
    pub(super) delivered: u64,
    pub(super) kept: u64,
    pub(super) is_emptied: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Perform<const HAS_CENTS: bool> {
    pub(super) task: Task,
}

impl<const HAS_CENTS: bool> Thunk for Perform<HAS_CENTS> {
    const NAME: &'static str = "waiting.perform";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Seen;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<Seen, Abort> {
        let unit = if HAS_CENTS { Unit::Cents } else { Unit::Euros };
        let mut seen = Seen::default();
        match self.task {
            Task::Stock => stock(tx)?,
            Task::Audit => seen.prices = Some(audit(tx, unit)?),
            Task::Fill => deliver(tx, |unread| unread.end.max(unread.start + ROWS))?,
            Task::Deliver => deliver(tx, |unread| unread.end + 1)?,
            Task::Empty => seen.inbox = Some(empty(tx)?),
            Task::Review => {
                deliver(tx, |unread| unread.end + 1)?;
                seen.inbox = Some(count(tx)?);
                seen.prices = Some(audit(tx, unit)?);
            }
        }
        Ok(seen)
    }
}

fn stock(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    if PRICES.contains(tx, 0)? {
        return Ok(());
    }
    (0..ITEMS).try_for_each(|item| PRICES.put(tx, item, &EUROS))
}

fn audit(tx: &mut Evaluation<'_>, expected: Unit) -> Result<Prices, Abort> {
    Ok(Prices {
        expected,
        first: PRICES.get(tx, 0)?,
        last: PRICES.get(tx, ITEMS - 1)?,
    })
}

fn to_cents(tx: &mut Evaluation<'_>, item: u64, euros: u64) -> Result<(), Abort> {
    for _ in 0..READS_PER_STEP {
        PRICES.get(tx, item)?;
    }
    PRICES.put(tx, item, &(100 * euros))
}

fn unread(tx: &mut Evaluation<'_>) -> Result<Range<u64>, Abort> {
    Ok(UNREAD.get(tx, ())?.unwrap_or(0..0))
}

/// Delivers the messages below the number that `end_of` gives for the unread ones.
fn deliver(tx: &mut Evaluation<'_>, end_of: fn(&Range<u64>) -> u64) -> Result<(), Abort> {
    let unread = unread(tx)?;
    let end = end_of(&unread);
    (unread.end..end).try_for_each(|number| MAIL.put(tx, number, &()))?;
    UNREAD.put(tx, (), &(unread.start..end))
}

fn count(tx: &mut Evaluation<'_>) -> Result<Inbox, Abort> {
    let unread = unread(tx)?;
    let delivered = unread.end - unread.start;
    let kept = MAIL.count(tx, &MAIL.range(unread), delivered as usize)?;
    Ok(Inbox {
        delivered,
        kept: kept as u64,
        is_emptied: false,
    })
}

fn empty(tx: &mut Evaluation<'_>) -> Result<Inbox, Abort> {
    let inbox = count(tx)?;
    let end = unread(tx)?.end;
    UNREAD.put(tx, (), &(end..end))?;
    MAIL.delete_later(tx, MAIL.all())?;
    Ok(Inbox {
        is_emptied: true,
        ..inbox
    })
}

/// Adds the build that expects prices in this unit.
pub(crate) fn register(registry: &mut Registry, unit: Unit) {
    let added = match unit {
        Unit::Euros => registry.register::<Perform<false>>().and_then(|all| all.table(PRICES)),
        Unit::Cents => registry
            .register::<Perform<true>>()
            .and_then(|all| all.table(PRICES.migrating([("cents", to_cents)]))),
    };
    added
        .and_then(|all| all.table(MAIL)?.table(UNREAD))
        .expect("the workloads use none of these names");
}
