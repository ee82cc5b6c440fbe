//! A simulated disk. In a crash it loses unsynced writes, in part and torn, and it has all other
//! faults that a disk can have.
//!
//! It is one medium with any number of handles. It is deterministic: the same seed and the same
//! calls give the same bytes and the same faults. `docs/internals/verification.md#crash-tests` says
//! which behaviour of a disk it assumes. Tests: `tests/store/disk.rs`, the suite for every disk,
//! and `tests/store/simulated.rs`.
//!
//! - `content`: the bytes of one file, seen and durable
//! - `medium`: files and names, operations, their faults, and what a crash leaves
//! - `fault`: the possible faults

mod content;
mod fault;
mod medium;

pub use content::SECTOR_BYTES;
pub use fault::{Fault, FaultRates};
pub use medium::Crash;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use self::medium::{FileId, Medium, stopped};
use super::{Disk, File, check_name};

/// A handle of a simulated disk. Clones are handles of the same disk.
///
/// After a [crash](SimulatedDisk::crash) the earlier handles are dead, because their process no
/// longer exists. Every call of them and of their files, reads too, returns an error and does
/// nothing. Methods of this type that are not in [`Disk`] are for tests, and work with any handle.
#[derive(Clone, Debug)]
pub struct SimulatedDisk {
    handle: Handle,
}

/// A medium, and the number of the machine's start in which this handle was made.
#[derive(Clone)]
struct Handle {
    medium: Arc<Mutex<Medium>>,
    start: u64,
}

impl Handle {
    fn new(medium: Medium) -> Self {
        let start = medium.starts;
        Self {
            medium: Arc::new(Mutex::new(medium)),
            start,
        }
    }

    fn medium(&self) -> MutexGuard<'_, Medium> {
        self.medium.lock().expect("nobody panics who holds the medium")
    }

    /// The medium, for a process. Returns an error if that process no longer exists.
    fn live(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let medium = self.medium();
        if medium.is_stopped || medium.starts != self.start {
            return Err(stopped());
        }
        Ok(medium)
    }
}

/// Shows which handle it is, and no bytes.
impl fmt::Debug for Handle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "start {} of the machine", self.start)
    }
}

impl SimulatedDisk {
    /// An empty disk without faults and with unlimited space. Every random choice on it comes from
    /// `seed`.
    pub fn new(seed: u64) -> Self {
        Self {
            handle: Handle::new(Medium::new(seed)),
        }
    }

    /// A copy of this disk as it is now, with all unsynced writes and planned faults. From here on
    /// both are independent. The copy records nothing.
    pub fn fork(&self) -> Self {
        Self {
            handle: Handle::new(self.handle.medium().fork()),
        }
    }

    /// Stops the machine and starts it again. Returns a handle of the disk as it is then. All other
    /// handles are dead.
    ///
    /// Everything that was synced is there. Unsynced writes may be there, as `crash` says, sector
    /// by sector. A file without a name is gone. Planned faults stay, except
    /// [`SimulatedDisk::crash_at`].
    pub fn crash(&self, crash: Crash) -> Self {
        self.handle.medium().crash(crash);
        self.reopen()
    }

    /// A handle that works, unless the machine is stopped.
    pub fn reopen(&self) -> Self {
        let start = self.handle.medium().starts;
        Self {
            handle: Handle {
                medium: Arc::clone(&self.handle.medium),
                start,
            },
        }
    }

    /// The number of operations so far: every write, change of length, sync, creation, renaming and
    /// removal. Reads do not count.
    pub fn operations(&self) -> u64 {
        self.handle.medium().operations
    }

    /// Stops the machine in the middle of operation number `operation`, counted from 1. This
    /// operation returns an error, and all handles are dead until the
    /// [crash](SimulatedDisk::crash). The crash draws which part of the operation is durable.
    ///
    /// # Panics
    ///
    /// Panics if that operation is past.
    pub fn crash_at(&self, operation: u64) {
        let past = self.operations();
        assert!(operation > past, "operation {operation} is past: there were {past}");
        self.handle.medium().stop_at = Some(operation);
    }

    /// From now on, keeps a copy of the disk in the middle of each operation, as
    /// [`SimulatedDisk::crash_at`] would leave it.
    ///
    /// *Cost*: a copy for every operation. The copies share the sectors, but not their index.
    pub fn record(&self) {
        self.handle.medium().recorded = Some(Vec::new());
    }

    /// The recorded copies, in the order of the operations. [`SimulatedDisk::operations`] of each
    /// is the number of its operation. The recording ends.
    pub fn recorded(&self) -> Vec<Self> {
        let recorded = self.handle.medium().recorded.take().unwrap_or_default();
        let handles = recorded.into_iter().map(Handle::new);
        handles.map(|handle| Self { handle }).collect()
    }

    /// The next operation that can have this fault has it. Several faults occur in the order in
    /// which they were injected.
    pub fn inject(&self, fault: Fault) {
        self.handle.medium().next_faults.push(fault);
    }

