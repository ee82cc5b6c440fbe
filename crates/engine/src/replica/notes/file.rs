//! The file of the notes: one note, behind its checksum and its length.
//!
//! The checksum follows once more, which releases before 0.3.0 neither write nor read. They could
//! run out of memory at an innocent record of a large batch, so each record that they have blamed
//! gets one more attempt. After it comes the size of the journal with a checksum of its own, which
//! releases before 0.4.0 neither write nor read.

use std::collections::BTreeMap;
use std::io;

use xxhash_rust::xxh3::xxh3_64;

use plimsoll_core::codec;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::handoff::Reach;
use plimsoll_core::id::GroupId;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_store::disk::File;

/// The size of a new file, so that a note needs no more space later.
const BYTES: usize = 4 << 10;

/// No more than this is read.
const BYTES_MAX: u64 = 1 << 20;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Note {
    /// What each group may have evaluated and reported.
    pub(super) reached: BTreeMap<GroupId, Reach>,
    pub(super) under_way: UnderWay,
    /// The group of the record that was begun last.
    pub(super) group: GroupId,
    /// Up to this bound each record gets its own note, until all of them are evaluated. The process
    /// may end in between for another reason.
    pub(super) careful_upto: Hlc,
    /// How often the process has ended in each record.
    pub(super) ends: BTreeMap<(Timestamp, GroupId), u32>,
    pub(super) life: Life,
    /// Records up to this bound may have been evaluated although the journal has no result of them.
    pub(super) unjournalled_upto: Hlc,
    /// The journal has at least so many bytes, unless something was cut off or removed.
    pub(super) journal_bytes: u64,
}

/// What is known of the process that wrote a note.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) enum Life {
    /// The note is missing or torn, or the process kept no journal.
    #[default]
    Unknown,
    /// It ran during this boot of the machine, if the machine tells its boots apart.
    Running(Option<u64>),
    /// Its journal is durable.
    Closed,
}

/// What is being evaluated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) enum UnderWay {
    #[default]
    Nothing,
    /// Some record up to this bound.
    Batch(Hlc),
    Record(Timestamp),
}

impl Note {
    /// Whether a journal has every result above `unjournalled_upto`. Its size is `None` if it is
    /// damaged. Without a `boot`, a power cut cannot be told from a kill.
    pub(super) fn vouches_for(&self, journal_bytes: Option<u64>, boot: Option<u64>) -> bool {
        let has_all_writes = self.life == Life::Closed || boot.is_some() && self.life == Life::Running(boot);
        has_all_writes && journal_bytes >= Some(self.journal_bytes)
    }

    /// Gives a new file its size.
    pub(super) fn reserve(file: &dyn File) -> io::Result<()> {
        match file.len()? {
            0 => file.write(0, &[0; BYTES]),
            _ => Ok(()),
        }
    }

