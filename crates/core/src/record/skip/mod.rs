//! What a decree may do to records that no replica can evaluate: skip one, or void several.
//!
//! The order of fields and variants is their stored format.

mod legacy;

use std::cmp::Ordering;
use std::sync::Arc;

use bincode::de::Decoder;
use bincode::de::read::Reader;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};

use self::legacy::ShortClass;
use super::header::Encoding;
use super::trust::Trust;
use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, NodeId};
use crate::thunk::build::Build;
use crate::time::{Hlc, Timestamp};
use crate::transaction::Transaction;

/// What prepares, votes and decrees carry. They are ordered by their first record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Skip {
    /// This record aborts without running, and keeps that outcome under its id.
    Record(Timestamp),
    /// These records are void, so their callers may submit them again.
    Void(Voiding),
}

/// The records that a decree voids because no member has run them, and none can.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Voiding {
    Record(Timestamp),
    /// All records of a class from this time to the end of the epoch.
    From(Hlc, Class),
    /// These records, which lie between others that have results. None of them trusts nobody.
    Records(Arc<[Timestamp]>),
}

/// The records of one build that trust the same members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Class {
    /// All records of the build, whomever they trust, because every member is asked then.
    All(Build),
    /// Those that trust all but some members, with a hash of the build and of those members.
    AllBut(Build, u64),
    /// Those that trust nobody, so this group holds their results. A member must be able to tell
    /// that without the records.
    Held(Build, GroupId),
    /// One of these in a decree of release 0.5.0.
    Legacy(ShortClass),
}

impl Skip {
    /// What to propose in order to void these records. The legacy encoding has room for only the
    /// first of a list.
    pub fn voiding(voiding: Voiding, encoding: Encoding) -> Self {
        match encoding {
            Encoding::Legacy => Self::Record(legacy::disguise(&voiding)),
            Encoding::Tagged => Self::Void(voiding),
        }
    }

    /// The records that it voids, unless it skips one. `exists` says whether a node is or was in
    /// the cluster, which the legacy encoding needs in order to tell the two apart.
    pub fn as_voiding(&self, exists: impl Fn(NodeId) -> bool) -> Option<Voiding> {
        match self {
            Self::Record(at) => legacy::voiding_in(*at, exists),
            Self::Void(voiding) => Some(voiding.clone()),
        }
    }

    /// The record that it names, if it is not [`Skip::Void`].
    pub fn record(&self) -> Option<Timestamp> {
        match self {
            Self::Record(at) => Some(*at),
            Self::Void(_) => None,
        }
    }

    /// The time of its first record.
    pub fn start(&self) -> Hlc {
        match self {
            Self::Record(at) => at.hlc,
            Self::Void(voiding) => voiding.start(),
        }
    }

    pub fn encoding(&self) -> Encoding {
        match self {
            Self::Record(_) => Encoding::Legacy,
            Self::Void(_) => Encoding::Tagged,
        }
    }
}

impl Ord for Skip {
    fn cmp(&self, other: &Self) -> Ordering {
        let of_same_time = match (self, other) {
            (Self::Record(one), Self::Record(other)) => one.cmp(other),
            (Self::Record(_), Self::Void(_)) => Ordering::Less,
            (Self::Void(_), Self::Record(_)) => Ordering::Greater,
            (Self::Void(one), Self::Void(other)) => one.cmp(other),
        };
        self.start().cmp(&other.start()).then(of_same_time)
    }
}

impl PartialOrd for Skip {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// What the bytes of a voiding begin with. No timestamp begins with this byte, so a skipped record
/// needs no tag, and decrees in old logs keep their hash (I-16).
const VOID: u8 = 0xff;

impl Encode for Skip {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        match self {
            Self::Record(at) => at.encode(encoder),
            Self::Void(voiding) => (VOID, voiding).encode(encoder),
        }
    }
}

impl<Context> Decode<Context> for Skip {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        if decoder.reader().peek_read(1) != Some(&[VOID]) {
            return Timestamp::decode(decoder).map(Self::Record);
        }
        let (_, voiding) = <(u8, Voiding)>::decode(decoder)?;
        Ok(Self::Void(voiding))
    }
}

bincode::impl_borrow_decode!(Skip);

impl Class {
    pub fn of(build: Build, trust: &Trust) -> Self {
        match trust {
            Trust::All => Self::All(build),
            Trust::AllBut(_) => {
                let hash = xxhash_rust::xxh3::xxh3_64_with_seed(&trust.to_bytes(), build.bits());
                Self::AllBut(build, hash)
            }
            Trust::Nobody(group) => Self::Held(build, *group),
        }
    }

