//! The lists of the swarm in `everything.rs`. Notes with tags are pinned to the one open board, and
//! closing that deletes them in batches.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::schedule::{JOBS, Job};
use plimsoll::time::Hlc;
use plimsoll_core::table::deletion::DeleteLater;
use plimsoll_sim::Kit;
use plimsoll_sim::kit::State;
use serde::{Deserialize, Serialize};

/// The number of the open board, and how many notes it has got.
const OPEN: Table<(), (u64, u64)> = Table::new("open-board");
/// What a survey has found wrong. An abort would not fail the run.
const MISCOUNT: Table<(), String> = Table::new("miscount");

#[derive(Serialize, Deserialize, Row)]
#[row(table = "notes", key = (board, number), partition = board)]
struct Note {
    #[row(index)]
    board: u64,
    number: u64,
    #[row(index(each))]
    tags: Vec<u64>,
    #[row(expires)]
    ends: Hlc,
}

/// Every sixteenth note expires, beginning with the first.
#[thunk]
fn pin(tx: &mut Evaluation<'_>, count: u64, tags: Vec<u64>) -> Result<(), Abort> {
    let (board, first) = OPEN.get(tx, ())?.unwrap_or_default();
    for number in first..first + count {
        let ends = match number % 16 {
            0 => tx.now().hlc.plus(Duration::from_millis(300)),
            _ => Hlc::MAX,
        };
        Note {
            board,
            number,
            tags: tags.clone(),
            ends,
        }
        .save(tx)?;
    }
    OPEN.put(tx, (), &(board, first + count))
}

/// Below level 7, separately compiled nodes of a new cluster may get a call before they have declared
/// the table.
fn unless_early(abort: Abort) -> Abort {
    if abort.to_string().contains("the catalog does not have it") {
        return Abort::Refused("the table is not declared yet".to_owned());
    }
    abort
}

#[thunk]
fn close(tx: &mut Evaluation<'_>, is_by_index: bool) -> Result<(), Abort> {
    let (board, _) = OPEN.get(tx, ())?.unwrap_or_default();
    OPEN.put(tx, (), &(board + 1, 0))?;
    match is_by_index {
        true => Note::TABLE
            .delete_later(tx, Note::BY_BOARD.prefix((board,)))
            .map_err(unless_early),
        false => Note::TABLE.delete_later(tx, Note::TABLE.prefix((board,))),
    }
}

#[thunk]
fn survey(tx: &mut Evaluation<'_>, tag: u64) -> Result<usize, Abort> {
    let range = Note::BY_TAGS.between(..=(tag,));
    let rows = Note::TABLE
        .scan_by(tx, &range, 4, Direction::Backward)
        .map_err(unless_early)?;
    let keys = Note::TABLE.keys_by(tx, &range, 4, Direction::Backward)?;
    let count = Note::TABLE.count(tx, &range, 4)?;
    if count != rows.len() || rows.iter().map(|(key, _)| key).ne(&keys) {
        MISCOUNT.put(
            tx,
            (),
            &format!("{} rows, but a count of {count} and the keys {keys:?}", rows.len()),
        )?;
    }
    Ok(count)
}

pub(crate) fn with_boards(kit: Kit) -> Kit {
    kit.registered(Note::TABLE)
        .registered(OPEN)
        .registered(MISCOUNT)
        // The first board takes two batches.
        .setup(pin(280, Vec::new()))
        .weighted(2, |random| pin(2, vec![random.below(3), random.below(3)]))
        .workload(|random| survey(random.below(3)))
        .workload(|random| close(random.chance(0.5)))
}

pub(crate) fn check_boards(state: &State<'_>) -> Result<(), String> {
    state.get_as::<String>(&MISCOUNT.key(()))?.map_or(Ok(()), Err)?;
    let (open, pinned) = state.get_as::<(u64, u64)>(&OPEN.key(()))?.unwrap_or_default();
    let notes = Vec::from_iter(state.all_as::<Note>("notes\0")?.into_iter().map(|(_, note)| note));
    let lasting = notes.iter().filter(|note| note.board == open && note.ends == Hlc::MAX);
    assert_eq!(
        lasting.count() as u64,
        pinned - pinned.div_ceil(16),
        "the open board has lost notes"
    );

    let closed = BTreeSet::from_iter(notes.iter().map(|note| note.board).filter(|board| *board < open));
    let is_deletion = |job: &Value| plimsoll::decode_value::<Job>(job).is_ok_and(|job| job.name == DeleteLater::NAME);
    let deletions = state.range(&JOBS.all()).filter(|(_, job)| is_deletion(job)).count();
    assert!(
        closed.len() <= deletions,
        "{deletions} jobs are left for the boards {closed:?}"
    );

    let entries = notes
        .iter()
        .flat_map(|note| note.tags.iter().map(|tag| Note::BY_TAGS.key((*tag, note.key()))));
    let stored = state.range(&Note::BY_TAGS.all()).map(|(key, _)| key.clone());
    assert_eq!(BTreeSet::from_iter(stored), BTreeSet::from_iter(entries));
    Ok(())
}
