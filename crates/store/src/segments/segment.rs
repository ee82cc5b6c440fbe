//! One segment: a file with a header and frames behind it.

use std::io;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::super::StoreError;
use super::super::disk::{Disk, File};
use super::frame::{self, ALIGNMENT, FRAME_HEADER_BYTES, Frame, MARK_BODY_BYTES, MARK_BYTES};
use plimsoll_core::codec;
use plimsoll_core::encoding::Decode;
use plimsoll_core::id::StorageId;
use plimsoll_core::limits::LOG_ENTRY_BYTES_MAX;

/// The format of the files, as their headers name it.
pub const FORMAT: u32 = 1;

/// Bytes of a header.
const HEADER_BYTES: usize = 64;

/// Where the header stands, in two sectors. So a damaged header cannot look like one that was never
/// written.
const HEADERS_AT: [u64; 2] = [0, 512];

/// Where the frames begin.
pub(super) const FRAMES_AT: u64 = 1024;

const MAGIC: [u8; 8] = *b"plimsLOG";

/// How many bytes are read at once.
const WINDOW_BYTES: usize = 256 << 10;

/// The place of one entry out of so many is kept in memory.
const INDEX_EVERY: u64 = 256;

/// How many bytes of zeros are written at once. Linux caches a file in pieces as large as its
/// first writes, and each later write and sync walks over a whole piece.
const ZEROS_BYTES: usize = 64 << 10;

/// The content of a segment's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) storage: StorageId,
    /// Ascending from 1, without gaps.
    pub(super) number: u64,
    /// How many entries were written before, all of them durable.
    pub(super) first: u64,
}

/// What was found in the place of a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FoundHeader {
    Sound(Header),
    /// The header was never written, was torn by a crash, or is damaged.
    None,
    /// The header is of a later format.
    Future(u32),
}

impl Header {
    fn to_bytes(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        bytes[16..32].copy_from_slice(&self.storage.number().to_le_bytes());
        bytes[32..40].copy_from_slice(&self.number.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.first.to_le_bytes());
        let checksum = xxh3_64(&bytes[..56]);
        bytes[56..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8; HEADER_BYTES]) -> FoundHeader {
        let word = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&bytes[at..at + 8]);
            u64::from_le_bytes(word)
        };
        if bytes[..8] != MAGIC || xxh3_64(&bytes[..56]) != word(56) {
            return FoundHeader::None;
        }
        let format = word(8) as u32;
        if format > FORMAT {
            return FoundHeader::Future(format);
        }
        let storage = u128::from(word(16)) | u128::from(word(24)) << 64;
        FoundHeader::Sound(Self {
            storage: StorageId::new(storage),
            number: word(32),
            first: word(40),
        })
    }

    /// Reads the header in a file. `number` is the number in the file's name. A header of an
    /// earlier use has a lower number, and does not count.
    pub(super) fn find(file: &dyn File, number: u64) -> io::Result<FoundHeader> {
        let length = file.len()?;
        for at in HEADERS_AT {
            let mut bytes = [0; HEADER_BYTES];
            if at + HEADER_BYTES as u64 > length {
                break;
            }
            file.read(at, &mut bytes)?;
            match Self::from_bytes(&bytes) {
                FoundHeader::None => {}
                FoundHeader::Sound(header) if header.number < number => {}
                found => return Ok(found),
            }
        }
        Ok(FoundHeader::None)
    }

    /// The seed for the checksums of the frames.
    fn seed(self) -> u64 {
        xxh3_64(&self.to_bytes())
    }
}

pub(super) fn segment_name(number: u64) -> String {
    format!("log-{number:016x}.seg")
}

pub(super) fn spare_name(number: u64) -> String {
    format!("log-spare-{number:016x}.seg")
}

/// What a name from [`segment_name`] or [`spare_name`] says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Named {
    Segment(u64),
    Spare(u64),
}

