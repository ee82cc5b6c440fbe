//! The identity of a storage. It is written when the storage is created, and only its format rises.
//!
//! The file is written under another name and renamed, so it exists completely or not at all. See
//! `docs/internals/storage.md#identity`.

use xxhash_rust::xxh3::xxh3_64;

use super::format::Format;
use plimsoll_core::codec::{Decode, Encode, decode_plain, encode_plain};
use plimsoll_core::id::{ClusterId, NodeId, StorageId};
use plimsoll_core::thunk::Level;
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;

const NAME: &str = "identity";
const MAGIC: [u8; 8] = *b"plimsoll";
const BYTES: usize = 8 + 4 + 4 + 16 + 16 + 8;

/// To which node of which cluster a storage belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node in the cluster.
    pub node: NodeId,
    /// This storage of that node.
    pub storage: StorageId,
}

impl Identity {
    /// Reads the identity of the storage on `disk`. Returns `None` if there is no storage.
    ///
    /// # Errors
    ///
    /// The file is damaged or of a later format, or the medium fails.
    pub fn load(disk: &dyn Disk) -> Result<Option<Self>, StoreError> {
        Ok(Self::load_with_format(disk)?.map(|(identity, _)| identity))
    }

    fn load_with_format(disk: &dyn Disk) -> Result<Option<(Self, Format)>, StoreError> {
        let failed = |action| move |error| StoreError::of_medium(disk, NAME, action, error);
        let names = disk.names().map_err(failed("list"))?;
        if !names.iter().any(|name| name == NAME) {
            return Ok(None);
        }
        let file = disk.open(NAME).map_err(failed("open"))?;
        let damaged = |reason: &str| StoreError::Damaged {
            file: format!("{}/{NAME}", disk.path()),
            place: "the whole file".to_owned(),
            reason: reason.to_owned(),
        };
        let length = file.len().map_err(failed("inspect"))?;
        if length < BYTES as u64 {
            return Err(damaged("it has the wrong length for an identity file"));
        }
        let mut bytes = [0; BYTES];
        file.read(0, &mut bytes).map_err(failed("read"))?;
        let word = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let wide = |at: usize| {
            let mut wide = [0; 16];
            wide.copy_from_slice(&bytes[at..at + 16]);
            u128::from_le_bytes(wide)
        };
        if bytes[..8] != MAGIC || xxh3_64(&bytes[..BYTES - 8]).to_le_bytes() != bytes[BYTES - 8..] {
            return Err(damaged("checksum mismatch"));
        }
        let format = Format(word(8));
        format.check_known(format!("{}/{NAME}", disk.path()))?;
        if length != BYTES as u64 {
            return Err(damaged("it has the wrong length for an identity file"));
        }
        let identity = Self {
            cluster: ClusterId::new(wide(16)),
            node: NodeId::new(word(12)),
            storage: StorageId::new(wide(32)),
        };
        Ok(Some((identity, format)))
    }

    /// Creates a storage of this identity, durably. There must be none on `disk` yet.
    pub fn create(self, disk: &dyn Disk) -> Result<(), StoreError> {
        self.write(disk, Format::of(Level::OLDEST))
    }

    /// The format of the storage on `disk`. Returns `None` if there is no storage.
    ///
    /// # Errors
    ///
    /// The same as for [`Identity::load`].
    pub fn format(disk: &dyn Disk) -> Result<Option<Format>, StoreError> {
        Ok(Self::load_with_format(disk)?.map(|(_, format)| format))
    }

    /// Gives the storage on `disk` this format, durably, unless it has a later one. Releases that
    /// do not know the format refuse the storage from then on.
    ///
    /// # Errors
    ///
    /// This release does not know the format, or the file cannot be read or replaced. The storage
    /// has its old format or the new one.
    pub fn raise_format(disk: &dyn Disk, format: Format) -> Result<(), StoreError> {
        format.check_known(disk.path())?;
        match Self::load_with_format(disk)? {
            Some((identity, found)) if found < format => identity.write(disk, format),
            _ => Ok(()),
        }
    }

    fn write(self, disk: &dyn Disk, format: Format) -> Result<(), StoreError> {
        let mut bytes = Vec::with_capacity(BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&format.0.to_le_bytes());
        bytes.extend_from_slice(&self.node.number().to_le_bytes());
        bytes.extend_from_slice(&self.cluster.number().to_le_bytes());
        bytes.extend_from_slice(&self.storage.number().to_le_bytes());
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        write_whole(disk, NAME, &bytes)
    }
}