    pub(super) fn write(&self, file: &dyn File) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(128);
        bytes.resize(12, 0);
        let crashes = (&self.reached, self.under_way, self.group, self.careful_upto, &self.ends);
        codec::encode_plain(&(crashes, self.life, self.unjournalled_upto), &mut bytes);
        let (head, content) = bytes.split_at_mut(12);
        head[..8].copy_from_slice(&xxh3_64(content).to_le_bytes());
        head[8..].copy_from_slice(&(content.len() as u32).to_le_bytes());
        bytes.extend_from_within(..8);
        bytes.extend(self.journal_bytes.to_le_bytes());
        bytes.extend(xxh3_64(&bytes[bytes.len() - 16..]).to_le_bytes());
        file.write(0, &bytes)
    }

    /// The note is empty if the file is new, or was torn when the machine lost power.
    pub(super) fn read(file: &dyn File) -> io::Result<Self> {
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        file.read(0, &mut bytes)?;
        Ok(Self::parse(&bytes)
            .or_else(|| Self::parse_earlier(&bytes).map(Self::with_another_attempt))
            .unwrap_or_default())
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (sum, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (content, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        let ((reached, under_way, group, careful_upto, ends), life, unjournalled_upto) =
            (xxh3_64(content).to_le_bytes() == *sum).then(|| codec::decode_plain(content).ok())??;
        let sized = rest.split_first_chunk::<16>();
        let sized =
            sized.filter(|(sized, rest)| sized.starts_with(sum) && rest.starts_with(&xxh3_64(*sized).to_le_bytes()));
        let note = Self {
            reached,
            under_way,
            group,
            careful_upto,
            ends,
            life,
            unjournalled_upto,
            journal_bytes: sized
                .and_then(|(sized, _)| sized.last_chunk().copied())
                .map_or(0, u64::from_le_bytes),
        };
        Some(if rest.starts_with(sum) {
            note
        } else {
            note.with_another_attempt()
        })
    }

    fn with_another_attempt(mut self) -> Self {
        if let UnderWay::Record(at) = self.under_way {
            self.under_way = UnderWay::Batch(at.hlc);
        }
        self.ends.values_mut().for_each(|ends| *ends = 1);
        self
    }

    /// Earlier releases wrote 96 bytes: a length, a note without groups, zeros and a checksum.
    fn parse_earlier(bytes: &[u8]) -> Option<Self> {
        type Earlier = (Hlc, UnderWay, Hlc, Option<(Timestamp, u32)>, Option<Timestamp>);
        let whole = bytes.get(..96)?.split_last_chunk();
        let (content, _) = whole.filter(|(content, sum)| xxh3_64(content).to_le_bytes() == **sum)?;
        let length = usize::from(content[0]);
        let decode = |length| codec::decode_plain::<Earlier>(content.get(1..=length)?).ok();
        // The first ones did not write the last field. The zero behind their note stands for none.
        let (upto, under_way, careful_upto, suspect, except) = decode(length).or_else(|| decode(length + 1))?;
        let (group, except) = (GroupId::ROOT, Vec::from_iter(except));
        Some(Self {
            reached: [(group, Reach { upto, except })].into(),
            under_way,
            group,
            careful_upto,
            ends: suspect.map(|(at, ends)| ((at, group), ends)).into_iter().collect(),
            ..Self::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;
    use plimsoll_store::disk::{Disk, SimulatedDisk};

    #[test]
    fn only_a_record_that_an_earlier_release_has_blamed_gets_another_attempt() {
        let blaming = |under_way, ends| Note {
            under_way,
            ends: [((at(5), GroupId::ROOT), ends)].into(),
            ..Note::default()
        };
        let (file, note) = (
            SimulatedDisk::new(1).open("note").unwrap(),
            blaming(UnderWay::Record(at(5)), 2),
        );
        note.write(&*file).unwrap();
        assert_eq!(Note::read(&*file).unwrap(), note);
        file.write(file.len().unwrap() - 24, &[0; 24]).unwrap();
        assert_eq!(Note::read(&*file).unwrap(), blaming(UnderWay::Batch(at(5).hlc), 1));
    }

    #[test]
    fn notes_of_earlier_releases_are_understood() {
        for last_field in [0, 1] {
            let mut bytes = vec![0];
            codec::encode_plain(
                &(at(4).hlc, UnderWay::Nothing, at(9).hlc, Some((at(5), 2_u32))),
                &mut bytes,
            );
            bytes[0] = bytes.len() as u8 - 1 + last_field;
            bytes.resize(88, 0);
            bytes.extend(xxh3_64(&bytes).to_le_bytes());
            let file = SimulatedDisk::new(1).open("note").unwrap();
            file.write(0, &bytes).unwrap();
            let note = Note::read(&*file).unwrap();
            assert_eq!(note.reached[&GroupId::ROOT].upto, at(4).hlc);
            assert_eq!(note.ends[&(at(5), GroupId::ROOT)], 1, "it gets another attempt");
            note.write(&*file).unwrap();
            assert_eq!(Note::read(&*file).unwrap(), note);
        }
    }
}
