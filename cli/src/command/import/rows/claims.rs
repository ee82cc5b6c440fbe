//! Compares the keys of all rows of an input, in bounded memory: no two may claim the same one, and
//! one that a row needs must be claimed.
//!
//! The keys go into temporary files by their hashes, so each file can be searched alone.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use plimsoll::key::Key;
use plimsoll_core::table::name_in;
use xxhash_rust::xxh3::xxh3_128;

const FILES: usize = 32;

/// How many keys are in memory at once, at about 100 bytes each. A larger file is read repeatedly.
const KEYS_MAX: u64 = 250_000;

/// Why a row cannot be stored together with the others.
pub(super) struct Conflict {
    pub(super) line: u64,
    /// The row that has claimed its key before. `None` if it needs a key that no row claims.
    pub(super) earlier_line: Option<u64>,
    /// The table or the unique index of that key.
    pub(super) name: String,
}

/// What a row has to do with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    /// It has the key. A row with the same hash is merely repeated.
    Claims { row_hash: u64 },
    /// It refers to the row with the key.
    Needs,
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
        match self.used {
            Use::Needs => out.write_all(&[0]),
            Use::Claims { row_hash } => out
                .write_all(&[1])
                .and_then(|()| out.write_all(&row_hash.to_le_bytes())),
        }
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
                [0] => Use::Needs,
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
}

impl Claims {
    pub(super) fn new() -> io::Result<Self> {
        let files = (0..FILES).map(|_| Ok((BufWriter::new(tempfile::tempfile()?), 0)));
        Ok(Self {
            files: files.collect::<io::Result<_>>()?,
            names: Vec::new(),
        })
    }

    /// Notes a key of the row on this line. The lines of claims must ascend.
    pub(super) fn add(&mut self, key: &Key, used: Use, line: u64) -> io::Result<()> {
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

    /// The conflict on the earliest line.
    pub(super) fn first_conflict(self) -> io::Result<Option<Conflict>> {
        let mut found = Vec::new();
        for (mut file, count) in self.files {
            file.flush()?;
            let mut file = BufReader::new(file.get_ref());
            let passes = count.div_ceil(KEYS_MAX);
            for pass in 0..passes {
                file.rewind()?;
                found.extend(search(&mut file, count, |hash| hash as u64 % passes == pass)?);
            }
        }
        let first = found.into_iter().min_by_key(|(entry, _)| (entry.line, entry.name));
        Ok(first.map(|(entry, earlier_line)| Conflict {
            line: entry.line,
            earlier_line,
            name: self.names[entry.name].clone(),
        }))
    }
}

/// A conflict among the chosen entries, with the line of the earlier claim if there is one.
fn search(
    file: &mut impl Read,
    count: u64,
    is_chosen: impl Fn(u128) -> bool,
) -> io::Result<Option<(Entry, Option<u64>)>> {
    let mut seen = BTreeMap::new();
    for _ in 0..count {
        let entry = Entry::read(file)?;
        if !is_chosen(entry.key_hash) {
            continue;
        }
        let earlier = seen.entry(entry.key_hash).or_insert(entry);
        match (earlier.used, entry.used) {
            (_, Use::Needs) => {}
            (Use::Needs, _) => *earlier = entry,
            (one, other) if one != other => return Ok(Some((entry, Some(earlier.line)))),
            _ => {}
        }
    }
    let unmet = seen.into_values().filter(|entry| entry.used == Use::Needs);
    Ok(unmet.min_by_key(|entry| entry.line).map(|entry| (entry, None)))
}
