//! The messages of release 0.5.0 that today's have replaced.
//!
//! They keep their places in the wire format. The driver converts them before a node takes a frame,
//! and a node drops any that reach it.

use super::{DeclaredBuild, Message, Promised, Serial, Suspicion};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{Epoch, NodeId, RequestId};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::ThunkId;

/// A request for a stream that does not say how much its sender can take.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Fetch {
    pub epoch: Epoch,
    pub coordinator: NodeId,
    pub after: Hlc,
}

/// The sender has no records at or below `through` in memory. Its log may have them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Gone {
    pub epoch: Epoch,
    pub coordinator: NodeId,
    pub through: Hlc,
}

/// Declarations that have no field for a build.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Declared {
    pub epoch: Epoch,
    pub declarations: Vec<Declaration>,
    pub known: Vec<(NodeId, Hlc)>,
}

/// The build stands among the thunks, with the number of switches as its version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Declaration {
    pub node: NodeId,
    pub stamp: Hlc,
    pub thunks: Vec<ThunkId>,
    pub blocked: Option<ThunkId>,
}

/// What the name of such a thunk begins with.
const BUILD_PREFIX: &str = "plimsoll.build.";

/// Release 0.5.0 refuses a whole frame for an unknown message, but drops a promise for another run
/// than its own. So the signs of health travel as promises for these runs, which no node reaches.
/// Unlike a message of the host, a promise does not end its group's part of the frame.
pub(super) const SERIAL_RUN: u64 = u64::MAX;
const SUSPECT_RUN: u64 = u64::MAX - 1;

fn carrier(epoch: Epoch, run: u64, number: u32) -> Message {
    Message::Promised(Promised {
        epoch,
        run,
        request: RequestId(number.into()),
        at: Hlc::ZERO,
    })
}

/// The number of a frame, in a form that release 0.5.0 ignores.
pub fn write_serial(serial: Serial) -> Message {
    carrier(serial.epoch, SERIAL_RUN, serial.number.into())
}

/// The same for a suspicion, with one message for each suspect.
pub fn write_suspicion(suspicion: &Suspicion) -> Vec<Message> {
    let write = |suspect: &NodeId| carrier(suspicion.epoch, SUSPECT_RUN, suspect.number());
    suspicion.suspects.iter().map(write).collect()
}

/// The number or the single suspect that a promise carries; `None` for a real promise.
pub fn read_sign(promised: &Promised) -> Option<Message> {
    let epoch = promised.epoch;
    match promised.run {
        SERIAL_RUN => {
            let number = promised.request.0.try_into().ok()?;
            Some(Message::Serial(Serial { epoch, number }))
        }
        SUSPECT_RUN => {
            let suspects = vec![NodeId::new(promised.request.0.try_into().ok()?)];
            Some(Message::Suspicion(Suspicion { epoch, suspects }))
        }
        _ => None,
    }
}

pub(crate) fn as_thunk(DeclaredBuild { build, switches }: DeclaredBuild) -> ThunkId {
    ThunkId {
        name: format!("{BUILD_PREFIX}{build}").into(),
        version: switches,
    }
}

pub(crate) fn build_in(thunk: &ThunkId) -> Option<DeclaredBuild> {
    let build: Build = thunk.name.strip_prefix(BUILD_PREFIX)?.parse().ok()?;
    let switches = thunk.version;
    Some(DeclaredBuild { build, switches })
}

impl From<&super::Declared> for Declared {
    fn from(declared: &super::Declared) -> Self {
        let convert = |one: &super::Declaration| {
            let mut thunks = one.thunks.clone();
            thunks.extend(one.build.map(as_thunk));
            thunks.sort();
            Declaration {
                node: one.node,
                stamp: one.stamp,
                thunks,
                blocked: one.blocked.clone(),
            }
        };
        Self {
            epoch: declared.epoch,
            declarations: declared.declarations.iter().map(convert).collect(),
            known: declared.known.clone(),
        }
    }
}

impl From<&Declared> for super::Declared {
    fn from(declared: &Declared) -> Self {
        let convert = |one: &Declaration| super::Declaration {
            node: one.node,
            stamp: one.stamp,
            thunks: Vec::from_iter(one.thunks.iter().filter(|thunk| build_in(thunk).is_none()).cloned()),
            blocked: one.blocked.clone(),
            build: one.thunks.iter().find_map(build_in),
        };
        Self {
            epoch: declared.epoch,
            declarations: declared.declarations.iter().map(convert).collect(),
            known: declared.known.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_travels_among_the_thunks_in_their_order() {
        let thunk = |name: &str, version| ThunkId {
            name: name.into(),
            version,
        };
        let build = DeclaredBuild {
            build: Build::of_hash(0xabc),
            switches: 4,
        };
        let declared = crate::message::Declared {
            epoch: Epoch::FIRST,
            declarations: vec![crate::message::Declaration {
                node: NodeId::new(2),
                stamp: Hlc::from_bits(9),
                thunks: vec![thunk("pay", 1), thunk("ship", 1)],
                blocked: None,
                build: Some(build),
            }],
            known: Vec::new(),
        };
        let old = Declared::from(&declared);
        let posing = thunk("plimsoll.build.000000000abc", 4);
        assert_eq!(old.declarations[0].thunks, [thunk("pay", 1), posing, thunk("ship", 1)]);
        assert_eq!(crate::message::Declared::from(&old), declared);
    }
}
