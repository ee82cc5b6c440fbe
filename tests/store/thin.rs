//! A log on a thin volume or a network file system, which reports a lack of space at a sync.

use std::io;
use std::sync::Arc;

use plimsoll_store::disk::{Disk, Fault, File, SimulatedDisk};
use plimsoll_store::segments::SegmentLog;
use plimsoll_store::{Log, StoreError};

use super::segments::{OWNER, SMALL};

/// A disk or a file whose failed syncs say that there is no space.
#[derive(Debug)]
struct Thin<T>(T);

impl Disk for Thin<SimulatedDisk> {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Thin(self.0.open(name)?)))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.0.names()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }

    fn path(&self) -> String {
        self.0.path()
    }
}

impl File for Thin<Arc<dyn File>> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, buffer)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write(offset, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync().map_err(|_| io::ErrorKind::StorageFull.into())
    }
}

#[test]
fn a_sync_that_finds_no_space_stops_the_log_and_loses_nothing_durable() {
    let open = |disk: &SimulatedDisk| {
        SegmentLog::<u64>::open(Arc::new(Thin(disk.clone())), OWNER, SMALL, &mut |_, _| {})
            .expect("it is sound")
            .0
    };
    for seed in 0..20 {
        let disk = SimulatedDisk::new(seed);
        let mut log = open(&disk);
        log.append(0).and_then(|_| log.sync()).unwrap();
        log.append(1).unwrap();
        disk.inject(Fault::SyncError);
        assert!(matches!(log.sync(), Err(StoreError::Medium { .. })), "seed {seed}");
        assert!(log.sync().is_err(), "seed {seed}: it is not tried again");
        assert_eq!(open(&disk.reopen()).read(0, usize::MAX).unwrap()[0], 0, "seed {seed}");
    }
}
