//! The tables and thunks of these tests, and the ways in which a database can run them.

use plimsoll::prelude::*;
use plimsoll::table::{IndexedTable, Number};
use plimsoll::thunk::{Registry, ThunkList};
use plimsoll::time::Hlc;

pub(super) const SEQUENCE: Table<(), Number> = Table::new("sequence");
pub(super) const ROWS: Table<u64, u64> = Table::new("rows");
pub(super) const BY_SCORE: Table<(u64, u64), ()> = Table::new("players.by-score");
pub(super) const PLAYERS: IndexedTable<u64, u64> = Table::new("players")
    .indexed(|id, score: &u64, entries| entries.add(BY_SCORE, (*score, id)))
    .declaring(&[BY_SCORE.index(1)]);
pub(super) const BY_END: Table<(Hlc, u64), ()> = Table::new("leases.by-end");
const LEASES: IndexedTable<u64, Hlc> = Table::new("leases")
    .indexed(|id, end: &Hlc, entries| entries.add(BY_END, (*end, id)))
    .declaring(&[BY_END.index(1)]);

/// Inserts a row under the next number. Returns the number, and the id that the thunk sees.
#[thunk]
pub(super) fn insert(tx: &mut Evaluation<'_>, value: u64) -> Result<(u64, u128), Abort> {
    let number = SEQUENCE.next(tx, ())? as u64;
    ROWS.put(tx, number, &value)?;
    Ok((number, tx.id().as_u128()))
}

#[thunk]
pub(super) fn score(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    let score = PLAYERS.get(tx, id)?.unwrap_or(0);
    PLAYERS.put(tx, id, &(score + 1))
}

/// Its index key is made of the transaction's time, which no dry run can know.
#[thunk]
pub(super) fn lease(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    let now = tx.now().hlc;
    LEASES.put(tx, id, &now)
}

#[thunk]
pub(super) fn bump(tx: &mut Evaluation<'_>, rows: u64) -> Result<(), Abort> {
    (0..rows).try_for_each(|key| {
        let held = ROWS.get(tx, key)?.unwrap_or(0);
        ROWS.put(tx, key, &(held + 1))
    })
}

#[thunk]
pub(super) fn write_at(tx: &mut Evaluation<'_>, key: &Key) -> Result<(), Abort> {
    tx.put(key, "written".into())
}

pub(super) fn registry() -> Registry {
    let mut registry = Registry::with_builtins();
    <(Insert, Score, Lease, Bump, WriteAt)>::register_in(&mut registry).unwrap();
    registry
}

/// The thunks with their tables.
pub(super) fn program() -> Registry {
    let mut registry = registry();
    registry.table(SEQUENCE).unwrap().table(ROWS).unwrap();
    registry.table(PLAYERS).unwrap().table(LEASES).unwrap();
    registry
}

/// How a database runs thunks without declared keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Open,
    /// With claims, because it has groups.
    Groups,
}

impl Method {
    pub(super) const ALL: [Self; 2] = [Self::Open, Self::Groups];

    pub(super) async fn open(self) -> Plimsoll {
        let builder = crate::shape::builder()
            .deadline(crate::loopback::PATIENCE)
            .registry(program());
        let builder = match self {
            Self::Open => builder,
            Self::Groups => builder.groups(2),
        };
        builder.open().await.unwrap()
    }
}

/// Why a transaction was aborted.
pub(super) fn abort_of<T: std::fmt::Debug>(end: Result<T, SubmitError>) -> Abort {
    match end {
        Err(SubmitError::Aborted { abort, .. }) => abort,
        other => panic!("not aborted: {other:?}"),
    }
}
