//! A file for redb. Every block is verified when it is read.
//!
//! redb keeps a checksum of every page, but checks it only when it repairs a file after a crash. It
//! trusts everything else that it reads. So this module keeps a sum of every 4 KiB block beside the
//! file, in `NAME.sums`. A block that does not match its sum is an error and never a value. The sum
//! includes the number of the block. So a block that was written to another place does not match,
//! and neither does an older block if the last write was lost.
//!
//! **Header last.** Block 0 is redb's header. It has two commit slots with checksums of their own,
//! and a byte without a checksum which says which slot counts. redb overwrites it in place. Here it
//! is held back until the sync, which does three steps:
//!
//! 1. It makes all other blocks durable, and their sums.
//! 2. It then makes the header durable beside the sums, under the next number. Of two places there,
//!    it uses the one with the older header.
//! 3. It then writes the header into block 0, and makes that durable too.
//!
//! The header beside the sums is the one that counts. Block 0 is a copy, which shows that it is the
//! last one.
//!
//! **Crash.** Until step 2 is done, the last header stands, with its number. Afterwards the new one
//! stands. So a header is there only if every block written before it is there, with its sum.
//! redb's two-phase commit is not needed for this. redb writes no page that the last header leads
//! to (copy on write), so nothing in step 1 touches these pages. The other entries in a sector of
//! sums are written again unchanged. A crash may leave blocks that do not match their sums. No
//! header leads to them, and redb writes them before it reads them. A block whose sum was never
//! written is zeros.
//!
//! **Lost writes.** A crash leaves in block 0 the last header or the one before. Any other block 0
//! shows that the last header beside the sums was lost, or that block 0 is damaged. redb would go
//! back to an older commit, so that is an error. A header that was lost in block 0 is written
//! again. Two losses remain unnoticed: that of a block *and* its sum, and that of the header in
//! both places.
//!
//! **Creation.** Until redb has written its magic number, a file counts as empty, and is begun
//! again.
//!
//! *Cost*: one sync of redb takes four syncs of the medium, or two if only the header was written.
//! So a commit in two phases takes six. Each block takes 8 bytes of memory, which are read when the
//! file is opened. Tests: `tests/store/blocks.rs`, and with redb `tests/store/verified.rs`.

mod sidecar;
mod sums;

use std::io;
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use redb::{BackendError, StorageBackend};

use self::sidecar::{Block, Sidecar, Slot};
use self::sums::Sums;
use super::{Disk, File};
use crate::StoreError;

/// The unit of verification. A page of redb is one or more blocks.
const BLOCK_BYTES: u64 = 4096;

const BLOCK_LEN: usize = BLOCK_BYTES as usize;

/// A file with verified blocks. Clones are handles of the same file.
///
/// redb takes one handle, and reports only that there was a failure. Another handle, kept aside,
/// says [which failure](VerifiedBackend::failure).
#[derive(Clone, Debug)]
pub struct VerifiedBackend {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The name of the file in errors.
    path: String,
    data: Arc<dyn File>,
    sidecar: Sidecar,
    state: RwLock<State>,
    /// The lock of the thread that syncs. Only one thread syncs at a time.
    syncing: Mutex<()>,
}

#[derive(Debug)]
struct State {
    len: u64,
    /// Whether anything but the header was written since the last sync.
    data_is_new: bool,
    sums: Sums,
    /// Block 0 as redb sees it, and whether it was written since the last sync.
    header: Block,
    header_is_new: bool,
    /// The number of the last durable header.
    sequence: u64,
    failure: Option<StoreError>,
}

impl VerifiedBackend {
    /// Opens the file of this name and its sums, and creates them if they do not exist.
    ///
    /// If a crash has left a header and its copy different, the function corrects and syncs them.
    ///
    /// # Errors
    ///
    /// - [`StoreError::Damaged`]: the file does not match its sums, as far as that is visible
    ///   without reading all of it.
    /// - [`StoreError::Future`]: a later version wrote the sums.
    /// - [`StoreError::Full`] and [`StoreError::Medium`].
    pub fn open(disk: &dyn Disk, name: &str) -> Result<Self, StoreError> {
        let path = format!("{}/{name}", disk.path());
        let sums_name = format!("{name}.sums");
        let failed = |action| {
            let path = &path;
            move |error| StoreError::of_file(path, action, error)
        };
        let data = disk.open(name).map_err(failed("open the file"))?;
        let sums = disk.open(&sums_name).map_err(failed("open the checksum file"))?;
        disk.sync().map_err(failed("sync the directory"))?;
        let sidecar = Sidecar::new(format!("{path}.sums"), sums);
        let state = match State::read(&path, &*data, &sidecar)? {
            Some(state) => state,
            None => State::create(&path, &*data, &sidecar)?,
        };
        Ok(Self {
            shared: Arc::new(Shared {
                path,
                data,
                sidecar,
                state: RwLock::new(state),
                syncing: Mutex::new(()),
            }),
        })
    }

