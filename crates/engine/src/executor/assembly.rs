//! Puts the pieces of a checkpoint together again.
//!
//! This is the receiving side of a snapshot transfer (`docs/internals/protocol.md#catching-up`). No
//! part of an assembly is used before the hash of the whole equals that of the heading. Tests:
//! `tests/checkpoint.rs`.

use super::checkpoint::{Checkpoint, Entry, EntryHasher, Heading};
use super::chunk::{Chunk, ChunkCursor};
use super::digest::DigestFold;
use super::outcomes::Outcomes;
use plimsoll_core::groups::keys::original_of;
use plimsoll_core::limits::{KEY_BYTES_MAX, OUTPUT_BYTES_MAX, VALUE_BYTES_MAX};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Outcome;
use plimsoll_store::versions::{DiskVersions, Standing};
use plimsoll_store::{MemoryVersions, StoreError, Versions};

/// A checkpoint that is being received.
#[derive(Clone, Debug)]
pub struct Assembly<V = MemoryVersions> {
    /// The heading of the first piece; none before that piece came.
    heading: Option<Heading>,
    /// The place of the next entry.
    next: ChunkCursor,
    hasher: EntryHasher,
    versions: V,
    outcomes: Outcomes,
}

/// How far an assembly has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Where the piece that is needed now begins; absent when all pieces are there. It may come
    /// from any replica whose checkpoint has the same heading.
    pub next: Option<ChunkCursor>,
    /// How many entries were received.
    pub received: u64,
    /// How many entries the checkpoint has.
    pub entries: u64,
}

/// Why a piece was refused, or a checkpoint not finished. A refused piece changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChunkError {
    /// The piece belongs to another checkpoint.
    #[error(
        "received a chunk of the checkpoint at {} (hash {:016x}) while receiving the one at {} (hash {:016x}); \
         request that one, or restart the transfer", found.bound, found.hash, expected.bound, expected.hash
    )]
    OtherCheckpoint {
        /// The heading of the checkpoint that is being received.
        expected: Box<Heading>,
        /// The heading of the piece.
        found: Box<Heading>,
    },
    /// Earlier pieces are missing.
    #[error(
        "ignored a checkpoint chunk that starts at entry {found}, because entry {expected} is next; request the \
         missing entries first"
    )]
    Gap {
        /// The entry that comes next.
        expected: u64,
        /// The first entry of the piece.
        found: u64,
    },
    /// The content of the piece is not possible.
    #[error("invalid checkpoint chunk: {reason}; ask another replica")]
    Malformed {
        /// What is wrong with it.
        reason: &'static str,
    },
    /// Not all pieces are there.
    #[error("incomplete checkpoint: received {received} of {entries} entries")]
    Incomplete {
        /// How many entries were received.
        received: u64,
        /// How many entries the checkpoint has; 0 if no piece has said it yet.
        entries: u64,
    },
    /// The pieces do not make the checkpoint that they name.
    #[error("corrupt checkpoint: the chunks hash to {computed:016x}, expected {expected:016x}; restart the transfer")]
    Damaged {
        /// The hash in the heading.
        expected: u64,
        /// The hash of the received entries.
        computed: u64,
    },
}

impl Assembly {
    /// An assembly that has received nothing. Its versions will be in memory.
    pub fn new() -> Self {
        Self::over(MemoryVersions::default())
    }
}

impl Default for Assembly {
    fn default() -> Self {
        Self::new()
    }
}

impl Assembly<DiskVersions> {
    /// Writes the entries in memory to the disk, if they have at least `bytes_min` bytes.
    pub(super) fn spill(&mut self, bytes_min: u64) -> Result<(), StoreError> {
        if self.outcomes.unflushed_bytes() + self.versions.unflushed_bytes() >= bytes_min {
            let flush = self.outcomes.begin_flush(&mut self.versions, Standing::default());
            self.outcomes.end_flush(&mut self.versions, flush.write())?;
        }
        Ok(())
    }
}

impl<V: Versions> Assembly<V> {
    /// An assembly that has received nothing. `versions` must be empty.
    pub fn over(versions: V) -> Self {
        assert_eq!(versions.evaluated(), Hlc::ZERO, "the versions are not empty");
        Self {
            heading: None,
            next: ChunkCursor::default(),
            hasher: EntryHasher::default(),
            versions,
            outcomes: Outcomes::default(),
        }
    }

    /// What the pieces say of the whole; absent before the first piece.
    pub fn heading(&self) -> Option<&Heading> {
        self.heading.as_ref()
    }

