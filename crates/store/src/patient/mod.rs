//! A disk that outlasts what the host withholds from the one below it.
//!
//! An operation that finds no file descriptor has changed nothing, so it is repeated after a pause.
//! To the stores the shortage looks like a slow disk. Where the system does not tell whether a read
//! would wait, the last reads decide.

mod warmth;

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use self::warmth::Warmth;
use super::disk::platform::{is_out_of_descriptors, is_untold};
use super::disk::{Disk, File};
use super::hurry;
use plimsoll_core::time::Monotonic;

/// After so many refusals a read gives up, if its thread [belongs to the program](hurry::as_guest).
const GUEST_REFUSALS_MAX: u32 = 50;

/// The shell's time, for one disk.
pub trait DiskClock: Debug + Send + Sync {
    /// The present.
    fn now(&self) -> Monotonic;

    /// Waits a moment after one operation has been refused a descriptor so many times. Returns
    /// `false` if the operation should fail instead.
    fn pause(&self, refusals: u32) -> bool;
}

/// Wraps `disk`, and the files that are opened through the result.
pub fn patient(disk: impl Disk + 'static, clock: impl DiskClock + 'static) -> Arc<dyn Disk> {
    let shared = Arc::new(Shared {
        clock: Box::new(clock),
        warmth: Warmth::default(),
    });
    let disk = Box::new(disk);
    Arc::new(PatientDisk { disk, shared })
}

#[derive(Debug)]
struct PatientDisk {
    disk: Box<dyn Disk>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct PatientFile {
    file: Arc<dyn File>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    clock: Box<dyn DiskClock>,
    warmth: Warmth,
}

impl Shared {
    fn retry<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut refusals = 0_u32;
        loop {
            let error = match operation() {
                Err(error) if is_out_of_descriptors(&error) => error,
                result => return result,
            };
            refusals = refusals.saturating_add(1);
            if refusals > GUEST_REFUSALS_MAX && hurry::may_give_up_load() {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            if !self.clock.pause(refusals) {
                return Err(error);
            }
        }
    }
}

impl Disk for PatientDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.shared.retry(|| self.disk.open(name))?;
        let shared = Arc::clone(&self.shared);
        Ok(Arc::new(PatientFile { file, shared }))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.shared.retry(|| self.disk.names())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.shared.retry(|| self.disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.shared.retry(|| self.disk.remove(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.shared.retry(|| self.disk.sync())
    }

    fn path(&self) -> String {
        self.disk.path()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes()
    }
}

impl PatientFile {
    fn timed_read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let Shared { clock, warmth } = &*self.shared;
        let began = clock.now();
        self.file.read(offset, buffer)?;
        warmth.note_read(buffer.len(), clock.now().since(began));
        Ok(())
    }
}

impl File for PatientFile {
    fn len(&self) -> io::Result<u64> {
        self.shared.retry(|| self.file.len())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.shared.retry(|| self.file.set_len(bytes))
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.shared.retry(|| match self.shared.warmth.is_warm() {
            true => self.file.read(offset, buffer),
            false => self.timed_read(offset, buffer),
        })
    }

    fn read_at_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let read = match self.file.read_at_once(offset, buffer) {
            // The engine's thread takes no chances: a node that is not heard counts as dead.
            Err(error) if is_untold(&error) && self.shared.warmth.is_warm() && !hurry::is_hurried() => {
                self.timed_read(offset, buffer)
            }
            read => read,
        };
        read.map_err(|error| match is_out_of_descriptors(&error) {
            true => io::ErrorKind::WouldBlock.into(),
            false => error,
        })
    }

    fn announce(&self, offset: u64, bytes: u64) {
        self.file.announce(offset, bytes);
    }

    fn evict(&self, offset: u64, bytes: u64) {
        self.file.evict(offset, bytes);
    }

    fn set_aside(&self) {
        self.file.set_aside();
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.shared.retry(|| self.file.write(offset, bytes))
    }

    fn sync(&self) -> io::Result<()> {
        self.shared.retry(|| self.file.sync())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::SimulatedDisk;

    /// Gives up after so many refusals.
    #[derive(Debug)]
    struct Bounded(u32);

    impl DiskClock for Bounded {
        fn now(&self) -> Monotonic {
            Monotonic(0)
        }

        fn pause(&self, refusals: u32) -> bool {
            refusals <= self.0
        }
    }

    #[test]
    fn an_operation_without_a_descriptor_is_repeated_until_the_shell_gives_up() {
        let medium = SimulatedDisk::new(1);
        let disk = patient(medium.clone(), Bounded(3));
        medium.refuse_descriptors(3);
        disk.open("a").unwrap();
        medium.refuse_descriptors(4);
        assert!(is_out_of_descriptors(&disk.open("b").unwrap_err()));
        assert_eq!(disk.names().unwrap(), ["a"]);
        assert_eq!(medium.faults()["no descriptor"], 7);
    }

    #[test]
    fn a_read_without_a_descriptor_is_a_miss_and_only_a_guest_stops_waiting_for_it() {
        let medium = SimulatedDisk::new(1);
        let file = patient(medium.clone(), Bounded(u32::MAX)).open("a").unwrap();
        file.write(0, &[7]).unwrap();
        file.set_aside();
        let read = || {
            let mut byte = [0];
            let read = hurry::read(&file, 0, &mut byte, None);
            (read.is_ok().then_some(byte), hurry::has_given_up())
        };
        medium.refuse_descriptors(3 * GUEST_REFUSALS_MAX);
        assert_eq!(hurry::from_memory(read), None);
        assert_eq!(hurry::as_guest(|| hurry::patiently(read)), (None, true));
        assert_eq!(hurry::patiently(read), (Some([7]), false));
    }
}