/// Writes a small file under another name and renames it, so that it exists completely or not at
/// all.
fn write_whole(disk: &dyn Disk, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
    let new = format!("{name}.new");
    let failed = |action| {
        let new = &new;
        move |error| StoreError::of_medium(disk, new, action, error)
    };
    let file = disk.open(&new).map_err(failed("create"))?;
    file.set_len(0).map_err(failed("empty"))?;
    file.write(0, bytes).map_err(failed("write"))?;
    file.sync().map_err(failed("sync"))?;
    disk.rename(&new, name).map_err(failed("rename"))?;
    disk.sync().map_err(failed("sync the directory of"))
}

/// Writes a small file that is the same at all nodes: a mark of its kind, the content, a checksum.
pub(super) fn save_sealed(
    disk: &dyn Disk,
    (name, magic): (&str, [u8; 8]),
    content: &impl Encode,
) -> Result<(), StoreError> {
    let mut bytes = magic.to_vec();
    encode_plain(content, &mut bytes);
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    write_whole(disk, name, &bytes)
}

/// Reads such a file, if it exists. If it is damaged or `check` refuses it, the error says `fault`.
pub(super) fn load_sealed<C: Decode<()>, T>(
    disk: &dyn Disk,
    (name, magic): (&str, [u8; 8]),
    fault: &str,
    check: impl FnOnce(C) -> Option<T>,
) -> Result<Option<T>, StoreError> {
    let failed = |action| move |error| StoreError::of_medium(disk, name, action, error);
    if !disk.names().map_err(failed("list"))?.iter().any(|found| found == name) {
        return Ok(None);
    }
    let file = disk.open(name).map_err(failed("open"))?;
    let mut bytes = vec![0; file.len().map_err(failed("inspect"))? as usize];
    file.read(0, &mut bytes).map_err(failed("read"))?;
    let content = bytes.split_last_chunk::<8>();
    let content = content.filter(|(content, sum)| xxh3_64(content).to_le_bytes() == **sum);
    let encoded = content.and_then(|(content, _)| content.strip_prefix(&magic));
    let decoded = encoded.and_then(|encoded| decode_plain(encoded).ok());
    let damaged = || StoreError::Damaged {
        file: format!("{}/{name}", disk.path()),
        place: "the whole file".to_owned(),
        reason: format!("{fault}; this file is the same on every node, so copy it from another one"),
    };
    decoded.and_then(check).map(Some).ok_or_else(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_store::disk::{Crash, SimulatedDisk};

    const OWN: Identity = Identity {
        cluster: ClusterId::new(1 << 100),
        node: NodeId::new(3),
        storage: StorageId::new(7 << 90),
    };

    #[test]
    fn an_identity_is_there_whole_or_not_at_all_wherever_its_making_is_interrupted() {
        let whole = SimulatedDisk::new(1);
        assert_eq!(Identity::load(&whole).expect("sound"), None);
        OWN.create(&whole).expect("sound");
        for operation in 1..=whole.operations() {
            for seed in 0..20 {
                let disk = SimulatedDisk::new(1);
                disk.crash_at(operation);
                assert!(OWN.create(&disk).is_err());
                let left = disk.crash(Crash::Random(seed));
                let found = Identity::load(&left).expect("never damaged");
                assert!(found.is_none_or(|found| found == OWN));
                if found.is_none() {
                    OWN.create(&left).expect("it can be made again");
                    assert_eq!(Identity::load(&left.crash(Crash::LoseAll)).expect("sound"), Some(OWN));
                }
            }
        }
    }

    #[test]
    fn a_format_only_rises_and_a_crash_leaves_the_old_one_or_the_new_one() {
        let (old, new) = (Format::of(Level::FLOOR), Format::of(Level::CURRENT));
        let disk = SimulatedDisk::new(1);
        OWN.create(&disk).expect("sound");
        Identity::raise_format(&disk, old).expect("sound");
        disk.record();
        Identity::raise_format(&disk, new).expect("sound");
        for moment in disk.recorded() {
            let left = moment.crash(Crash::Random(moment.operations()));
            let (identity, format) = Identity::load_with_format(&left).expect("sound").expect("it stays");
            assert!(identity == OWN && [old, new].contains(&format), "{format:?}");
        }
        let disk = disk.crash(Crash::LoseAll);
        Identity::raise_format(&disk, old).expect("sound");
        let unknown = Identity::raise_format(&disk, Format(new.0 + 1));
        assert!(matches!(unknown, Err(StoreError::Future { .. })), "{unknown:?}");
        assert_eq!(Identity::format(&disk).expect("sound"), Some(new));
    }

    #[test]
    fn a_flipped_bit_is_found() {
        let disk = SimulatedDisk::new(1);
        OWN.create(&disk).expect("sound");
        for offset in 0..BYTES as u64 {
            let damaged = disk.fork().reopen();
            assert!(damaged.flip(NAME, offset, 5));
            assert!(
                matches!(Identity::load(&damaged), Err(StoreError::Damaged { .. })),
                "byte {offset}"
            );
        }
    }
}
