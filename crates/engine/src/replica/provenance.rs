//! Which program has run the records in a replica's log.
//!
//! A result that may have been acknowledged is never computed again by other code. So whoever runs
//! such a record a second time needs evidence that the code is the same: the record's build, or
//! this file. Only an operator can vouch for code without that. See
//! `docs/internals/storage.md#the-journal`. Tests: `tests/advice/`.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use super::deployed::Deployed;
use super::identity::{load_sealed, save_sealed};
use super::legacy::predates_provenance;
use super::notes::Notes;
use plimsoll_core::codec::encode_plain;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Transaction;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const FILE: (&str, [u8; 8]) = ("provenance", *b"proven01");

/// A program that opens a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Program {
    /// The hash of its executable. By this an offline tool recognises a build that has a name.
    pub executable: u64,
    /// A node's build. That of an embedded database appears in no record.
    pub build: Build,
}

impl Program {
    /// The program with this registry, in the executable with this hash.
    pub fn of(registry: &Registry, executable: u64) -> Self {
        let build = registry.build().unwrap_or_else(|| {
            let mut bytes = Vec::new();
            encode_plain(&(executable, Deployed::of(registry, executable)), &mut bytes);
            Build::of_hash(xxh3_64(&bytes))
        });
        Self { executable, build }
    }
}

/// The program that has opened a replica last, and the records that are its own. The default knows
/// of none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Provenance {
    program: Option<Program>,
    /// All records above this bound were logged under that program.
    since: Hlc,
    /// Earlier records that had no result when it took over, so that it has run them.
    inherited: BTreeSet<Timestamp>,
    /// Whether the next program may run every record that has no result.
    is_vouched: bool,
}

impl Provenance {
    /// That of a program which takes over a log with no record above `since`.
    pub fn new(program: Program, since: Hlc, inherited: BTreeSet<Timestamp>) -> Self {
        Self {
            program: Some(program),
            since,
            inherited,
            is_vouched: false,
        }
    }

    /// Reads it from `disk`. A missing or damaged file shows nothing.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn load(disk: &dyn Disk) -> Result<Self, StoreError> {
        match load_sealed(disk, FILE, "it names no program", Some) {
            Err(error) if error.is_damage() => Ok(Self::default()),
            loaded => loaded.map(Option::unwrap_or_default),
        }
    }

    /// Notes on `disk` that an operator vouches for the next program that starts there.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn vouch(disk: &dyn Disk) -> Result<(), StoreError> {
        let vouched = Self {
            is_vouched: true,
            ..Self::load(disk)?
        };
        save_sealed(disk, FILE, &vouched)
    }

    /// Whether an operator has done so.
    pub fn is_vouched(&self) -> bool {
        self.is_vouched
    }

    /// The program that has opened the replica last, if that is known.
    pub fn program(&self) -> Option<Program> {
        self.program
    }

    /// Whether the replica on `disk` was last opened by a release that kept no such file.
    pub fn is_of_earlier_release(&self, disk: &dyn Disk) -> bool {
        self.program.is_none() && predates_provenance(disk)
    }

    /// Whether `build` gives a record the result that it had before.
    pub fn reproduces(&self, build: Option<Build>, (at, transaction): (Timestamp, &Transaction)) -> bool {
        let (is_last, mark) = (
            self.program.is_some_and(|last| Some(last.build) == build),
            transaction.header.build,
        );
        mark.is_none() && !transaction.call.is_of_program()
            || mark.map_or(is_last && at.hlc > self.since, |mark| Some(mark) == build)
            || is_last && self.inherited.contains(&at)
    }

    /// Replaces this one by that of the program which starts now, as far as that differs.
    ///
    /// # Errors
    ///
    /// The medium fails. A full disk is no error, because a replica must start on one.
    pub fn hand_over(&self, mut next: Self, disk: &dyn Disk, notes: &mut Notes) -> Result<(), StoreError> {
        let build = |of: &Self| of.program.map(|program| program.build);
        if self.is_vouched {
            notes.retry_poison();
        } else if self.program == next.program {
            return Ok(());
        } else if build(self) == build(&next) {
            (next.since, next.inherited) = (self.since, self.inherited.clone());
        }
        // From now on the earlier program cannot be asked for these results.
        notes.journal().sync();
        match save_sealed(disk, FILE, &next) {
            // The old file would claim the new program's records.
            Err(StoreError::Full { .. }) if *self != Self::default() => {
                let removed = disk.remove(FILE.0).and_then(|()| disk.sync());
                removed.map_err(|error| StoreError::of_medium(disk, FILE.0, "remove", error))
            }
            Err(StoreError::Full { .. }) => Ok(()),
            saved => saved,
        }
    }
}
