//! Finds what a crash, or damage, has left of a log.

use std::ops::Range;

use super::super::StoreError;
use super::super::disk::Disk;
use super::segment::{FORMAT, FoundHeader, Header, Named, Segment, named, segment_name};
use plimsoll_core::id::StorageId;

/// The parts of a log that were found.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// Ascending, each with its entries. In a damaged log, those after the last damage.
    pub(super) segments: Vec<Segment>,
    /// The sound stretches that each end at some damage, ascending.
    pub(super) before_damage: Vec<Vec<Segment>>,
    /// The names of the files that lie before the first of `segments`, ascending.
    pub(super) cut_off: Vec<String>,
    pub(super) spares: Vec<String>,
    /// The highest number among the names of spares.
    pub(super) spares_made: u64,
    /// The number of the entry behind the last one.
    pub(super) entries: u64,
    pub(super) bytes: u64,
    pub(super) is_torn: bool,
    /// Whether a mark covers the last entry.
    pub(super) is_marked: bool,
    /// Whether the last of the spares has the name of the next segment already.
    pub(super) has_unbegun: bool,
    /// The first damage, if the log does not have everything that was durable.
    pub(super) damage: Option<StoreError>,
}

impl Found {
    /// The numbers of the entries in `segments`.
    pub(super) fn numbers(&self) -> Range<u64> {
        self.segments.first().map_or(0, Segment::first)..self.entries
    }

    /// Fails if there is damage, unless the `needed` entries and all later ones lie after it.
    pub(super) fn check(&self, needed: Option<&Range<u64>>) -> Result<(), StoreError> {
        let found = self.numbers();
        let is_harmless = !self.segments.is_empty()
            && needed.is_some_and(|needed| found.start <= needed.start && needed.end <= found.end);
        self.damage.clone().filter(|_| !is_harmless).map_or(Ok(()), Err)
    }

    fn on_damage(&mut self, disk: &dyn Disk, segment: u64, place: String, reason: String) {
        let file = format!("{}/{}", disk.path(), segment_name(segment));
        self.damage.get_or_insert(StoreError::Damaged { file, place, reason });
        self.before_damage.push(std::mem::take(&mut self.segments));
    }

    /// Reads the entries of a segment, up to the number `end` if another segment follows.
    fn add(
        &mut self,
        disk: &dyn Disk,
        mut segment: Segment,
        end: Option<u64>,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<(), StoreError> {
        let mut marked = segment.scan(end, on_bytes)?;
        let marks = match end == Some(segment.end()) {
            true => Vec::new(),
            false => segment.later_marks()?,
        };
        let known = end.unwrap_or(marks.iter().map(|mark| mark.durable).fold(marked, u64::max));
        let mut marks = marks.into_iter();
        while segment.end() < known {
            let place = format!("entry {} at byte {}", segment.end(), segment.offset());
            let reason = format!("checksum mismatch, although {known} entries were durable");
            self.segments.push(segment.clone());
            self.on_damage(disk, segment.number(), place, reason);
            let Some(mark) = marks.find(|mark| mark.offset > segment.offset()) else {
                return Ok(());
            };
            segment = segment.resumed_at(mark);
            marked = segment.scan(end, on_bytes)?;
        }
        self.entries = segment.end();
        self.is_marked = marked >= segment.end();
        self.bytes += segment.offset();
        self.is_torn |= end.is_none() && segment.has_something_behind()?;
        self.segments.push(segment);
        Ok(())
    }
}

/// Reads everything that is there, and changes nothing. It fails if the medium fails, or if the
/// files are of another storage or of a later format.
pub(super) fn look(
    disk: &dyn Disk,
    storage: StorageId,
    on_progress: &mut dyn FnMut(u64, u64),
) -> Result<Found, StoreError> {
    let mut found = Found::default();
    let mut numbers = Vec::new();
    let names = disk
        .names()
        .map_err(|error| StoreError::of_medium(disk, "", "list", error))?;
    for name in names {
        match named(&name) {
            Some(Named::Segment(number)) => numbers.push(number),
            Some(Named::Spare(number)) => {
                found.spares_made = found.spares_made.max(number);
                found.spares.push(name);
            }
            None => {}
        }
    }
    numbers.sort_unstable();
    let mut headers = Vec::new();
    for number in numbers {
        headers.push((number, header(disk, storage, number)?));
    }
    // If a crash comes while a segment is begun, the segment has no header, and nothing was written
    // to it yet. It is the last one, and is begun again.
    if let Some((number, None)) = headers.last() {
        (found.is_torn, found.has_unbegun) = (true, true);
        found.spares.push(segment_name(*number));
        headers.pop();
    }
    let total: u64 = headers
        .iter()
        .flat_map(|(_, header)| header)
        .map(|(_, bytes)| bytes)
        .sum();
    let mut looked = 0;
    for (place, (number, header)) in headers.iter().enumerate() {
        let Some((header, bytes)) = header else {
            let reason = "it is not what was written".to_owned();
            found.on_damage(disk, *number, "its header".to_owned(), reason);
            continue;
        };
        let is_next = found.segments.is_empty() || header.first == found.entries && *number == headers[place - 1].0 + 1;
        if header.number != *number || !is_next {
            let reason = format!(
                "segment {} starts at entry {}, but entry {} is next, so an earlier segment is missing",
                header.number, header.first, found.entries
            );
            found.on_damage(disk, *number, "its header".to_owned(), reason);
            if header.number != *number {
                continue;
            }
        }
        let name = segment_name(*number);
        let file = disk
            .open(&name)
            .map_err(|error| StoreError::of_medium(disk, &name, "open", error))?;
        let segment = Segment::new(disk, file, *header, *bytes);
        // If another segment follows, what stands behind the last entry of this one was torn before
        // the other one was begun.
        let following = headers.get(place + 1).map(|(_, next)| next);
        let end = following.and_then(|next| next.as_ref().map(|(next, _)| next.first));
        found.add(disk, segment, end, &mut |bytes| {
            looked += bytes;
            on_progress(looked, total);
        })?;
    }
    let first = found.segments.first().map_or(0, Segment::number);
    let earlier = headers
        .iter()
        .map(|(number, _)| *number)
        .filter(|number| *number < first);
    found.cut_off = earlier.map(segment_name).collect();
    on_progress(total, total);
    Ok(found)
}

/// The header of a segment, if it has a sound one, and its length.
fn header(disk: &dyn Disk, storage: StorageId, number: u64) -> Result<Option<(Header, u64)>, StoreError> {
    let name = segment_name(number);
    let failed = |action, error| StoreError::of_medium(disk, &name, action, error);
    let file = disk.open(&name).map_err(|error| failed("open", error))?;
    let length = file.len().map_err(|error| failed("inspect", error))?;
    match Header::find(&*file, number).map_err(|error| failed("read", error))? {
        FoundHeader::None => Ok(None),
        FoundHeader::Future(found) => Err(StoreError::Future {
            file: format!("{}/{name}", disk.path()),
            found,
            known: FORMAT,
        }),

        FoundHeader::Sound(header) if header.storage != storage => Err(StoreError::Foreign {
            folder: disk.path(),
            found: format!("storage {}", header.storage),
            expected: format!("storage {storage}"),
        }),
        FoundHeader::Sound(header) => Ok(Some((header, length))),
    }
}
