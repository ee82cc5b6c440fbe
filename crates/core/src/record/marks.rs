//! The marks in a footprint: which build runs the record, and which groups take part in it.
//!
//! A skipped record loses its thunk and keeps its footprint. So these are written into the
//! footprint, as reads of keys that never have a value. A group's copies of keys lie beside them.

use super::skipped::Skipped;
use super::trust::Trust;
use crate::id::GroupId;
use crate::key::{Key, KeyRange, SYSTEM_PREFIX};
use crate::thunk::build::{BUILD_BYTES, Build};
use crate::transaction::{Content, Footprint, Transaction};

/// The mark of a build sorts behind every other key of the system, so it is always the last read.
const MARK: [u8; 3] = [0xff; 3];
/// What such a mark holds if it names no build.
const NO_BUILD: Build = Build([0; BUILD_BYTES]);

/// What the keys begin with that name their group. A tag and the number of the group follow.
pub(crate) const PREFIX: [u8; 3] = [SYSTEM_PREFIX[0], SYSTEM_PREFIX[1], b'@'];
const COPY: u8 = b'c';
const RULES: u8 = b'm';

/// What the marks of claims begin with. The number of the group follows.
pub(crate) const CLAIM: [u8; 4] = [PREFIX[0], PREFIX[1], PREFIX[2], b'k'];

/// What the node that admits a call adds to its footprint.
#[derive(Clone, Copy, Debug)]
pub struct Marked {
    /// `None` if every replica runs the call with its own code.
    pub build: Option<Build>,
    /// It is the same under every build, and a follower could not compute it.
    pub content: Content,
}

impl Marked {
    #[inline]
    pub(crate) fn of(footprint: &Footprint) -> Option<Self> {
        let (build, rest) = footprint
            .reads
            .last()?
            .as_bytes()
            .strip_prefix(&MARK)?
            .split_first_chunk()?;
        let (content, tail) = rest.split_first_chunk()?;
        (tail.is_empty() || Trust::parse(tail).is_some()).then(|| Self {
            build: Some(Build(*build)).filter(|build| *build != NO_BUILD),
            content: Content::from_bits(u32::from_be_bytes(*content)),
        })
    }

    /// Whether the last read begins like a mark of this build.
    #[inline(always)]
    pub(crate) fn may_name(footprint: &Footprint, build: Build) -> bool {
        let rest = footprint
            .reads
            .last()
            .and_then(|key| key.as_bytes().strip_prefix(&MARK));
        rest.and_then(<[u8]>::first_chunk) == Some(&build.0)
    }

    /// What follows the build and the content, if anything does.
    #[inline]
    fn tail_of(footprint: &Footprint) -> Option<&[u8]> {
        let mark = footprint.reads.last()?.as_bytes();
        let tail = mark.get(MARK.len() + BUILD_BYTES + size_of::<u32>()..)?;
        (!tail.is_empty() && mark.starts_with(&MARK)).then_some(tail)
    }

    /// Takes the mark off, and whatever a client's guards have put in its place.
    #[inline]
    pub fn take(footprint: &mut Footprint) -> Option<Self> {
        let mark = Self::of(footprint);
        while footprint
            .reads
            .pop_if(|key| key.as_bytes().starts_with(&MARK))
            .is_some()
        {}
        mark
    }

    pub fn put(self, footprint: &mut Footprint) {
        let (build, content) = (self.build.unwrap_or(NO_BUILD), self.content.bits().to_be_bytes());
        let mark = Key::joined([&MARK, &build.0, &content]);
        if footprint.reads.is_empty() {
            footprint.reads = vec![mark];
        } else {
            footprint.reads.reserve_exact(1);
            footprint.reads.push(mark);
        }
    }
}

impl<'a> Trust<'a> {
    #[inline]
    pub fn of(footprint: &'a Footprint) -> Self {
        Marked::tail_of(footprint).and_then(Self::parse).unwrap_or(Self::All)
    }

    /// Makes this the trust of a transaction, if it names a build.
    #[cold]
    pub fn give_to(self, transaction: &mut Transaction) {
        let footprint = Build::of(transaction).map(|_| &mut transaction.footprint);
        if let Some(footprint) = footprint {
            Marked::take(footprint).expect("it names a build").put(footprint);
            self.put(footprint);
        }
    }
}