    /// The first failure, after which nothing is written any more. None if nothing has failed.
    pub fn failure(&self) -> Option<StoreError> {
        self.shared.read_state().failure.clone()
    }
}

impl State {
    /// Reads the state of the files, and corrects it after a crash. Returns `None` if the file has
    /// not begun.
    fn read(path: &str, data: &dyn File, sidecar: &Sidecar) -> Result<Option<Self>, StoreError> {
        let failed = |action| move |error| StoreError::of_file(path, action, error);
        let damaged = |place: &str, reason: &str| StoreError::Damaged {
            file: path.to_owned(),
            place: place.to_owned(),
            reason: reason.to_owned(),
        };
        let len = data.len().map_err(failed("read the file size"))?;
        let mut copy = Block::default();
        if len >= BLOCK_BYTES {
            data.read(0, &mut *copy.0).map_err(failed("read block 0"))?;
        }
        let Some(slots) = sidecar.read_slots()? else {
            if copy.is_zero() {
                return Ok(None);
            }
            return Err(damaged("the header", "the file is not empty, but has no checksums"));
        };
        let Some(last) = slots.last else {
            if copy.is_zero() {
                return Ok(None);
            }
            return Err(damaged(
                "the header",
                "neither header slot in the checksum file is valid",
            ));
        };
        if last.header.is_begun() && (len == 0 || !len.is_multiple_of(BLOCK_BYTES)) {
            return Err(damaged(
                "the end",
                &format!("it has {len} bytes, a size that was never recorded"),
            ));
        }
        if !copy.is_mixed_of(&last.header, &slots.before.unwrap_or_default()) {
            let reason = "block 0 is neither the last header nor the one before: one of them was lost or changed";
            return Err(damaged("the header", reason));
        }
        if !last.header.is_begun() {
            return Ok(None);
        }
        let sums = sidecar.read_sums(len / BLOCK_BYTES)?;
        if copy != last.header {
            // The header may be only in the cache, left by a failed sync and a process that
            // stopped. It must be durable before block 0 follows it.
            sidecar.renew_slot(&last)?;
        }
        // This is written in any case, because the content of block 0 may also be only in the
        // cache.
        data.write(0, &*last.header.0).map_err(failed("write block 0"))?;
        data.sync().map_err(failed("sync the file"))?;
        Ok(Some(Self {
            len,
            data_is_new: false,
            sums,
            header: last.header,
            header_is_new: false,
            sequence: last.sequence,
            failure: None,
        }))
    }

    /// Creates an empty file.
    fn create(path: &str, data: &dyn File, sidecar: &Sidecar) -> Result<Self, StoreError> {
        let failed = |action| move |error| StoreError::of_file(path, action, error);
        data.set_len(0).map_err(failed("empty the file"))?;
        data.sync().map_err(failed("sync the file"))?;
        sidecar.create()?;
        Ok(Self {
            len: 0,
            data_is_new: false,
            sums: Sums::default(),
            header: Block::default(),
            header_is_new: false,
            sequence: 0,
            failure: None,
        })
    }
}

