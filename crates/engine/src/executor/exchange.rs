//! Snapshots from replica to replica: how a driver carries out the effects that send and receive a
//! checkpoint.
//!
//! This is the driver's side of a snapshot transfer (`docs/internals/protocol.md#catching-up`). The
//! core decides when a node asks for which piece. The contract stands at the head of
//! [`protocol`](plimsoll_protocol). Tests: `tests/checkpoint.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assembly::{Assembly, ChunkError, Progress};
use super::checkpoint::Checkpoint;
use super::chunk::{Chunk, ChunkCursor};
use plimsoll_core::handoff::{ChunkTaken, PIECES_IN_FLIGHT, SnapshotRequest};
use plimsoll_core::time::Hlc;
use plimsoll_store::{DiskVersions, History, MemoryVersions, StoreError, Versions};

/// The checkpoint whose pieces are sent to other replicas.
#[derive(Clone, Debug)]
pub struct SnapshotSource<V = MemoryVersions> {
    kept: Option<Arc<Checkpoint<V>>>,
}

/// A piece of a checkpoint that can still be read while evaluation continues.
#[derive(Clone, Debug)]
pub struct UnreadPiece<V> {
    checkpoint: Arc<Checkpoint<V>>,
    cursor: ChunkCursor,
}

impl<V: History> UnreadPiece<V> {
    /// Reads the piece and returns its bytes, about `bytes_max` at most.
    pub fn read(&self, bytes_max: usize) -> V::Checked<Vec<u8>> {
        let piece = self.checkpoint.chunk_found(&self.cursor, bytes_max);
        self.checkpoint.versions().checked(piece.to_bytes())
    }
}

impl<V> Default for SnapshotSource<V> {
    fn default() -> Self {
        Self { kept: None }
    }
}

impl<V: History> SnapshotSource<V> {
    /// Returns the piece that answers a request. If the request names the checkpoint that is kept,
    /// this is the piece at the requested place. Otherwise it is the first piece of a checkpoint
    /// that the receiver can use. Returns `None` if there is no such checkpoint.
    ///
    /// `flushed` returns a flushed checkpoint. It is called if the kept one is of no use, and its
    /// checkpoint is kept from then on. `bytes_max` is how large the piece may be.
    pub fn piece(
        &mut self,
        request: &SnapshotRequest,
        bytes_max: usize,
        flushed: impl FnOnce() -> Option<Checkpoint<V>>,
    ) -> Option<V::Checked<Vec<u8>>> {
        self.find(request, flushed).map(|piece| piece.read(bytes_max))
    }

    /// Returns the same piece, without reading it.
    pub fn find(
        &mut self,
        request: &SnapshotRequest,
        flushed: impl FnOnce() -> Option<Checkpoint<V>>,
    ) -> Option<UnreadPiece<V>> {
        self.kept
            .take_if(|kept| kept.bound() <= request.above || kept.versions().failure().is_some());
        if self.kept.is_none() {
            let flushed = flushed().filter(|flushed| flushed.bound() > request.above);
            self.kept = flushed.map(Arc::new);
        }
        let checkpoint = Arc::clone(self.kept.as_ref()?);
        let asked = request.bound.filter(|bound| *bound == checkpoint.bound());
        // With a cursor that no replica has written, the pieces begin anew. The receiver finds that
        // it has them already.
        let cursor = asked.and_then(|_| ChunkCursor::from_bytes(&request.cursor));
        let cursor = cursor.unwrap_or_default();
        Some(UnreadPiece { checkpoint, cursor })
    }

    /// Keeps this checkpoint from now on.
    pub fn keep(&mut self, checkpoint: Checkpoint<V>) {
        self.kept = Some(Arc::new(checkpoint));
    }

    /// Forgets the checkpoint that is kept, because no replica has asked for it for long.
    pub fn forget(&mut self) {
        self.kept = None;
    }
}

/// The checkpoint that is being received.
#[derive(Clone, Debug)]
pub struct SnapshotIntake<V = MemoryVersions> {
    stage: Stage<V>,
    /// Pieces that have overtaken the one that is next, by their first entries.
    early: BTreeMap<u64, Chunk>,
}

#[derive(Clone, Debug)]
enum Stage<V> {
    Nothing,
    Pieces(Assembly<V>),
    Complete(Checkpoint<V>),
}

