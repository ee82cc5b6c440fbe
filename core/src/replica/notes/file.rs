//! The file of the notes: one note, behind its checksum and its length.
//!
//! The checksum follows once more, which releases before 0.3.0 neither write nor read. They could
//! run out of memory at an innocent record of a large batch, so each record that they have blamed
//! gets one more attempt.

use std::collections::BTreeMap;
use std::io;

use xxhash_rust::xxh3::xxh3_64;

use crate::codec;
use crate::encoding::{Decode, Encode};
use crate::handoff::Reach;
use crate::id::GroupId;
use crate::store::disk::File;
use crate::time::{Hlc, Timestamp};

/// The size of a new file, so that a note needs no more space later.
const BYTES: usize = 4 << 10;

/// No more than this is read.
const BYTES_MAX: u64 = 1 << 20;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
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
}

/// What is known of the process that wrote a note.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) enum Life {
    /// The note is torn, or the process kept no journal.
    #[default]
    Unknown,
    /// It ran during this boot of the machine, if the machine tells its boots apart.
    Running(Option<u64>),
    /// Its journal is durable, or there was no such process.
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
    pub(super) fn write(&self, file: &dyn File) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(128);
        bytes.resize(12, 0);
        codec::encode_plain(self, &mut bytes);
        let (head, content) = bytes.split_at_mut(12);
        head[..8].copy_from_slice(&xxh3_64(content).to_le_bytes());
        head[8..].copy_from_slice(&(content.len() as u32).to_le_bytes());
        bytes.extend_from_within(..8);
        file.write(0, &bytes)
    }

    /// The note is empty if the file is new, or was torn when the machine lost power.
    pub(super) fn read(file: &dyn File) -> io::Result<Self> {
        if file.len()? == 0 {
            file.write(0, &[0; BYTES])?;
            return Ok(Self {
                life: Life::Closed,
                ..Self::default()
            });
        }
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
        let note: Self = (xxh3_64(content).to_le_bytes() == *sum).then(|| codec::decode_plain(content).ok())??;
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
    use crate::store::disk::{Disk, SimulatedDisk};
    use crate::time::at;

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
        file.write(file.len().unwrap() - 8, &[0; 8]).unwrap();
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
