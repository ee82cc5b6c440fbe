//! The files of a journal.
//!
//! A file is a sequence of frames: a length of four bytes, the XXH3 of the content, and the
//! content. That is a sequence of results, each behind its timestamp and its length. Numbers are
//! little-endian. A file is written by one process only, so nothing ever follows a torn frame. Once
//! it is complete, its name also says the highest time in it, and it need not be read to know that.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::NodeId;
use plimsoll_core::key::Value;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::StoreError;
use plimsoll_store::disk::{Disk, File};

const PREFIX: &str = "results-";

/// The bytes in front of the content of a frame.
const HEAD_BYTES: usize = 4 + 8;

/// The bytes in front of a result: its timestamp and its length.
const RESULT_HEAD_BYTES: usize = 8 + 4 + 4;

/// A frame is written as soon as it has this many bytes, even if nobody waits for it.
const FRAME_BYTES: usize = 1 << 20;

/// How many bytes of results that are flushed here are kept for replicas that lag.
const FLUSHED_BYTES_MAX: u64 = 256 << 20;

/// A longer result stays in its file until its record is replayed. The results of a short log can
/// take more than all memory.
const IN_MEMORY_BYTES_MAX: usize = 512;

/// A result, or where it is.
#[derive(Clone, Debug)]
pub(super) enum Stored {
    InMemory(Value),
    OnDisk {
        from: JournalCursor,
        length: usize,
        sum: u64,
    },
}

impl Stored {
    /// A result that ends at this offset of this file.
    fn new(result: &[u8], file: u64, end: u64) -> Self {
        match result.len() {
            ..=IN_MEMORY_BYTES_MAX => Self::InMemory(Value::new(result)),
            length => Self::OnDisk {
                from: JournalCursor {
                    file,
                    offset: end - length as u64,
                },
                length,
                sum: xxh3_64(result),
            },
        }
    }
}

/// A place in a journal. The default is its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct JournalCursor {
    file: u64,
    offset: u64,
}

impl JournalCursor {
    /// The position so many bytes further on in the same file.
    pub(crate) fn advanced_by(self, bytes: usize) -> Self {
        Self {
            offset: self.offset.saturating_add(bytes as u64),
            ..self
        }
    }
}

/// Some results of a journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct JournalPage {
    /// Each result with the timestamp of its record.
    pub results: Vec<(Timestamp, Value)>,
    /// Where to continue; `None` at the end of the journal.
    pub next: Option<JournalCursor>,
}

/// How far a follower has copied the journal of another replica.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    pub(crate) next: JournalCursor,
    /// The beginning of a frame.
    rest: Vec<u8>,
}

impl Copied {
    /// Returns the results in the frames that these bytes complete.
    pub(crate) fn add(&mut self, start: JournalCursor, bytes: &[u8]) -> Vec<(Timestamp, Value)> {
        if start != self.next {
            self.rest.clear();
        }
        self.next = start.advanced_by(bytes.len());
        self.rest.extend(bytes);
        let (mut rest, mut results) = (&self.rest[..], Vec::new());
        while let Some((&[a, b, c, d, sum @ ..], behind)) = rest.split_first_chunk::<HEAD_BYTES>()
            && let Some((content, behind)) = behind.split_at_checked(u32::from_le_bytes([a, b, c, d]) as usize)
        {
            if xxh3_64(content).to_le_bytes() == sum {
                results.extend(results_in(content).map(|(at, result)| (at, Value::new(result))));
            }
            rest = behind;
        }
        self.rest = rest.to_vec();
        results
    }
}

/// What the name of a file says.
#[derive(Clone, Copy, Debug)]
struct Name {
    number: u64,
    /// The highest time in a complete file.
    highest: Option<Hlc>,
}