#[doc(hidden)]
impl Footprint {
    /// The reads without the mark of a build, which belongs to no group and counts for no limit.
    #[inline]
    pub fn unmarked_reads(&self) -> &[Key] {
        &self.reads[..self.reads.len() - usize::from(Marked::of(self).is_some())]
    }

    /// The single keys that it reads or writes, each once.
    pub fn named(&self) -> impl Iterator<Item = &Key> + Clone {
        let read = self.unmarked_reads().iter().filter(|key| !self.may_write(key));
        read.chain(&self.writes)
    }
}

impl Build {
    /// The build whose code a record needs.
    #[inline]
    pub fn of(transaction: &Transaction) -> Option<Self> {
        let build = Marked::of(&transaction.footprint)?.build?;
        (!Skipped::is(&transaction.thunk)).then_some(build)
    }
}

/// What a mark says of a record's groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// This group keeps the outcome of the id (I-34).
    Home(GroupId),
    /// The thunk runs in this group alone, and may touch any of its keys.
    Open(GroupId),
    /// This group alone runs the thunk, and the others apply its result (P-8).
    Runner(GroupId),
    /// The record is a link in a chain of this runner, which gets start values for it (H-1).
    Chain(GroupId),
    /// Every group takes part, and later records wait until it is applied.
    Everywhere,
    /// The reservations of this group's keys.
    Reservations(GroupId),
}

impl Mark {
    pub fn key(self) -> Key {
        let (tag, group) = match self {
            Self::Home(group) => (b'h', group),
            Self::Open(group) => (b'o', group),
            Self::Runner(group) => (b'x', group),
            Self::Chain(group) => (b'y', group),
            Self::Everywhere => (b'e', GroupId::FIRST),
            Self::Reservations(group) => (b'r', group),
        };
        Key::joined([&PREFIX, &[tag, group.number() as u8]])
    }

    #[inline]
    pub fn of(key: &Key) -> Option<Self> {
        let [tag, group] = *key.as_bytes().strip_prefix(&PREFIX)? else {
            return None;
        };
        let group = GroupId::new(group.into());
        match tag {
            b'h' => Some(Self::Home(group)),
            b'o' => Some(Self::Open(group)),
            b'x' => Some(Self::Runner(group)),
            b'y' => Some(Self::Chain(group)),
            b'e' => Some(Self::Everywhere),
            b'r' => Some(Self::Reservations(group)),
            _ => None,
        }
    }

    /// The marks among these ascending keys.
    pub(crate) fn among(keys: &[Key]) -> impl Iterator<Item = Self> {
        keys.iter().rev().take_while(|key| key.is_system()).filter_map(Self::of)
    }

    pub fn is_in(self, footprint: &Footprint) -> bool {
        Self::among(&footprint.reads).any(|mark| mark == self)
    }
}

/// The group that a mark or a copy names.
#[inline]
pub fn group_of(key: &Key) -> Option<GroupId> {
    let group = key.as_bytes().strip_prefix(&PREFIX)?.get(1)?;
    Some(GroupId::new((*group).into()))
}

/// The mark that says how many late rules a record's front has known (L-4). It names the home, so
/// that it changes no route.
pub(crate) fn rules_known(home: GroupId, count: usize) -> Key {
    Key::joined([&PREFIX, &[RULES, home.number() as u8], &(count as u32).to_be_bytes()])
}

/// The count in such a mark.
pub(crate) fn rules_known_by(key: &Key) -> Option<usize> {
    match key.as_bytes().strip_prefix(&PREFIX)? {
        [RULES, _, count @ ..] => Some(u32::from_be_bytes(count.try_into().ok()?) as usize),
        _ => None,
    }
}

/// The key of a group's copy of `key`.
pub fn copy_of(group: GroupId, key: &Key) -> Key {
    Key::joined([&PREFIX, &[COPY, group.number() as u8], key.as_bytes()])
}

/// All copies of a group.
pub fn copies(group: GroupId) -> KeyRange {
    KeyRange::prefix(copy_of(group, &Key::default()))
}

/// The key of which this is a copy.
pub fn original_of(copy: &Key) -> Option<Key> {
    original_bytes(copy).map(Key::new)
}

#[inline]
pub fn original_bytes(copy: &Key) -> Option<&[u8]> {
    match copy.as_bytes().strip_prefix(&PREFIX)? {
        [COPY, _, key @ ..] => Some(key),
        _ => None,
    }
}
