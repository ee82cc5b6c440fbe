//! The faults of a simulated disk, planned or by chance.

/// A fault of one operation of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// A read returns an error.
    SnapshotError,
    /// A write returns an error. Any of its sectors may have been written.
    WriteError,
    /// A sync returns an error. Any part of the unsynced writes is durable, and the rest is gone.
    SyncError,
    /// A write that needs more space finds none, perhaps after a part of it was written. A write
    /// that needs no more space succeeds. The next write finds space again.
    Full,
    /// A write is acknowledged and never becomes durable. Reads return it from the cache until the
    /// machine stops.
    LostWrite,
    /// A write is acknowledged, but only makes the file grow. Reads return what was there before.
    StaleRead,
    /// A write becomes durable at another place in the file, whole sectors away. Reads return it
    /// from the cache at its own place until the machine stops. If the file has no other place for
    /// it, the write is sound.
    MisdirectedWrite,
    /// As [`Fault::SyncError`], but a file reports a lack of space, as on a thinly provisioned
    /// volume.
    SyncFull,
}

impl Fault {
    /// The name under which the fault is counted.
    pub fn name(self) -> &'static str {
        match self {
            Self::SnapshotError => "read error",
            Self::WriteError => "write error",
            Self::SyncError => "sync error",
            Self::SyncFull => "sync without space",
            Self::Full => "full",
            Self::LostWrite => "lost write",
            Self::StaleRead => "stale read",
            Self::MisdirectedWrite => "misdirected write",
        }
    }

    /// The kind of operation that can have the fault.
    pub(super) fn target(self) -> Target {
        match self {
            Self::SnapshotError => Target::Read,
            Self::WriteError | Self::Full | Self::LostWrite | Self::StaleRead | Self::MisdirectedWrite => Target::Write,
            Self::SyncError | Self::SyncFull => Target::Sync,
        }
    }
}

/// The kinds of operations that have different faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Read,
    Write,
    Sync,
}

/// The probability of each fault, for every operation that can have it: from 0, never, to 1,
/// always.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct FaultRates {
    /// Of [`Fault::SnapshotError`], for each read.
    pub read_error: f64,
    /// Of [`Fault::WriteError`], for each write.
    pub write_error: f64,
    /// Of [`Fault::SyncError`], for each sync of a file or of the names.
    pub sync_error: f64,
    /// Of [`Fault::LostWrite`], for each write.
    pub lost_write: f64,
    /// Of [`Fault::StaleRead`], for each write.
    pub stale_read: f64,
    /// Of [`Fault::MisdirectedWrite`], for each write.
    pub misdirected_write: f64,
}

impl FaultRates {
    pub(super) fn of(&self, target: Target) -> Vec<(Fault, f64)> {
        let rates = [
            (Fault::SnapshotError, self.read_error),
            (Fault::WriteError, self.write_error),
            (Fault::SyncError, self.sync_error),
            (Fault::LostWrite, self.lost_write),
            (Fault::StaleRead, self.stale_read),
            (Fault::MisdirectedWrite, self.misdirected_write),
        ];
        rates
            .into_iter()
            .filter(|(fault, _)| fault.target() == target)
            .collect()
    }
}