impl Name {
    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name
            .strip_prefix(PREFIX)?
            .split('-')
            .map(|digits| u64::from_str_radix(digits, 16));
        let (number, highest) = (numbers.next()?.ok()?, numbers.next().transpose().ok()?);
        let parsed = Self {
            number,
            highest: highest.map(Hlc::from_bits),
        };
        (parsed.text() == name).then_some(parsed)
    }

    fn text(self) -> String {
        match self.highest {
            None => format!("{PREFIX}{:016x}", self.number),
            Some(highest) => format!("{PREFIX}{:016x}-{:016x}", self.number, highest.bits()),
        }
    }

    /// The names on a disk, ascending.
    fn all(disk: &dyn Disk) -> Result<Vec<Self>, StoreError> {
        let names = disk
            .names()
            .map_err(|error| StoreError::of_medium(disk, PREFIX, "list", error))?;
        Ok(names.iter().filter_map(|name| Self::parse(name)).collect())
    }
}

/// A file with its length and the highest time in it.
#[derive(Debug)]
pub(super) struct Kept {
    name: Name,
    bytes: u64,
    /// How many of these lie after the last frame that can be read.
    torn_bytes: u64,
    highest: Hlc,
}

/// The files of an open journal.
#[derive(Debug)]
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    /// The files that get no more results, ascending.
    sealed: Vec<Kept>,
    current: Option<(Kept, Arc<dyn File>)>,
    next_number: u64,
    /// The frame that is being filled, and the highest time in it.
    frame: Vec<u8>,
    frame_highest: Hlc,
    /// The highest time of a result that could not be written.
    lost: Hlc,
    /// Whether a held result may be among those, and has not been written again.
    must_rewrite: bool,
    /// The files below this number have durable names.
    named_below: u64,
    /// Whether the last write has failed, which the log has said then.
    is_failing: bool,
    is_abandoned: bool,
    /// The bytes of frames when the files were opened; `None` if a whole one failed its checksum.
    pub(super) sound_bytes: Option<u64>,
}