impl<V> Default for SnapshotIntake<V> {
    fn default() -> Self {
        Self {
            stage: Stage::Nothing,
            early: BTreeMap::new(),
        }
    }
}

impl SnapshotIntake<DiskVersions> {
    /// Writes the pieces in memory to the disk, if they have at least `bytes_min` bytes. So a
    /// snapshot may be larger than memory. What is written counts only once the whole is installed.
    ///
    /// # Errors
    ///
    /// The medium fails or is full.
    pub(crate) fn spill(&mut self, bytes_min: u64) -> Result<(), StoreError> {
        match &mut self.stage {
            Stage::Pieces(assembly) => assembly.spill(bytes_min),
            Stage::Nothing | Stage::Complete(_) => Ok(()),
        }
    }
}

impl<V: Versions> SnapshotIntake<V> {
    /// Adds a piece. `empty` returns empty versions for the first piece of a checkpoint. Pieces
    /// that were received before that are then gone.
    ///
    /// # Errors
    ///
    /// `empty` has failed. Nothing is left of the pieces that were received.
    pub fn add<E>(&mut self, bytes: &[u8], empty: impl FnOnce() -> Result<V, E>) -> Result<ChunkTaken, E> {
        let Ok(chunk) = Chunk::from_bytes(bytes) else {
            return Ok(self.refuse());
        };
        let bound = chunk.heading().bound;
        let (first, _) = chunk.extent();
        let begun = match std::mem::replace(&mut self.stage, Stage::Nothing) {
            Stage::Pieces(assembly) if assembly.heading() == Some(chunk.heading()) => Some(assembly),
            // A complete checkpoint stays complete, whatever piece comes late.
            Stage::Complete(complete) if complete.heading_found() == *chunk.heading() => {
                self.stage = Stage::Complete(complete);
                return Ok(ChunkTaken::Complete { bound });
            }
            _ => None,
        };
        let mut assembly = match begun {
            Some(assembly) => assembly,
            None if first == 0 => {
                self.early.clear();
                Assembly::over(empty()?)
            }
            None => return Ok(self.refuse()),
        };
        self.early.insert(first, chunk);
        let mut added = Ok(assembly.progress());
        while let Ok(progress) = &added
            && let Some(next) = self.early.first_entry().filter(|next| *next.key() <= progress.received)
        {
            added = assembly.add(next.remove());
        }
        if self.early.len() >= PIECES_IN_FLIGHT {
            self.early.pop_last();
        }
        Ok(match added {
            Ok(progress) => match progress.next {
                Some(next) => {
                    self.stage = Stage::Pieces(assembly);
                    ChunkTaken::More {
                        bound,
                        next: next.to_bytes(),
                    }
                }
                None => self.complete(assembly),
            },
            Err(error) => {
                tracing::warn!(%error, "ignoring an unusable snapshot chunk");
                self.refuse()
            }
        })
    }

    fn complete(&mut self, assembly: Assembly<V>) -> ChunkTaken {
        match assembly.finish() {
            Ok(checkpoint) => {
                let bound = checkpoint.bound();
                self.stage = Stage::Complete(checkpoint);
                ChunkTaken::Complete { bound }
            }
            Err(error @ ChunkError::Damaged { .. }) => {
                tracing::warn!(%error, "discarding a received snapshot");
                self.refuse()
            }
            Err(error) => unreachable!("all pieces are there: {error}"),
        }
    }

    /// Discards the pieces that were received.
    pub fn discard(&mut self) {
        *self = Self::default();
    }

    /// The bound of the checkpoint of which pieces are missing, and how far it has come.
    pub(crate) fn progress(&self) -> Option<(Hlc, Progress)> {
        let Stage::Pieces(assembly) = &self.stage else {
            return None;
        };
        Some((assembly.heading()?.bound, assembly.progress()))
    }

    fn refuse(&mut self) -> ChunkTaken {
        self.discard();
        ChunkTaken::Refused
    }

    /// Returns the checkpoint that was received, and keeps nothing of it.
    ///
    /// # Panics
    ///
    /// Panics if the checkpoint at `bound` is not complete.
    pub fn take(&mut self, bound: Hlc) -> Checkpoint<V> {
        match std::mem::replace(&mut self.stage, Stage::Nothing) {
            Stage::Complete(checkpoint) if checkpoint.bound() == bound => checkpoint,
            _ => panic!("no complete checkpoint at {bound} is there"),
        }
    }
}