    /// Operation number `operation` has this fault, if it can. Reads are no operations: see
    /// [`SimulatedDisk::inject`].
    ///
    /// # Panics
    ///
    /// Panics if that operation is past, or if the fault is one of reads.
    pub fn inject_at(&self, operation: u64, fault: Fault) {
        let past = self.operations();
        assert!(operation > past, "operation {operation} is past: there were {past}");
        assert!(fault != Fault::SnapshotError, "a read has no number");
        self.handle.medium().planned_faults.insert(operation, fault);
    }

    /// From now on, every operation has faults by chance.
    pub fn set_rates(&self, rates: FaultRates) {
        self.handle.medium().rates = rates;
    }

    /// Inverts bit `bit`, from 0 to 7, of a durable byte. Returns whether this byte exists.
    ///
    /// Reads return the changed byte, unless the cache has a newer one that is not synced yet.
    pub fn flip(&self, name: &str, offset: u64, bit: u8) -> bool {
        self.handle.medium().flip(name, offset, bit)
    }

    /// Inverts a random durable bit. Returns the file, the offset and the bit, or `None` if nothing
    /// is durable.
    pub fn flip_any(&self) -> Option<(String, u64, u8)> {
        self.handle.medium().flip_any()
    }

    /// Limits the space. A write that needs more than `bytes` in total writes what fits, and then
    /// fails with [`io::ErrorKind::StorageFull`]. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.handle.medium().capacity = bytes;
    }

    /// Makes the disk [report](Disk::free_bytes) the space that is left of its capacity. Otherwise
    /// it fills up without a warning, as under a quota.
    pub fn tell_space(&self) {
        self.handle.medium().tells_space = true;
    }

    /// How many bytes of space the files take. Whole written sectors count, and holes do not. A
    /// removed file takes space until the names are synced.
    pub fn used(&self) -> u64 {
        self.handle.medium().used()
    }

    /// How often each fault really occurred, by its name: the faults by [`Fault::name`], and
    /// `full`, `bit flip`, `crash`, `unsynced sector lost`, `unsynced name lost`.
    pub fn faults(&self) -> BTreeMap<&'static str, u64> {
        self.handle.medium().happened()
    }
}

impl Disk for SimulatedDisk {
    fn free_bytes(&self) -> Option<u64> {
        let medium = self.handle.medium();
        let capacity = medium.capacity.filter(|_| medium.tells_space)?;
        Some(capacity.saturating_sub(medium.used()))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        check_name(name)?;
        let mut medium = self.handle.live()?;
        medium.take_descriptor()?;
        let id = match medium.named(name) {
            Some(id) => id,
            None => medium.create(name)?,
        };
        Ok(Arc::new(SimulatedFile {
            handle: self.handle.clone(),
            id,
            is_set_aside: AtomicBool::new(false),
        }))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut medium = self.handle.live()?;
        medium.take_descriptor()?;
        Ok(medium.names())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        check_name(from)?;
        check_name(to)?;
        let mut medium = self.handle.live()?;
        if medium.named(from).is_none() {
            return Err(missing(from));
        }
        medium.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        check_name(name)?;
        let mut medium = self.handle.live()?;
        if medium.named(name).is_none() {
            return Err(missing(name));
        }
        medium.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.live()?.sync_names()
    }

    fn path(&self) -> String {
        "simulated disk".to_owned()
    }
}

fn missing(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("there is no file {name}"))
}

#[derive(Debug)]
struct SimulatedFile {
    handle: Handle,
    id: FileId,
    is_set_aside: AtomicBool,
}

impl SimulatedFile {
    /// The medium, for a read. A file that is set aside has to be opened for it.
    fn opened(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let mut medium = self.handle.live()?;
        if self.is_set_aside.load(Ordering::Relaxed) {
            medium.take_descriptor()?;
        }
        Ok(medium)
    }
}

impl File for SimulatedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.handle.live()?.file(self.id).seen.len())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.handle.live()?.set_len(self.id, bytes)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.opened()?.read(self.id, offset, buffer)
    }

    fn read_at_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.opened()?.read_at_once(self.id, offset, buffer)
    }

    fn set_aside(&self) {
        self.is_set_aside.store(true, Ordering::Relaxed);
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.handle.live()?.write(self.id, offset, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.live()?.sync(self.id)
    }
}

impl SimulatedDisk {
    /// From now on most reads would have to wait.
    pub fn make_cold(&self) {
        self.handle.medium().is_cold = true;
    }

    /// Refuses the next so many operations that need a file descriptor.
    pub fn refuse_descriptors(&self, times: u32) {
        self.handle.medium().descriptors_refused = times;
    }

    /// Sets whether the next read meets a bad sector. Returns whether that was still to come.
    pub fn spoil_next_read(&self, is_spoilt: bool) -> bool {
        std::mem::replace(&mut self.handle.medium().is_next_read_spoilt, is_spoilt)
    }
}
