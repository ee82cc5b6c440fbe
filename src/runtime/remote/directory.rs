//! The addresses of nodes. Each node announces its own address, nodes tell each other what they
//! know, and the newest announcement counts.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use plimsoll_core::encoding::{Decode, Encode};
use xxhash_rust::xxh3::xxh3_64;

use crate::net::Address;
use plimsoll_core::codec::{decode_plain, encode_plain};
use plimsoll_core::id::NodeId;

/// The file in a node's folder that keeps the directory over a restart.
const NAME: &str = "directory";
const NEW_NAME: &str = "directory.new";

/// The format of the file.
const FORMAT: u32 = 1;

/// How many nodes a directory holds at most, so that invented nodes cannot fill the memory.
const NODES_MAX: usize = 1_024;

/// The longest address that is accepted, in bytes.
const ADDRESS_BYTES_MAX: usize = 300;

/// Addresses by node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Directory {
    entries: BTreeMap<NodeId, Place>,
}

/// Where a node says that it is.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    address: String,
    /// When the node last announced an address, in milliseconds of its wall clock. `None` if only a
    /// configuration has named it, which every announcement outdoes.
    announced: Option<NonZeroU64>,
}

impl Encode for Place {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (&self.address, self.announced.map_or(0, NonZeroU64::get)).encode(encoder)
    }
}

impl<Context> Decode<Context> for Place {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let address = String::decode(decoder)?;
        let announced = NonZeroU64::new(u64::decode(decoder)?);
        Ok(Self { address, announced })
    }
}

bincode::impl_borrow_decode!(Place);

impl Directory {
    /// Enters the address that a configuration gives for a node. It holds until the node's own
    /// announcement arrives.
    pub(crate) fn configure(&mut self, node: NodeId, address: &Address) {
        let announced = self.entries.get(&node).and_then(|place| place.announced);
        let address = address.to_string();
        self.entries.insert(node, Place { address, announced });
    }

    /// Enters the address that a node announces for itself.
    pub(crate) fn announce(&mut self, node: NodeId, address: &Address, now_ms: u64) {
        // It must outdo the last announcement, also if the clock has gone back.
        let last = self.entries.get(&node).and_then(|place| place.announced);
        let earliest = last.map_or(NonZeroU64::MIN, |last| last.saturating_add(1));
        let announced = NonZeroU64::new(now_ms).max(Some(earliest));
        let address = address.to_string();
        self.entries.insert(node, Place { address, announced });
    }

    /// Takes over what is newer in `other`. Returns the nodes whose address has changed.
    pub(crate) fn merge(&mut self, other: Self) -> Vec<(NodeId, Address)> {
        let mut changed = Vec::new();
        for (node, place) in other.entries {
            let Some(address) = place.address() else { continue };
            let is_full = self.entries.len() >= NODES_MAX;
            match self.entries.entry(node) {
                Entry::Occupied(mut known) if known.get().announced < place.announced => {
                    if known.get().address != place.address {
                        changed.push((node, address));
                    }
                    known.insert(place);
                }
                Entry::Vacant(unknown) if !is_full => {
                    changed.push((node, address));
                    unknown.insert(place);
                }
                Entry::Occupied(_) | Entry::Vacant(_) => {}
            }
        }
        changed
    }

    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, Address> {
        let entries = self.entries.iter();
        entries
            .filter_map(|(node, place)| Some((*node, place.address()?)))
            .collect()
    }

    /// Reads the directory that was kept in a node's folder. It is empty if none was kept or if it
    /// cannot be read: then the configuration has to suffice.
    pub(crate) fn load(folder: &Path) -> Self {
        let path = folder.join(NAME);
        let Ok(bytes) = fs::read(&path) else {
            return Self::default();
        };
        read(&bytes).unwrap_or_else(|why| {
            let path = path.display();
            tracing::warn!(%path, why, "ignoring the saved peer addresses and using the configured ones");
            Self::default()
        })
    }

    /// Writes the directory into a node's folder.
    pub(crate) fn save(&self, folder: &Path) -> io::Result<()> {
        let mut bytes = FORMAT.to_le_bytes().to_vec();
        encode_plain(self, &mut bytes);
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        fs::write(folder.join(NEW_NAME), bytes)?;
        fs::rename(folder.join(NEW_NAME), folder.join(NAME))
    }
}