    /// Adds a piece. A piece that is already there changes nothing. If a part of it is there, the
    /// rest is taken.
    ///
    /// # Errors
    ///
    /// The piece is of another checkpoint, lies behind a gap, or cannot come from any replica. It
    /// changed nothing, and the assembly can continue.
    pub fn add(&mut self, chunk: Chunk) -> Result<Progress, ChunkError> {
        let heading = chunk.heading;
        match &self.heading {
            None => check_heading(&heading)?,
            Some(expected) if *expected != heading => {
                return Err(ChunkError::OtherCheckpoint {
                    expected: Box::new(*expected),
                    found: Box::new(heading),
                });
            }
            Some(_) => {}
        }
        let fresh = self.fresh_entries(chunk)?;
        if self.heading.is_none() {
            self.heading = Some(heading);
            self.versions.collect(heading.oldest);
        }
        for entry in fresh {
            self.take(entry);
        }
        Ok(self.progress())
    }

    pub(super) fn progress(&self) -> Progress {
        let (received, entries) = (self.next.first, self.heading.map_or(0, |heading| heading.entries));
        Progress {
            next: (received < entries).then(|| self.next.clone()),
            received,
            entries,
        }
    }

    /// Returns the checkpoint.
    ///
    /// # Errors
    ///
    /// Pieces are missing, or the received entries are not those that the heading names. Begin
    /// anew.
    pub fn finish(mut self) -> Result<Checkpoint<V>, ChunkError> {
        let received = self.next.first;
        let heading = match self.heading {
            Some(heading) if received == heading.entries => heading,
            heading => {
                let entries = heading.map_or(0, |heading| heading.entries);
                return Err(ChunkError::Incomplete { received, entries });
            }
        };
        let computed = self.hasher.finish(&heading);
        if computed != heading.hash {
            return Err(ChunkError::Damaged {
                expected: heading.hash,
                computed,
            });
        }
        self.versions.set_evaluated(heading.bound);
        let digest = DigestFold::resume(heading.noted, heading.fold);
        Ok(Checkpoint::new(self.versions, self.outcomes, digest, heading.last))
    }

    /// Returns the entries of a piece that are not there yet, after it has checked each of them.
    fn fresh_entries(&self, chunk: Chunk) -> Result<impl Iterator<Item = Entry> + use<V>, ChunkError> {
        let malformed = |reason| Err(ChunkError::Malformed { reason });
        let received = self.next.first;
        if chunk.end() > chunk.heading.entries {
            return malformed("it has more entries than the whole checkpoint");
        }
        if chunk.entries.is_empty() && received < chunk.heading.entries {
            return malformed("it is empty, but the checkpoint is not");
        }
        if chunk.first > received {
            return Err(ChunkError::Gap {
                expected: received,
                found: chunk.first,
            });
        }
        // A piece has far fewer entries than a `usize` counts. If the difference is larger, no
        // entry of the piece is new.
        let there = usize::try_from(received - chunk.first).unwrap_or(usize::MAX);
        let mut before = self.next.after.clone();
        for entry in chunk.entries.iter().skip(there) {
            let place = entry.place();
            if place <= before {
                return malformed("its entries are not in order");
            }
            before = place;
            if let Err(reason) = check_entry(entry, &chunk.heading) {
                return malformed(reason);
            }
        }
        Ok(chunk.entries.into_iter().skip(there))
    }

    fn take(&mut self, entry: Entry) {
        self.hasher.add(&entry);
        self.next.first += 1;
        self.next.after = entry.place();
        match entry {
            Entry::Version { key, at, value } => self.versions.put(key, at, value),
            Entry::Outcome { id, ended } => self.outcomes.insert(id, ended),
        }
    }
}

fn check_heading(heading: &Heading) -> Result<(), ChunkError> {
    let is_sound =
        heading.oldest <= heading.bound && heading.noted <= heading.bound && heading.last.hlc <= heading.bound.next();
    if is_sound {
        Ok(())
    } else {
        let reason = "the bounds in its heading contradict each other";
        Err(ChunkError::Malformed { reason })
    }
}

/// Checks whether evaluation could have left this entry: a replica that holds it may have to send
/// it to others.
fn check_entry(entry: &Entry, heading: &Heading) -> Result<(), &'static str> {
    match entry {
        Entry::Version { at, .. } if *at > heading.last => Err("a version lies above the last record"),
        Entry::Outcome { ended, .. } if ended.effective > heading.last => Err("an outcome lies above the last record"),
        Entry::Version { key, .. } if original_of(key).as_ref().unwrap_or(key).as_bytes().len() > KEY_BYTES_MAX => {
            Err("a key is too long")
        }
        Entry::Version { value: Some(value), .. } if value.as_bytes().len() > VALUE_BYTES_MAX => {
            Err("a value is too large")
        }
        Entry::Outcome { ended, .. } => match &ended.outcome {
            Outcome::Committed(output) if output.as_bytes().len() > OUTPUT_BYTES_MAX => Err("an output is too large"),
            Outcome::Aborted(abort) if *abort != abort.clone().within_bounds() => Err("an abort message is too long"),
            Outcome::Committed(_) | Outcome::Aborted(_) => Ok(()),
        },
        Entry::Version { .. } => Ok(()),
    }
}
