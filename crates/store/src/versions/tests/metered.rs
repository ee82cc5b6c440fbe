//! A simulated disk that counts what is read from and written to sorted runs.

use std::io;
use std::sync::{Arc, Mutex};

use crate::disk::{Disk, File, SimulatedDisk};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub(super) reads: u64,
    pub(super) read_bytes: u64,
    pub(super) written_bytes: u64,
}

#[derive(Clone, Debug)]
pub(super) struct MeteredDisk {
    pub(super) disk: SimulatedDisk,
    traffic: Arc<Mutex<Traffic>>,
}

#[derive(Debug)]
struct MeteredFile {
    file: Arc<dyn File>,
    traffic: Arc<Mutex<Traffic>>,
}

impl MeteredDisk {
    pub(super) fn new() -> Self {
        Self {
            disk: SimulatedDisk::new(1),
            traffic: Arc::default(),
        }
    }

    /// The traffic since the last call.
    pub(super) fn take(&self) -> Traffic {
        std::mem::take(&mut self.traffic.lock().unwrap())
    }
}

impl Disk for MeteredDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.disk.open(name)?;
        let traffic = Arc::clone(&self.traffic);
        Ok(match name.ends_with(".run") {
            true => Arc::new(MeteredFile { file, traffic }),
            false => file,
        })
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.disk.names()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }

    fn path(&self) -> String {
        self.disk.path()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes()
    }
}

impl File for MeteredFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut traffic = self.traffic.lock().unwrap();
        traffic.reads += 1;
        traffic.read_bytes += buffer.len() as u64;
        self.file.read(offset, buffer)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.traffic.lock().unwrap().written_bytes += bytes.len() as u64;
        self.file.write(offset, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}
