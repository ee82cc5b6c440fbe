//! Any messages of a member, or of somebody who is none, to a running node: it takes them, or drops
//! and counts them, and goes on.
//!
//! A frame passes the decoder before, as it does on the network. One forged frame must not end a
//! cluster.

#![no_main]

mod first;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bincode::enc::{Encoder, write::Writer};
use bincode::error::EncodeError;
use plimsoll_core::codec::{self, HEADER_BYTES, Kind};
use plimsoll::id::{ClusterId, Epoch, GenesisId, NodeId, StorageId};
use plimsoll_protocol::config::{Membership, NodeConfig, Profile, Start};
use plimsoll_protocol::frame::Frame;
use plimsoll_protocol::node::Node;
use plimsoll_protocol::{Effect, Input};
use plimsoll_engine::replica::{MemoryState, ReplicaState};
use plimsoll::thunk::Registry;
use plimsoll_core::time::{Hlc, Monotonic, Now, WallTime};

const CLUSTER: ClusterId = ClusterId::new(1);
const BEGIN_MS: u64 = 1_704_067_260_000;

static REGISTRY: LazyLock<Arc<Registry>> = LazyLock::new(|| Arc::new(Registry::with_builtins()));

fn at(ms: u64) -> Now {
    Now {
        wall: WallTime((BEGIN_MS + ms) * 1_000),
        monotonic: Monotonic(1_000_000 + ms * 1_000),
    }
}

/// A node with what its driver does for it, in memory.
struct Driven {
    node: Node,
    state: MemoryState,
    sent: Vec<(NodeId, Vec<plimsoll_protocol::message::Message>)>,
    has_halted: bool,
}

impl Driven {
    fn new(number: u32) -> Self {
        let members = [1, 2, 3].map(NodeId::new);
        let config = NodeConfig {
            id: NodeId::new(number),
            cluster: CLUSTER,
            genesis: GenesisId::new(1),
            storage: StorageId::new(u128::from(number)),
            start: Start::AtOnce,
            profile: Profile::lan(),
            seed: 7,
        };
        let membership = Membership::new(Epoch::FIRST, members, members).expect("three nodes");
        Self {
            node: Node::new(config, membership, Hlc::ZERO),
            state: MemoryState::new(Arc::clone(&REGISTRY)),
            sent: Vec::new(),
            has_halted: false,
        }
    }

    fn step(&mut self, ms: u64, input: Input) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            if self.has_halted {
                return;
            }
            let mut effects = Vec::new();
            self.node.step(at(ms), input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Send { to, messages } => self.sent.push((to, messages)),
                    Effect::Persist { mark, .. } => inputs.insert(0, Input::Persisted(mark)),
                    Effect::Evaluate(batch) => {
                        let evaluated = self.state.evaluate(&batch).expect("memory does not fail");
                        inputs.insert(0, Input::Evaluated(evaluated));
                    }
                    Effect::ServeRecords(request) => inputs.insert(0, Input::RecordsServed { request, piece: None }),
                    Effect::AddChunk { bytes } => {
                        let taken = self.state.add(&bytes).expect("memory does not fail");
                        inputs.insert(0, Input::ChunkTaken(taken));
                    }
                    Effect::Restore { bound } => {
                        self.state.restore(bound).expect("memory does not fail");
                        inputs.insert(0, Input::Restored { bound });
                    }
                    Effect::DiscardChunks => self.state.discard().expect("memory does not fail"),
                    Effect::Halt { .. } => self.has_halted = true,
                    _ => {}
                }
            }
        }
    }
}

/// What the others say to the first one in their first second.
fn payloads() -> Vec<Vec<u8>> {
    let mut payloads = Vec::new();
    for number in [2, 3] {
        let mut driven = Driven::new(number);
        for ms in (0..1_000).step_by(50) {
            driven.step(ms, Input::Wake);
        }
        for (_, messages) in driven.sent.iter().filter(|(to, _)| to.number() == 1) {
            let mut bytes = Vec::new();
            Frame::encode(CLUSTER, NodeId::new(number), messages, &mut bytes).expect("it is small");
            payloads.push(bytes.split_off(HEADER_BYTES));
        }
    }
    payloads
}

struct Raw<'a>(&'a [u8]);

impl bincode::Encode for Raw<'_> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encoder.writer().write(self.0)
    }
}

libfuzzer_sys::fuzz_target!(init: first::put("step_node", payloads()), |payload: &[u8]| {
    let mut bytes = Vec::new();
    codec::encode(Kind::Frame, &Raw(payload), &mut bytes).expect("inputs are far below the limit");
    let Ok(frame) = Frame::decode(&bytes) else { return };
    if frame.from == NodeId::new(1) {
        return;
    }
    let mut driven = Driven::new(1);
    driven.step(0, Input::Wake);
    let (from, messages) = (frame.from, frame.messages);
    driven.step(300, Input::Receive { from, messages });
    // After every other frame, the process of its sender ends.
    if payload.len() % 2 == 1 {
        driven.step(300, Input::Gone(from));
    }
    for ms in [301, 1_000, 5_000] {
        driven.step(ms, Input::Wake);
    }
    let ahead = driven.node.watermark().unix_millis().saturating_sub(at(5_000).wall.unix_millis());
    assert!(driven.node.watermark() == Hlc::MAX || u128::from(ahead) <= Duration::from_secs(60).as_millis());
});
