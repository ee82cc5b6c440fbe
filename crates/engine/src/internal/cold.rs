//! What a shell needs for reads that have to wait for the disk.

pub use crate::engine::{ColdRead, DiskJob, use_disk_threads};
use crate::engine::{LocalReader, Page};
use plimsoll_core::query::{Query, ReadMode};
pub use plimsoll_store::disk::platform::is_out_of_descriptors;
pub use plimsoll_store::hurry::{Waiter, tell_of_waits};
pub use plimsoll_store::patient::{DiskClock, patient};

/// Like [`LocalReader::read`], but it never waits for the disk.
#[inline]
pub fn read_here(reader: &LocalReader, mode: ReadMode, query: &Query) -> Option<Result<Page, ColdRead>> {
    reader.read_from_memory(mode, query)
}

/// Has most reads of this disk wait.
pub fn make_cold(disk: &plimsoll_store::disk::SimulatedDisk) {
    disk.make_cold();
}

/// Has the disk refuse the next so many operations that need a file descriptor.
pub fn refuse_descriptors(disk: &plimsoll_store::disk::SimulatedDisk, times: u32) {
    disk.refuse_descriptors(times);
}

/// Sets whether the next read meets a bad sector. Returns whether that was still to come.
pub fn spoil_next_read(disk: &plimsoll_store::disk::SimulatedDisk, is_spoilt: bool) -> bool {
    disk.spoil_next_read(is_spoilt)
}

/// Empties the caches of a worker's stores, and gives their new files about so many bytes.
pub fn starve(worker: &crate::engine::Worker<crate::replica::DiskState>, file_bytes: u64) {
    let root = worker.shared();
    for group in Vec::from_iter(worker.states().map(|(group, _)| group)) {
        let own = root.group(group);
        let mut state = own.as_ref().unwrap_or(&root).write();
        state.versions().use_tiny_files(file_bytes);
        state.versions_mut().evict();
    }
}