/// Reads the bytes of a directory file: its format, the directory, and the checksum of both.
pub(crate) fn read(bytes: &[u8]) -> Result<Directory, String> {
    let damaged = || "it is damaged".to_owned();
    let (content, sum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    let (format, directory) = content.split_first_chunk().ok_or_else(damaged)?;
    if u64::from_le_bytes(*sum) != xxh3_64(content) {
        return Err(damaged());
    }
    match u32::from_le_bytes(*format) {
        FORMAT => decode_plain(directory).map_err(|error| error.to_string()),
        format => Err(format!(
            "it has format {format}, but this version supports format {FORMAT}"
        )),
    }
}

impl Place {
    fn address(&self) -> Option<Address> {
        if self.address.len() > ADDRESS_BYTES_MAX {
            return None;
        }
        self.address.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> Address {
        Address::Socket(([127, 0, 0, 1], port).into())
    }

    #[test]
    fn the_newest_word_of_a_node_counts_and_goes_from_one_to_another() {
        let (first, second) = (NodeId::new(1), NodeId::new(2));
        let mut here = Directory::default();
        here.configure(second, &address(20));
        let mut there = Directory::default();
        there.announce(second, &address(21), 5);
        assert_eq!(here.merge(there.clone()), [(second, address(21))]);
        assert_eq!(here.merge(there.clone()), []);
        let mut old = Directory::default();
        old.announce(second, &address(19), 4);
        old.announce(first, &address(10), 4);
        assert_eq!(here.merge(old), [(first, address(10))]);
        assert_eq!(here.addresses(), [(first, address(10)), (second, address(21))].into());
        // The configured address holds until the node itself announces another.
        here.configure(second, &address(22));
        assert_eq!(here.merge(there), []);
        let mut moved = Directory::default();
        moved.announce(second, &address(23), 6);
        assert_eq!(here.merge(moved), [(second, address(23))]);
    }

    #[test]
    fn what_is_no_address_and_what_is_too_much_is_passed_over() {
        let mut here = Directory::default();
        let mut wrong = Directory::default();
        let place = |address: &str| Place {
            address: address.to_owned(),
            announced: Some(NonZeroU64::MIN),
        };
        wrong.entries.insert(NodeId::new(1), place("nowhere"));
        wrong
            .entries
            .insert(NodeId::new(2), place(&format!("{}:1", "a".repeat(400))));
        assert_eq!(here.merge(wrong), []);
        let mut many = Directory::default();
        (1..3_000).for_each(|node| many.announce(NodeId::new(node), &address(1), 1));
        assert_eq!(here.merge(many).len(), NODES_MAX);
    }

    #[test]
    fn a_configured_and_an_announced_address_keep_their_released_bytes() {
        let mut directory = Directory::default();
        let address = Address::Host("a:1".to_owned());
        directory.configure(NodeId::new(1), &address);
        directory.announce(NodeId::new(2), &address, 5);
        let mut bytes = Vec::new();
        encode_plain(&directory, &mut bytes);
        assert_eq!(bytes, b"\x02\x01\x03a:1\x00\x02\x03a:1\x05");
        assert_eq!(decode_plain::<Directory>(&bytes).unwrap(), directory);
    }

    #[test]
    fn it_is_kept_in_a_folder() {
        let folder = std::env::temp_dir().join(format!("plimsoll-directory-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        assert_eq!(Directory::load(&folder), Directory::default());
        let mut directory = Directory::default();
        directory.announce(NodeId::new(1), &address(1), 1);
        directory.save(&folder).unwrap();
        assert_eq!(Directory::load(&folder), directory);
        let mut bytes = fs::read(folder.join(NAME)).unwrap();
        bytes[6] ^= 1;
        assert_eq!(read(&bytes), Err("it is damaged".to_owned()));
        let mut later = 2_u32.to_le_bytes().to_vec();
        later.extend(xxh3_64(&later).to_le_bytes());
        let why = "it has format 2, but this version supports format 1";
        assert_eq!(read(&later), Err(why.to_owned()));
        fs::remove_dir_all(&folder).unwrap();
    }
}