/// Returns `None` for a file that is not of this log.
pub(super) fn named(name: &str) -> Option<Named> {
    let stem = name.strip_prefix("log-")?.strip_suffix(".seg")?;
    let number = |digits: &str| u64::from_str_radix(digits, 16).ok();
    match stem.strip_prefix("spare-") {
        Some(digits) => number(digits).map(Named::Spare),
        None => number(stem).map(Named::Segment),
    }
}

/// Takes the number of an entry and its bytes.
pub(super) type EntryVisitor<'a> = dyn FnMut(u64, &[u8]) -> Result<(), StoreError> + 'a;

/// A mark that was found. It stands right after the entries that it counts, so the entries that
/// follow it can be numbered even if earlier ones are unreadable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) offset: u64,
    pub(super) durable: u64,
}

/// One segment of a log.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    path: String,
    file: Arc<dyn File>,
    header: Header,
    seed: u64,
    bytes: u64,
    /// The number of the first entry. It is the header's, unless the segment is read after damage.
    first: u64,
    /// The number of the entry behind the last one here.
    end: u64,
    /// The place of the next frame.
    offset: u64,
    /// The place of the last mark that was written, and the end that it names.
    last_mark: Option<(u64, u64)>,
    /// The places of some entries, one out of [`INDEX_EVERY`] and one for each window.
    index: Vec<(u64, u64)>,
}

impl Segment {
    /// Creates a segment of `bytes` bytes. `spare` is the name of a file that can be written again,
    /// if there is one.
    ///
    /// Its name, header and length are durable when the function returns.
    pub(super) fn create(disk: &dyn Disk, header: Header, bytes: u64, spare: Option<&str>) -> Result<Self, StoreError> {
        let name = segment_name(header.number);
        let failed = |action, error| StoreError::of_medium(disk, &name, action, error);
        // A segment that was not begun before a crash has its name already.
        if let Some(spare) = spare.filter(|spare| *spare != name) {
            disk.rename(spare, &name)
                .map_err(|error| failed("rename a spare segment to", error))?;
        }
        let file = prepare(disk, &name, bytes)?;
        if spare.is_some_and(|spare| spare == name) {
            // Its header may have been there and be damaged. The frames behind it would then count
            // as frames of this segment, because its header is the same.
            fill(&*file, FRAMES_AT, bytes).map_err(|error| failed("clear", error))?;
        }
        for at in HEADERS_AT {
            file.write(at, &header.to_bytes())
                .map_err(|error| failed("write", error))?;
        }
        file.sync().map_err(|error| failed("sync", error))?;
        disk.sync().map_err(|error| failed("sync the directory of", error))?;
        Ok(Self::new(disk, file, header, bytes))
    }

    /// A segment that was found on the disk.
    pub(super) fn new(disk: &dyn Disk, file: Arc<dyn File>, header: Header, bytes: u64) -> Self {
        Self {
            path: format!("{}/{}", disk.path(), segment_name(header.number)),
            file,
            seed: header.seed(),
            bytes,
            first: header.first,
            end: header.first,
            offset: FRAMES_AT,
            last_mark: None,
            index: Vec::new(),
            header,
        }
    }

    /// The part of this segment that begins at a mark, not scanned yet.
    pub(super) fn resumed_at(&self, mark: Mark) -> Self {
        Self {
            first: mark.durable,
            end: mark.durable,
            offset: mark.offset,
            index: Vec::new(),
            ..self.clone()
        }
    }

    pub(super) fn number(&self) -> u64 {
        self.header.number
    }

    pub(super) fn name(&self) -> String {
        segment_name(self.header.number)
    }