impl Files {
    /// Opens the files, and returns their results above `flushed`.
    pub(super) fn open(disk: Arc<dyn Disk>, flushed: Hlc) -> Result<(Self, Vec<(Timestamp, Stored)>), StoreError> {
        let mut results = Vec::new();
        let (found, sound_bytes) = scan(&*disk, flushed, &mut |at, result| results.push((at, result)))?;
        let sealed = Vec::from_iter(found.into_iter().map(|kept| kept.sealed(&*disk)));
        let files = Self {
            next_number: sealed.last().map_or(1, |last| last.name.number + 1),
            disk,
            sealed,
            current: None,
            frame: Vec::new(),
            frame_highest: Hlc::ZERO,
            lost: Hlc::ZERO,
            must_rewrite: false,
            named_below: 0,
            is_failing: false,
            is_abandoned: false,
            sound_bytes,
        };
        Ok((files, results))
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Adds a result, whose bytes `encode` appends.
    pub(super) fn add(&mut self, at: Timestamp, encode: impl FnOnce(&mut Vec<u8>)) {
        let frame = &mut self.frame;
        frame.resize(frame.len().max(HEAD_BYTES), 0);
        frame.extend_from_slice(&at.hlc.bits().to_le_bytes());
        frame.extend_from_slice(&at.node.number().to_le_bytes());
        frame.extend_from_slice(&[0; 4]);
        let start = frame.len();
        encode(frame);
        let length = (frame.len() - start) as u32;
        frame[start - 4..start].copy_from_slice(&length.to_le_bytes());
        self.frame_highest = self.frame_highest.max(at.hlc);
        if frame.len() >= FRAME_BYTES {
            self.write();
        }
    }

    /// Adds a result of another replica.
    pub(super) fn adopt(&mut self, at: Timestamp, result: Value) -> Stored {
        self.add(at, |bytes| bytes.extend_from_slice(result.as_bytes()));
        if result.as_bytes().len() > IN_MEMORY_BYTES_MAX {
            self.write();
            if let Some((kept, _)) = self.current.as_ref().filter(|_| !self.is_failing && !self.is_abandoned) {
                return Stored::new(result.as_bytes(), kept.name.number, kept.bytes);
            }
        }
        Stored::InMemory(result)
    }

    /// Reads a result. One that has been damaged since the start is lost, like one before.
    pub(super) fn load(&self, stored: Stored) -> Option<Value> {
        let (from, mut bytes, sum) = match stored {
            Stored::InMemory(result) => return Some(result),
            Stored::OnDisk { from, length, sum } => (from, vec![0; length], sum),
        };
        let name = self.all().find(|kept| kept.name.number == from.file)?.name.text();
        let read = self
            .disk
            .open(&name)
            .and_then(|file| file.read(from.offset, &mut bytes));
        if read.is_err() || xxh3_64(&bytes) != sum {
            tracing::error!(folder = %self.disk.path(), %name, ?read, "a result in the journal is damaged or unreadable; running its thunk again");
            return None;
        }
        Some(Value::new(bytes))
    }

    fn all(&self) -> impl Iterator<Item = &Kept> {
        self.sealed.iter().chain(self.current.iter().map(|(kept, _)| kept))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.all().map(Kept::sound_bytes).sum()
    }

    pub(super) fn highest(&self) -> Hlc {
        self.all()
            .map(|kept| kept.highest)
            .fold(self.frame_highest.max(self.lost), Hlc::max)
    }

    /// A result may be larger than a frame of the network, so followers copy the files as bytes.
    pub(super) fn bytes_from(&self, above: Hlc, from: JournalCursor) -> Option<(JournalCursor, Vec<u8>)> {
        self.all()
            .filter(|kept| kept.name.number >= from.file && kept.highest > above)
            .find_map(|kept| {
                let (file, offset) = (
                    kept.name.number,
                    if kept.name.number == from.file { from.offset } else { 0 },
                );
                let left = kept.bytes.checked_sub(offset).filter(|left| *left > 0)?;
                let mut bytes = vec![0; left.min(FRAME_BYTES as u64) as usize];
                self.disk.open(&kept.name.text()).ok()?.read(offset, &mut bytes).ok()?;
                Some((JournalCursor { file, offset }, bytes))
            })
    }

    /// Writes the frame. Returns the highest time of any result that could not be written.
    pub(super) fn write(&mut self) -> Hlc {
        if !self.frame.is_empty() && !self.is_abandoned {
            let written = self.write_frame();
            if let Err(error) = &written {
                (self.lost, self.must_rewrite) = (self.lost.max(self.frame_highest), true);
                if !self.is_failing {
                    let folder = self.disk.path();
                    tracing::warn!(%folder, %error, "cannot write the journal of results; do not edit thunks before a clean shutdown");
                }
            }
            self.is_failing = written.is_err();
        }
        self.frame.clear();
        self.frame.shrink_to(2 * FRAME_BYTES);
        self.frame_highest = Hlc::ZERO;
        self.lost
    }

    /// After an error the next frame takes the place of this one.
    fn write_frame(&mut self) -> io::Result<()> {
        let (kept, file) = match &mut self.current {
            Some(current) => current,
            None => {
                let name = Name {
                    number: self.next_number,
                    highest: None,
                };
                let file = self.disk.open(&name.text())?;
                self.next_number += 1;
                self.current.insert((
                    Kept {
                        name,
                        bytes: 0,
                        torn_bytes: 0,
                        highest: Hlc::ZERO,
                    },
                    file,
                ))
            }
        };
        let (head, content) = self.frame.split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&(content.len() as u32).to_le_bytes());
        head[4..].copy_from_slice(&xxh3_64(content).to_le_bytes());
        file.write(kept.bytes, &self.frame)?;
        kept.bytes += self.frame.len() as u64;
        kept.highest = kept.highest.max(self.frame_highest);
        Ok(())
    }

    /// Ends the present file. The next result begins another one.
    pub(super) fn seal(&mut self) {
        self.write();
        if let Some((kept, _)) = self.current.take().filter(|_| !self.is_abandoned) {
            self.sealed.push(kept.sealed(&*self.disk));
        }
    }

