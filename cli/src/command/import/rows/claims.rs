//! Compares the keys of all rows of an input, in bounded memory: no two may claim the same one, one
//! that a row needs must be claimed, and rows must not need each other in a circle.
//!
//! The keys go into temporary files by their hashes, so each file can be searched alone.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use plimsoll::key::Key;
use plimsoll_core::table::name_in;
use xxhash_rust::xxh3::xxh3_128;

use super::circles::Needs;

const FILES: usize = 32;

/// How many keys are in memory at once, at about 100 bytes each. A larger file is read repeatedly.
const KEYS_MAX: u64 = 250_000;

/// Why a row cannot be stored together with the others.
pub(super) enum Conflict {
    /// An earlier row has claimed its key in the table or the unique index with this name.
    Taken { earlier_line: u64, name: String },
    /// It needs a key that no row claims.
    Orphan,
    /// It needs rows that need each other.
    Circle,
}

/// What a row has to do with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// It has the key. A row with the same hash is merely repeated.
    Claims { row_hash: u64 },
    /// It refers to the row with the key. So many needs have come before this one.
    Needs { position: u64 },
}

#[derive(Clone, Copy)]
struct Entry {
    key_hash: u128,
    used: Use,
    line: u64,
    /// A position in [`Claims::names`].
    name: usize,
}

impl Entry {
    fn write(self, out: &mut impl Write) -> io::Result<()> {
        out.write_all(&self.key_hash.to_le_bytes())?;
        out.write_all(&self.line.to_le_bytes())?;
        out.write_all(&self.name.to_le_bytes())?;
        let (tag, number) = match self.used {
            Use::Needs { position } => (0, position),
            Use::Claims { row_hash } => (1, row_hash),
        };
        out.write_all(&[tag])?;
        out.write_all(&number.to_le_bytes())
    }

    fn read(source: &mut impl Read) -> io::Result<Self> {
        fn take<const N: usize>(source: &mut impl Read) -> io::Result<[u8; N]> {
            let mut bytes = [0; N];
            source.read_exact(&mut bytes).map(|()| bytes)
        }
        Ok(Self {
            key_hash: u128::from_le_bytes(take(source)?),
            line: u64::from_le_bytes(take(source)?),
            name: usize::from_le_bytes(take(source)?),
            used: match take(source)? {
                [0] => Use::Needs {
                    position: u64::from_le_bytes(take(source)?),
                },
                _ => Use::Claims {
                    row_hash: u64::from_le_bytes(take(source)?),
                },
            },
        })
    }
}

/// The keys of all rows so far.
pub(super) struct Claims {
    /// Each with the number of its entries.
    files: Vec<(BufWriter<File>, u64)>,
    names: Vec<String>,
    need_count: u64,
}

impl Claims {
    pub(super) fn new() -> io::Result<Self> {
        let files = (0..FILES).map(|_| Ok((BufWriter::new(tempfile::tempfile()?), 0)));
        Ok(Self {
            files: files.collect::<io::Result<_>>()?,
            names: Vec::new(),
            need_count: 0,
        })
    }

    /// Notes that the row on this line has a key. The lines must ascend.
    pub(super) fn add_claim(&mut self, key: &Key, row_hash: u64, line: u64) -> io::Result<()> {
        self.add(key, Use::Claims { row_hash }, line)
    }

    /// Notes that the row on this line refers to a key that is not stored. The lines must ascend.
    pub(super) fn add_need(&mut self, key: &Key, line: u64) -> io::Result<()> {
        let position = self.need_count;
        self.need_count += 1;
        self.add(key, Use::Needs { position }, line)
    }

    fn add(&mut self, key: &Key, used: Use, line: u64) -> io::Result<()> {
        let name = name_in(key.as_bytes()).unwrap_or_default();
        let name = self.names.iter().position(|known| known == name).unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        });
        let key_hash = xxh3_128(key.as_bytes());
        let (file, count) = &mut self.files[(key_hash >> 64) as usize % FILES];
        *count += 1;
        let entry = Entry {
            key_hash,
            used,
            line,
            name,
        };
        entry.write(file)
    }

    /// The conflict on the earliest line, with that line. A circle counts only if there is no other.
    pub(super) fn first_conflict(self) -> io::Result<Option<(u64, Conflict)>> {
        let mut found = Vec::new();
        let mut needs = Needs::new()?;
        for (mut file, count) in self.files {
            file.flush()?;
            let mut file = BufReader::new(file.get_ref());
            let passes = count.div_ceil(KEYS_MAX);
            for pass in 0..passes {
                let is_chosen = |hash| hash as u64 % passes == pass;
                found.extend(search(&mut file, count, is_chosen, &mut needs)?);
            }
        }
        let first = found.into_iter().min_by_key(|(entry, _)| (entry.line, entry.name));
        Ok(match first {
            Some((entry, Some(earlier_line))) => {
                let name = self.names[entry.name].clone();
                Some((entry.line, Conflict::Taken { earlier_line, name }))
            }
            Some((entry, None)) => Some((entry.line, Conflict::Orphan)),
            None => needs.first_stuck()?.map(|line| (line, Conflict::Circle)),
        })
    }
}

/// A conflict among the chosen entries, with the line of the earlier claim if there is one. It tells
/// `needs` which line meets each need.
fn search(
    file: &mut (impl Read + Seek),
    count: u64,
    is_chosen: impl Fn(u128) -> bool,
    needs: &mut Needs,
) -> io::Result<Option<(Entry, Option<u64>)>> {
    let mut claimed = BTreeMap::new();
    let mut has_needs = false;
    file.rewind()?;
    for _ in 0..count {
        let entry = Entry::read(file)?;
        if let Use::Needs { .. } = entry.used {
            has_needs = true;
        } else if is_chosen(entry.key_hash) {
            let earlier = claimed.entry(entry.key_hash).or_insert(entry);
            if earlier.used != entry.used {
                return Ok(Some((entry, Some(earlier.line))));
            }
        }
    }
    if !has_needs {
        return Ok(None);
    }
    file.rewind()?;
    for _ in 0..count {
        let entry = Entry::read(file)?;
        if let Use::Needs { position } = entry.used
            && is_chosen(entry.key_hash)
        {
            let Some(parent) = claimed.get(&entry.key_hash) else {
                return Ok(Some((entry, None)));
            };
            needs.set(position, entry.line, parent.line)?;
        }
    }
    Ok(None)
}