impl Shared {
    fn read_state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().expect("nobody panics who holds the state")
    }

    fn write_state(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().expect("nobody panics who holds the state")
    }

    /// Locks the state to change it. It fails once anything has failed.
    fn change(&self) -> io::Result<RwLockWriteGuard<'_, State>> {
        let state = self.write_state();
        match &state.failure {
            None => Ok(state),
            Some(failure @ StoreError::Full { .. }) => {
                Err(io::Error::new(io::ErrorKind::StorageFull, failure.to_string()))
            }
            Some(failure) => Err(io::Error::other(format!(
                "writes are disabled after an earlier failure: {failure}"
            ))),
        }
    }

    /// Keeps the first failure. Returns the error for redb.
    fn fail(&self, state: &mut State, action: &'static str, error: io::Error) -> io::Error {
        let told = io::Error::new(error.kind(), error.to_string());
        state
            .failure
            .get_or_insert_with(|| StoreError::of_file(&self.path, action, error));
        told
    }

    /// Reads whole blocks, and verifies each.
    fn read_blocks(&self, state: &State, first: u64, buffer: &mut [u8]) -> Result<(), ReadFailure> {
        self.data
            .read(first * BLOCK_BYTES, buffer)
            .map_err(ReadFailure::Medium)?;
        for (block, bytes) in (first..).zip(buffer.as_chunks_mut::<BLOCK_LEN>().0) {
            if block == 0 {
                bytes.copy_from_slice(&*state.header.0);
            } else {
                state
                    .sums
                    .verify(block, bytes)
                    .map_err(|reason| ReadFailure::Damage { block, reason })?;
            }
        }
        Ok(())
    }

    fn read(&self, state: &State, offset: u64, out: &mut [u8]) -> Result<(), ReadFailure> {
        let end = offset.saturating_add(out.len() as u64);
        if end > state.len {
            let reason = format!("cannot read up to byte {end}: the file has only {} bytes", state.len);
            return Err(ReadFailure::Beyond(reason));
        }
        let first = offset / BLOCK_BYTES;
        if offset.is_multiple_of(BLOCK_BYTES) && out.len().is_multiple_of(BLOCK_LEN) {
            return self.read_blocks(state, first, out);
        }
        let blocks = (end.div_ceil(BLOCK_BYTES) - first) as usize;
        let mut whole = vec![0; blocks * BLOCK_LEN];
        self.read_blocks(state, first, &mut whole)?;
        let from = (offset % BLOCK_BYTES) as usize;
        out.copy_from_slice(&whole[from..from + out.len()]);
        Ok(())
    }

    fn write(&self, state: &mut State, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = offset.saturating_add(bytes.len() as u64);
        if end > state.len {
            let reason = format!("cannot write up to byte {end}: the file has only {} bytes", state.len);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        // The header is the only block that is written in parts.
        let in_header = offset.min(BLOCK_BYTES)..end.min(BLOCK_BYTES);
        let (header, blocks) = bytes.split_at((in_header.end - in_header.start) as usize);
        if !header.is_empty() {
            state.header.0[in_header.start as usize..in_header.end as usize].copy_from_slice(header);
            state.header_is_new = true;
        }
        let offset = offset.max(BLOCK_BYTES);
        if !offset.is_multiple_of(BLOCK_BYTES) || !blocks.len().is_multiple_of(BLOCK_LEN) {
            let reason = format!("{} bytes at offset {offset} are not block-aligned", blocks.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        if !blocks.is_empty() {
            state.data_is_new = true;
            self.data.write(offset, blocks)?;
            for (block, bytes) in (offset / BLOCK_BYTES..).zip(blocks.as_chunks::<BLOCK_LEN>().0) {
                state.sums.set(block, bytes);
            }
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), (&'static str, io::Error)> {
        let (data_is_new, sums, header) = {
            let mut state = self.change().map_err(|error| ("sync the file", error))?;
            let data_is_new = std::mem::take(&mut state.data_is_new);
            let header = std::mem::take(&mut state.header_is_new).then(|| Slot {
                sequence: state.sequence + 1,
                header: state.header.clone(),
            });
            (data_is_new, state.sums.take_changes(), header)
        };
        // Only further syncs are locked out in the meantime. What is written from here on belongs
        // to the next sync.
        if data_is_new {
            self.data.sync().map_err(|error| ("sync the file", error))?;
        }
        if !sums.is_empty() {
            self.sidecar.write_sums(&sums)?;
        }
        if let Some(slot) = header {
            self.sidecar.write_slot(&slot)?;
            let copied = self.data.write(0, &*slot.header.0);
            copied
                .and_then(|()| self.data.sync())
                .map_err(|error| ("write the header", error))?;
            self.write_state().sequence = slot.sequence;
        }
        Ok(())
    }
}

/// Why a read failed.
enum ReadFailure {
    /// The file ends before the wanted bytes. Nothing has failed.
    Beyond(String),
    Medium(io::Error),
    Damage {
        block: u64,
        reason: String,
    },
}

impl StorageBackend for VerifiedBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.shared.read_state().len)
    }

    /// Fails with [`io::ErrorKind::InvalidData`] if a block does not match its sum. `out` must then
    /// not be used, and [`VerifiedBackend::failure`] says more. Blocks that match can still be
    /// read.
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let result = self.shared.read(&self.shared.read_state(), offset, out);
        let Err(failure) = result else {
            return Ok(());
        };
        out.fill(0);
        match failure {
            ReadFailure::Beyond(reason) => Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason).into()),
            ReadFailure::Medium(error) => {
                let state = &mut self.shared.write_state();
                Err(self.shared.fail(state, "read the file", error).into())
            }
            ReadFailure::Damage { block, reason } => {
                let damage = StoreError::Damaged {
                    file: self.shared.path.clone(),
                    place: format!("the block at byte {}", block * BLOCK_BYTES),
                    reason,
                };
                let told = io::Error::new(io::ErrorKind::InvalidData, damage.to_string());
                self.shared.write_state().failure.get_or_insert(damage);
                Err(told.into())
            }
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.shared.change()?;
        if !len.is_multiple_of(BLOCK_BYTES) {
            let reason = format!("{len} bytes are not a whole number of blocks");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason).into());
        }
        if let Err(error) = self.shared.data.set_len(len) {
            return Err(self.shared.fail(&mut state, "resize the file", error).into());
        }
        state.len = len;
        state.data_is_new = true;
        state.sums.set_blocks(len / BLOCK_BYTES);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let _one = self.shared.syncing.lock().expect("nobody panics who syncs");
        self.shared.sync().map_err(|(action, error)| {
            let state = &mut self.shared.write_state();
            self.shared.fail(state, action, error).into()
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.shared.change()?;
        let written = self.shared.write(&mut state, offset, data);
        written.map_err(|error| self.shared.fail(&mut state, "write the file", error).into())
    }
}
