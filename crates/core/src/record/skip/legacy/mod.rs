//! How release 0.5.0 encodes a voiding: as the skip of a record by a node that does not exist. The
//! number of that node holds the kind of the voiding and some bits of its class.

use super::{Class, Voiding};
use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, NodeId};
use crate::time::Timestamp;

/// The first bits of that number. The voiding of one record has the inverse of its node's number.
const TRUSTING: u32 = 0b10 << 30;
const HELD: u32 = 0b110 << 29;

const HASH_BITS: u32 = 0x3fff_ffff;
const BUILD_BITS: u32 = 0x1f_ffff;

/// As much of a [`Class`] as that number has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct ShortClass(u32);

impl ShortClass {
    pub(super) fn of(class: Class) -> Self {
        match class {
            Class::All(build) => Self(TRUSTING | (build.bits() as u32 >> 2)),
            Class::AllBut(_, hash) => Self(TRUSTING | (hash as u32 >> 2)),
            Class::Held(build, group) => Self(HELD | ((build.bits() as u32 & BUILD_BITS) << 8) | group.number()),
            Class::Legacy(short) => short,
        }
    }

    pub(super) fn held_by(self) -> Option<GroupId> {
        (self.0 >> 29 == HELD >> 29).then(|| GroupId::new(self.0 & 0xff))
    }
}

pub(super) fn disguise(voiding: &Voiding) -> Timestamp {
    let node = NodeId::new(match voiding {
        Voiding::Record(_) | Voiding::Records(_) => {
            let first = voiding.named().iter().min().expect("a proposal names a record");
            !first.node.number()
        }
        Voiding::From(_, class) => ShortClass::of(*class).0,
    });
    let hlc = voiding.start();
    Timestamp { hlc, node }
}

/// The reverse; `None` for the skip of a real record.
pub(super) fn voiding_in(skip: Timestamp, exists: impl Fn(NodeId) -> bool) -> Option<Voiding> {
    if exists(skip.node) {
        return None;
    }
    let inverted = disguise(&Voiding::Record(skip));
    let class = ShortClass(skip.node.number());
    let is_class = class.0 & !HASH_BITS == TRUSTING || class.held_by().is_some();
    if is_class && !exists(inverted.node) {
        return Some(Voiding::From(skip.hlc, Class::Legacy(class)));
    }
    Some(Voiding::Record(inverted))
}