    pub(super) fn path(&self) -> String {
        self.path.clone()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of the first entry.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// The number of the entry behind the last one.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Whether a frame of this many bytes fits, and a mark behind it.
    pub(super) fn has_room(&self, frame_bytes: usize) -> bool {
        self.offset + (frame_bytes + MARK_BYTES) as u64 <= self.bytes
    }

    /// Writes frames and makes them durable. `frames` holds frames of entries, one behind the
    /// other, and `sizes` has the size of each. They must fit.
    ///
    /// After an error the frames may or may not be durable. After a lack of space they can be
    /// written again.
    pub(super) fn write(&mut self, frames: &mut [u8], sizes: impl Iterator<Item = usize>) -> Result<(), StoreError> {
        assert!(self.has_room(frames.len()), "frames are written that do not fit");
        let (end, indexed) = (self.end, self.index.len());
        let mut done = 0;
        for size in sizes {
            let offset = self.offset + done as u64;
            frame::seal(self.seed, offset, &mut frames[done..done + size]);
            self.note_entry(offset);
            done += size;
        }
        assert_eq!(done, frames.len(), "the sizes of the frames are those of their bytes");
        let written = self.file.write(self.offset, frames);
        let written = written.map_err(|error| StoreError::of_file(self.path(), "write", error));
        let durable = written.and_then(|()| self.sync());
        match &durable {
            Ok(()) => self.offset += done as u64,
            Err(_) => {
                self.end = end;
                self.index.truncate(indexed);
            }
        }
        durable
    }

    fn note_entry(&mut self, offset: u64) {
        let is_near =
            |(number, place): &(u64, u64)| self.end - number < INDEX_EVERY && offset - place < WINDOW_BYTES as u64;
        if !self.index.last().is_some_and(is_near) {
            self.index.push((self.end, offset));
        }
        self.end += 1;
    }

    /// Overwrites everything behind the last frame with zeros, durably. So nothing torn lies in the
    /// place of the next frames.
    pub(super) fn clear_behind(&self) -> Result<(), StoreError> {
        let (mut window, zeros) = (Window::new(self), vec![0; ZEROS_BYTES]);
        let mut dirty_upto = self.offset;
        for offset in (self.offset..self.bytes).step_by(ZEROS_BYTES) {
            let found = window.at(offset, ZEROS_BYTES)?;
            if *found != zeros[..found.len()] {
                dirty_upto = offset + found.len() as u64;
            }
        }
        let cleared = (dirty_upto > self.offset).then(|| fill(&*self.file, self.offset, dirty_upto));
        cleared
            .unwrap_or(Ok(()))
            .map_err(|error| StoreError::of_file(self.path(), "write", error))
    }

    /// Cuts the file behind its last frame, durably. Another segment must follow it.
    pub(super) fn trim(&self) -> Result<(), StoreError> {
        let cut = self.file.set_len(self.offset).and_then(|()| self.file.sync());
        cut.map_err(|error| StoreError::of_file(self.path(), "cut", error))
    }

    /// Writes a mark which says that all entries are durable. The mark itself becomes durable with
    /// the next sync. If it is on the disk before, it already helps.
    pub(super) fn mark(&mut self) -> Result<(), StoreError> {
        let mark = frame::mark(self.seed, self.offset, self.end);
        let marked = self.file.write(self.offset, &mark);
        marked.map_err(|error| StoreError::of_file(self.path(), "write", error))?;
        self.last_mark = Some((self.offset, self.end));
        self.offset += MARK_BYTES as u64;
        Ok(())
    }

    /// Writes the last mark again, and syncs it. A failed sync may have dropped it, and no further
    /// sync comes after a failure. Damage to the entries before it would then look like a torn
    /// write.
    pub(super) fn save_mark(&self) -> io::Result<()> {
        let Some((offset, end)) = self.last_mark else {
            return Ok(());
        };
        self.file.write(offset, &frame::mark(self.seed, offset, end))?;
        self.file.sync()
    }

    /// A failure is final even if its cause is a lack of space. The system may have dropped what
    /// was not durable, such as the last mark, and a later sync would succeed behind that hole.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.file.sync().map_err(|error| StoreError::Medium {
            file: self.path(),
            action: "sync",
            source: Arc::new(error),
        })
    }

    /// Finds the valid frames, up to entry `end` if that is known. Returns the highest mark.
    /// Afterwards `offset` is the place of the first frame that is not valid.
    pub(super) fn scan(&mut self, end: Option<u64>, on_bytes: &mut dyn FnMut(u64)) -> Result<u64, StoreError> {
        let mut window = Window::new(self);
        let mut marked = self.first;
        while end.is_none_or(|end| self.end < end)
            && let Some((frame, bytes)) = window.frame(self.offset)?
        {
            match frame {
                Frame::Entry(_) => self.note_entry(self.offset),
                Frame::Mark(durable) => marked = marked.max(durable),
            }
            self.offset += bytes as u64;
            on_bytes(bytes as u64);
        }
        Ok(marked)
    }

    /// Returns the marks anywhere after the last frame that was found, ascending.
    ///
    /// *Cost*: reads every byte.
    pub(super) fn later_marks(&self) -> Result<Vec<Mark>, StoreError> {
        let (mut window, zeros, mut marks) = (Window::new(self), vec![0; ZEROS_BYTES], Vec::new());
        for start in (self.offset..self.bytes).step_by(ZEROS_BYTES) {
            if zeros.starts_with(window.at(start, ZEROS_BYTES)?) {
                continue;
            }
            for offset in (start..self.bytes.min(start + ZEROS_BYTES as u64)).step_by(ALIGNMENT) {
                // In nearly all places the length already shows that there is no mark.
                if window.could_be_mark(offset)?
                    && let Some((Frame::Mark(durable), _)) = window.frame(offset)?
                {
                    marks.push(Mark { offset, durable });
                }
            }
        }
        Ok(marks)
    }

    /// Whether something was written in the place of the next frame.
    pub(super) fn has_something_behind(&self) -> Result<bool, StoreError> {
        let mut window = Window::new(self);
        Ok(window
            .at(self.offset, FRAME_HEADER_BYTES)?
            .iter()
            .any(|byte| *byte != 0))
    }

    /// The place of the next frame.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Makes a copy as long as its original has become.
    pub(super) fn follow(&mut self, original: &Self) {
        (self.end, self.offset) = (original.end, original.offset);
        self.index.extend_from_slice(&original.index[self.index.len()..]);
    }

    /// Reads a window of entries from number `from` on from the medium. Returns the number of the
    /// next entry, and how many bytes were read.
    pub(super) fn scrub(&self, from: u64) -> Result<(u64, u64), StoreError> {
        let (first, start) = self.index[self.index.partition_point(|(number, _)| *number <= from) - 1];
        let next = self
            .index
            .iter()
            .find(|(_, place)| *place >= start + WINDOW_BYTES as u64);
        let (next, end) = next.copied().unwrap_or((self.end, self.offset));
        self.file.evict(start, end - start);
        self.read(first, (next - first) as usize, &mut |_, _| Ok(()))?;
        Ok((next, end - start))
    }

    /// Decodes an entry from its bytes, whose checksum was correct.
    pub(super) fn decode<E: Decode<()>>(&self, number: u64, bytes: &[u8]) -> Result<E, StoreError> {
        codec::decode_plain(bytes).map_err(|error| StoreError::Damaged {
            file: self.path(),
            place: format!("entry {number}"),
            reason: format!("it is not a valid entry of this log: {error}"),
        })
    }

    /// Shows `limit` entries from number `from` on, which must be in this segment. It fails if one
    /// of them is not what was written.
    pub(super) fn read(&self, from: u64, limit: usize, visit: &mut EntryVisitor<'_>) -> Result<(), StoreError> {
        let place = self.index.partition_point(|(number, _)| *number <= from);
        let Some((mut number, mut offset)) = place.checked_sub(1).and_then(|place| self.index.get(place)).copied()
        else {
            return Ok(());
        };
        let mut window = Window::new(self);
        let mut left = limit;
        while number < self.end && left > 0 {
            let Some((frame, bytes)) = window.frame(offset)? else {
                return Err(StoreError::Damaged {
                    file: self.path(),
                    place: format!("entry {number} at byte {offset}"),
                    reason: "checksum mismatch".to_owned(),
                });
            };
            if let Frame::Entry(entry) = frame {
                if number >= from {
                    visit(number, entry)?;
                    left -= 1;
                }
                number += 1;
            }
            offset += bytes as u64;
        }
        Ok(())
    }
}

