//! A program takes over all replicas of a database: those of an embedded one, or a sole node.
//!
//! No peer can supply a result that they lack. So the program is refused if it would have to run a
//! transaction that other code may have answered. Tests: `tests/deploys/edits.rs`, `tests/advice/`.

use std::collections::{BTreeMap, BTreeSet};

use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::machine;
use crate::runtime::setup::storage::{Opened, unless_full};
use plimsoll_core::id::GroupId;
use plimsoll_core::limits::PAGE_BYTES_MAX;
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_engine::executor::JournalCursor;
use plimsoll_engine::replica::provenance::{Program, Provenance};
use plimsoll_engine::replica::{Deployed, skipping, unjournalled};
use plimsoll_store::StoreError;

type Bounds = BTreeMap<GroupId, Hlc>;

/// What a sole node has to consider of former members and builds.
#[derive(Clone, Copy, Default)]
pub(super) struct Former {
    /// Members that have left may have answered records up to this bound.
    pub(super) members_upto: Hlc,
    /// The build for which the operator lets this one stand in.
    pub(super) stand_in: Option<Build>,
}

/// What a replica says of the program that has opened it last.
struct Past {
    code: Deployed,
    provenance: Provenance,
}

/// Prepares all replicas of a database for the code of this program.
///
/// A transaction that none of them has evaluated is skipped if its thunk is gone.
pub(super) fn of_all(stores: &mut [Opened], registry: &Registry, former: Former) -> Result<(), OpenError> {
    let (code, program) = (
        Deployed::of(registry, machine::build()),
        Program::of(registry, machine::program()),
    );
    let load = |store: &Opened| {
        let (code, provenance) = (Deployed::load(&*store.disk)?, Provenance::load(&*store.disk)?);
        Ok(Past { code, provenance })
    };
    let pasts = stores.iter().map(load).collect::<Result<Vec<_>, StoreError>>()?;
    let is_new = pasts
        .iter()
        .any(|past| past.code != code || past.provenance.program() != Some(program));
    let doubts = stores.iter().map(|store| store.notes.unjournalled_upto());
    let doubtful = doubts.fold(former.members_upto, Hlc::max);
    let (slowest, furthest) = (flushed(stores, Hlc::min), flushed(stores, Hlc::max));
    if is_new {
        pool_journals(stores)?;
    }
    let in_doubt = without_result(stores, &slowest).filter(|(at, transaction)| {
        at.hlc <= doubtful && (former.stand_in.is_none() || transaction.header.build != former.stand_in)
    });
    if let Some(thunk) = first_of_other_code(in_doubt, (&stores[0], &pasts), (&code, program)) {
        let folder = stores[0].disk.path().into();
        return Err(OpenError::Edited { folder, thunk });
    }
    if is_new {
        let skipped = skipping(
            without_result(stores, &furthest).filter(|(at, _)| at.hlc > doubtful),
            registry,
        );
        if !skipped.is_empty() {
            tracing::warn!(
                "skipping transactions that were never evaluated or acknowledged, because their thunk is no longer registered"
            );
        }
        for store in &*stores {
            store.notes.journal().adopt(skipped.iter().cloned());
            unless_full(code.save(&*store.disk))?;
        }
    }
    let logged = stores.iter().map(|store| store.recovered.highest_record());
    let since = logged.chain(furthest.into_values()).max().unwrap_or_default();
    let next = Provenance::new(
        program,
        since,
        without_result(stores, &slowest).map(|(at, _)| at).collect(),
    );
    for (store, past) in stores.iter_mut().zip(pasts) {
        past.provenance
            .hand_over(next.clone(), &*store.disk, &mut store.notes)?;
    }
    Ok(())
}

/// The thunk of the first of these records that this program may give another result.
fn first_of_other_code<'a>(
    mut records: impl Iterator<Item = (Timestamp, &'a Transaction)>,
    (store, pasts): (&Opened, &[Past]),
    (code, program): (&Deployed, Program),
) -> Option<ThunkId> {
    if pasts.iter().any(|past| past.provenance.is_vouched()) {
        return None;
    }
    // The executable of an earlier release always differs, and its data must open all the same.
    let has_only_bodies = pasts.iter().all(|past| {
        let is_same_file = past.provenance.program().is_none() && code.has_thunks() && past.code == *code;
        is_same_file || past.provenance.is_of_earlier_release(&*store.disk)
    });
    let edited = BTreeSet::from_iter(pasts.iter().flat_map(|past| code.edited_since(&past.code)));
    let found = records.find(|record| match has_only_bodies {
        true => edited.contains(&record.1.call.thunk),
        false => !pasts
            .iter()
            .any(|past| past.provenance.reproduces(Some(program.build), *record)),
    });
    found.map(|(_, transaction)| transaction.call.thunk.clone())
}

/// Combines how far each group is flushed. Lost versions do not count, since they replay nothing.
fn flushed(stores: &[Opened], combine: fn(Hlc, Hlc) -> Hlc) -> Bounds {
    let mut all = Bounds::new();
    for store in stores {
        for (group, bound) in store
            .flushed()
            .into_iter()
            .filter(|(group, _)| !store.lost.contains(group))
        {
            all.insert(group, all.get(&group).map_or(bound, |other| combine(*other, bound)));
        }
    }
    all
}

/// The records above these bounds of which no journal has a result, once for each log.
fn without_result<'a>(stores: &'a [Opened], above: &'a Bounds) -> impl Iterator<Item = (Timestamp, &'a Transaction)> {
    let records = stores
        .iter()
        .flat_map(|store| unjournalled(&store.recovered, above, store.notes.journal()));
    records.filter(|(at, _)| !stores.iter().any(|store| store.notes.journal().has(*at)))
}

/// Gives each replica the results of all, because one may have answered what the others have not
/// run.
fn pool_journals(stores: &[Opened]) -> Result<(), StoreError> {
    for store in stores {
        let lowest = store.flushed().into_values().min().unwrap_or_default();
        for other in stores.iter().filter(|other| other.identity != store.identity) {
            let mut from = Some(JournalCursor::default());
            while let Some(cursor) = from {
                let page = other.notes.journal().page(lowest, cursor, PAGE_BYTES_MAX)?;
                store.notes.journal().adopt(page.results);
                from = page.next;
            }
        }
    }
    Ok(())
}