    /// Makes all files durable. Returns whether that has succeeded.
    pub(super) fn sync(&mut self) -> bool {
        self.seal();
        let sync = |kept: &Kept| self.disk.open(&kept.name.text())?.sync();
        self.sealed
            .iter()
            .try_for_each(sync)
            .and_then(|()| self.disk.sync())
            .is_ok()
    }

    /// Writes these results once more if a write has failed, since no peer could copy them.
    pub(super) fn rewrite_lost<'a>(
        &mut self,
        held: impl Iterator<Item = (&'a Timestamp, &'a Stored)>,
    ) -> io::Result<()> {
        if std::mem::take(&mut self.must_rewrite) {
            for (at, stored) in held {
                if let Some(result) = self.load(stored.clone()) {
                    self.add(*at, |bytes| bytes.extend_from_slice(result.as_bytes()));
                }
            }
            self.write();
        }
        match self.must_rewrite || self.is_abandoned {
            true => Err(io::Error::other("the journal cannot be written")),
            false => Ok(()),
        }
    }

    /// What must be synced for the written results from this time on.
    pub(super) fn unsynced(&self, from: Hlc) -> io::Result<Unsynced> {
        let sealed = self.sealed.iter().filter(|kept| kept.highest >= from);
        let current = self.current.iter().map(|(_, file)| Ok(Arc::clone(file)));
        let files = sealed.map(|kept| self.disk.open(&kept.name.text())).chain(current);
        Ok(Unsynced {
            disk: Arc::clone(&self.disk),
            files: files.collect::<Result<_, _>>()?,
            names: self.named_below..self.next_number,
        })
    }

    pub(super) fn on_synced(&mut self, unsynced: &Unsynced, has_succeeded: bool) {
        if has_succeeded {
            self.named_below = unsynced.names.end;
        } else {
            // The system may have dropped what was written, so that file must end there.
            self.seal();
            (self.lost, self.must_rewrite) = (self.highest(), true);
        }
    }

    /// Removes the files at or below `floor`, and the oldest at or below `flushed` if these take
    /// too much space.
    pub(super) fn remove_old(&mut self, floor: Hlc, flushed: Hlc, forgets: &mut dyn FnMut(Hlc, u64)) {
        let flushed_files = self.sealed.iter().filter(|kept| kept.highest <= flushed);
        let mut bytes: u64 = flushed_files.map(|kept| kept.bytes).sum();
        self.sealed.retain(|kept| {
            let is_old = kept.highest <= floor || kept.highest <= flushed && bytes > FLUSHED_BYTES_MAX;
            if is_old {
                bytes -= kept.bytes;
                forgets(kept.highest, kept.sound_bytes());
            }
            !is_old || self.is_abandoned || self.disk.remove(&kept.name.text()).is_err()
        });
    }

    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
    }
}

/// Files to sync without the journal's lock.
pub(super) struct Unsynced {
    pub(super) disk: Arc<dyn Disk>,
    files: Vec<Arc<dyn File>>,
    /// The numbers of the files whose names are not durable yet.
    names: Range<u64>,
}

impl Unsynced {
    pub(super) fn sync(&self) -> io::Result<()> {
        self.files.iter().try_for_each(|file| file.sync())?;
        if self.names.is_empty() {
            Ok(())
        } else {
            self.disk.sync()
        }
    }
}

impl Kept {
    fn sound_bytes(&self) -> u64 {
        self.bytes - self.torn_bytes
    }

    /// Gives the file the name of a complete one. If that fails, it is only read more often.
    fn sealed(self, disk: &dyn Disk) -> Self {
        let name = Name {
            highest: Some(self.highest),
            ..self.name
        };
        match self.name.highest.is_none() && disk.rename(&self.name.text(), &name.text()).is_ok() {
            true => Self { name, ..self },
            false => self,
        }
    }
}