/// Opens the file `name` with this length, and with blocks for it. The blocks are allocated now,
/// and not in the middle of a sync. If there are too few blocks, it removes the file and fails.
pub(super) fn prepare(disk: &dyn Disk, name: &str, bytes: u64) -> Result<Arc<dyn File>, StoreError> {
    let failed = |action, error| StoreError::of_medium(disk, name, action, error);
    let file = disk.open(name).map_err(|error| failed("create", error))?;
    if file.len().map_err(|error| failed("inspect", error))? != bytes
        && let Err(error) = file.set_len(0).and_then(|()| fill(&*file, 0, bytes))
    {
        let error = failed("lengthen", error);
        // Otherwise the file would be found as a spare. It is better to free its space.
        let _ = disk.remove(name);
        return Err(error);
    }
    Ok(file)
}

/// Writes zeros, durably.
pub(super) fn fill(file: &dyn File, from: u64, to: u64) -> io::Result<()> {
    let zeros = vec![0; ZEROS_BYTES.min(to.saturating_sub(from) as usize)];
    let mut offset = from;
    while offset < to {
        let part = (to - offset).min(zeros.len() as u64);
        file.write(offset, &zeros[..part as usize])?;
        offset += part;
    }
    file.sync()
}

/// A part of a segment in memory.
struct Window {
    path: String,
    file: Arc<dyn File>,
    seed: u64,
    bytes: u64,
    start: u64,
    buffer: Vec<u8>,
}