    /// Whether this is the class of that build and trust.
    pub fn is(self, build: Build, trust: &Trust) -> bool {
        let other = Self::of(build, trust);
        match self {
            Self::Legacy(short) => short == ShortClass::of(other),
            _ => self == other,
        }
    }

    /// The group that holds the results of these records, if they trust nobody.
    pub fn held_by(self) -> Option<GroupId> {
        match self {
            Self::Held(_, group) => Some(group),
            Self::Legacy(short) => short.held_by(),
            Self::All(_) | Self::AllBut(..) => None,
        }
    }
}

impl Voiding {
    /// The time of its first record.
    pub fn start(&self) -> Hlc {
        match self {
            Self::Record(Timestamp { hlc, .. }) | Self::From(hlc, _) => *hlc,
            Self::Records(records) => records.iter().min().map_or(Hlc::MAX, |first| first.hlc),
        }
    }

    /// The records that it names one by one, which are none for a class.
    pub fn named(&self) -> &[Timestamp] {
        match self {
            Self::Record(record) => std::slice::from_ref(record),
            Self::Records(records) => records,
            Self::From(..) => &[],
        }
    }

    pub fn covers(&self, at: Timestamp, transaction: &Transaction) -> bool {
        // Every replica can run a record without a build.
        let Some(build) = transaction.header.build else {
            return false;
        };
        match self {
            Self::Record(_) | Self::Records(_) => self.named().contains(&at),
            Self::From(from, class) => {
                *from <= at.hlc && (class.is(build, &Trust::All) || class.is(build, &transaction.header.trust))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode_plain, plain_value};

    const BUILD: u64 = 0x1234_5678_9abc;

    fn at(node: u32) -> Timestamp {
        let (hlc, node) = (Hlc::from_bits(9), NodeId::new(node));
        Timestamp { hlc, node }
    }

    fn trusts() -> [Trust; 3] {
        let absent = vec![NodeId::new(3)].into();
        [Trust::All, Trust::AllBut(absent), Trust::Nobody(GroupId::new(2))]
    }

    /// These bytes are logged, and the history of a cluster is a hash over them.
    #[test]
    fn skips_keep_their_bytes() {
        let (build, from) = (Build::of_hash(BUILD), Hlc::from_bits(9));
        let [all, _, held] = trusts().map(|trust| Voiding::From(from, Class::of(build, &trust)));
        let old = |voiding| Skip::voiding(voiding, Encoding::Legacy);
        for (skip, bytes) in [
            (Skip::Record(at(2)), &b"\x09\x02"[..]),
            (old(Voiding::Record(at(2))), b"\x09\xfc\xfd\xff\xff\xff"),
            (old(all), b"\x09\xfc\xaf\x26\x9e\x95"),
            (old(held.clone()), b"\x09\xfc\x02\xbc\x9a\xd8"),
            (Skip::Void(Voiding::Record(at(2))), b"\xff\x00\x09\x02"),
            (Skip::Void(held), b"\xff\x01\x09\x02\x12\x34\x56\x78\x9a\xbc\x02"),
            (
                Skip::Void(Voiding::Records([at(2), at(3)].into())),
                b"\xff\x02\x02\x09\x02\x09\x03",
            ),
        ] {
            assert_eq!(plain_value(&skip).as_bytes(), bytes, "{skip:?}");
            assert_eq!(decode_plain(bytes), Ok(skip));
        }
    }

    #[test]
    fn a_voiding_names_the_same_records_in_both_encodings() {
        let (build, other) = (Build::of_hash(BUILD), Build::of_hash(BUILD + 4));
        let exists = |node: NodeId| node.number() <= 3;
        assert_eq!(Skip::Record(at(2)).as_voiding(exists), None);
        for encoding in [Encoding::Legacy, Encoding::Tagged] {
            let decreed = |voiding| Skip::voiding(voiding, encoding).as_voiding(exists).unwrap();
            assert_eq!(decreed(Voiding::Record(at(2))), Voiding::Record(at(2)));
            for trust in trusts() {
                let Voiding::From(_, class) = decreed(Voiding::From(at(2).hlc, Class::of(build, &trust))) else {
                    panic!("{trust:?}");
                };
                assert_eq!(class.held_by(), Class::of(build, &trust).held_by());
                assert!(!class.is(other, &trust));
                for asked in trusts() {
                    assert_eq!(class.is(build, &asked), asked == trust);
                }
            }
        }
    }
}