/// Shows the results above `flushed`. Returns the files, and their bytes unless one is damaged.
pub(super) fn scan(
    disk: &dyn Disk,
    flushed: Hlc,
    visit: &mut dyn FnMut(Timestamp, Stored),
) -> Result<(Vec<Kept>, Option<u64>), StoreError> {
    let (mut files, mut is_damaged) = (Vec::new(), false);
    for name in Name::all(disk)? {
        let failed = |error| StoreError::of_medium(disk, &name.text(), "read", error);
        let file = disk.open(&name.text()).map_err(failed)?;
        let (bytes, mut highest) = (file.len().map_err(failed)?, name.highest.unwrap_or_default());
        let (mut offset, mut torn_bytes) = (0, 0);
        while name.highest.is_none_or(|highest| highest > flushed) {
            let start = offset;
            let Some(frame) = frame_at(&*file, &mut offset, bytes).map_err(failed)? else {
                is_damaged |= offset > start;
                torn_bytes = bytes - start;
                break;
            };
            let mut end = start + HEAD_BYTES as u64;
            for (at, result) in results_in(&frame) {
                end += (RESULT_HEAD_BYTES + result.len()) as u64;
                highest = highest.max(at.hlc);
                if at.hlc > flushed {
                    visit(at, Stored::new(result, name.number, end));
                }
            }
        }
        files.push(Kept {
            name,
            bytes,
            torn_bytes,
            highest,
        });
    }
    let sound_bytes = (!is_damaged).then(|| files.iter().map(Kept::sound_bytes).sum());
    Ok((files, sound_bytes))
}

/// Reads the results above a bound, in whole frames, until about `bytes_max` bytes were read.
pub(super) fn page(
    disk: &dyn Disk,
    above: Hlc,
    from: JournalCursor,
    bytes_max: usize,
) -> Result<JournalPage, StoreError> {
    let (mut page, mut read) = (JournalPage::default(), 0);
    let is_wanted = |name: &Name| name.number >= from.file && name.highest.is_none_or(|highest| highest > above);
    for name in Name::all(disk)?.into_iter().filter(is_wanted) {
        let failed = |error| StoreError::of_medium(disk, &name.text(), "read", error);
        let file = disk.open(&name.text()).map_err(failed)?;
        let (bytes, mut offset) = (
            file.len().map_err(failed)?,
            if name.number == from.file { from.offset } else { 0 },
        );
        while let Some(frame) = frame_at(&*file, &mut offset, bytes).map_err(failed)? {
            let wanted = results_in(&frame).filter(|(at, _)| at.hlc > above);
            page.results.extend(wanted.map(|(at, result)| (at, Value::new(result))));
            read += frame.len();
            if read >= bytes_max {
                page.next = Some(JournalCursor {
                    file: name.number,
                    offset,
                });
                return Ok(page);
            }
        }
    }
    Ok(page)
}

/// The content of the frame at `offset`, which moves behind it. `None` at the end of the file, at
/// a frame that is cut off, and at one that is damaged. Only the last of these moves the offset.
fn frame_at(file: &dyn File, offset: &mut u64, file_bytes: u64) -> io::Result<Option<Vec<u8>>> {
    let Some(left) = file_bytes.checked_sub(offset.saturating_add(HEAD_BYTES as u64)) else {
        return Ok(None);
    };
    let mut head = [0; HEAD_BYTES];
    file.read(*offset, &mut head)?;
    let [a, b, c, d, sum @ ..] = head;
    let length = u64::from(u32::from_le_bytes([a, b, c, d]));
    if length > left {
        return Ok(None);
    }
    let mut content = vec![0; length as usize];
    file.read(*offset + HEAD_BYTES as u64, &mut content)?;
    *offset += HEAD_BYTES as u64 + length;
    Ok((xxh3_64(&content).to_le_bytes() == sum).then_some(content))
}

fn results_in(mut content: &[u8]) -> impl Iterator<Item = (Timestamp, &[u8])> {
    std::iter::from_fn(move || {
        let (hlc, rest) = content.split_first_chunk()?;
        let (node, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (result, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        content = rest;
        let (hlc, node) = (
            Hlc::from_bits(u64::from_le_bytes(*hlc)),
            NodeId::new(u32::from_le_bytes(*node)),
        );
        Some((Timestamp { hlc, node }, result))
    })
}