impl Window {
    fn new(segment: &Segment) -> Self {
        Self {
            path: segment.path(),
            file: Arc::clone(&segment.file),
            seed: segment.seed,
            bytes: segment.bytes,
            start: 0,
            buffer: Vec::new(),
        }
    }

    /// The `wanted` bytes from `offset` on, or fewer if the segment ends before.
    fn at(&mut self, offset: u64, wanted: usize) -> Result<&[u8], StoreError> {
        let wanted = wanted.min(self.bytes.saturating_sub(offset) as usize);
        let is_there = self.start <= offset && offset + wanted as u64 <= self.start + self.buffer.len() as u64;
        if !is_there {
            let length = wanted.max(WINDOW_BYTES).min(self.bytes.saturating_sub(offset) as usize);
            self.buffer.resize(length, 0);
            self.start = offset;
            let read = self.file.read(offset, &mut self.buffer);
            if let Err(error) = read {
                self.buffer.clear();
                return Err(StoreError::of_file(self.path.clone(), "read", error));
            }
        }
        let from = (offset - self.start) as usize;
        Ok(&self.buffer[from..from + wanted])
    }

    fn frame(&mut self, offset: u64) -> Result<Option<(Frame<'_>, usize)>, StoreError> {
        let body = frame::body_bytes(self.at(offset, FRAME_HEADER_BYTES)?);
        let Some(body) = body.filter(|body| *body <= LOG_ENTRY_BYTES_MAX + 1) else {
            return Ok(None);
        };
        let seed = self.seed;
        let bytes = self.at(offset, 12 + body)?;
        Ok(frame::read(seed, offset, bytes))
    }

    fn could_be_mark(&mut self, offset: u64) -> Result<bool, StoreError> {
        let body = frame::body_bytes(self.at(offset, 4)?);
        Ok(body == Some(MARK_BODY_BYTES))
    }
}
