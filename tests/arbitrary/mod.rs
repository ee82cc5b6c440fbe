//! Arbitrary frames, honest in shape, and arbitrary damage to bytes.

use std::sync::Arc;

use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::limits::BALLOT_ROUND_MAX;
use plimsoll_core::groups::{Contribution, Given, GroupId, Values};
use plimsoll_core::id::{ClusterId, Epoch, NodeId, RequestId, StorageId, TransactionId};
use plimsoll_core::lattice::{Digest, Row};
use plimsoll_core::record::Submitted;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp, WallTime};
use plimsoll_core::transaction::{Footprint, Record, ThunkId, Transaction, Versioned};
use plimsoll_protocol::decree::{Answer, Ballot, Decree};
use plimsoll_protocol::frame::Frame;
use plimsoll_protocol::hello::{Acquaintance, Chain, Hello, Reception, Run, Unwelcome};
use plimsoll_protocol::message::{
    Accept, Accepted, Acquainted, Append, Ask, Decided, Declaration, Declared, Fetch, Forward, Gone, HostMessage,
    Message, Outbid, Prepare, Promise, Promised, ReadId, Serial, Shortage, SnapshotChunk, SnapshotRequest, Suspicion,
};
use plimsoll_protocol::{Query, SyncMark};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::{Just, Strategy, any, prop_oneof};

/// Places near both ends and anywhere.
fn hlc() -> impl Strategy<Value = Hlc> {
    prop_oneof![Just(0), 0..300_u64, any::<u64>(), Just(u64::MAX)].prop_map(Hlc::from_bits)
}

fn node() -> impl Strategy<Value = NodeId> {
    prop_oneof![0..5_u32, any::<u32>()].prop_map(NodeId::new)
}

fn epoch() -> impl Strategy<Value = Epoch> {
    any::<u64>().prop_map(Epoch::new)
}

fn key() -> impl Strategy<Value = Key> {
    vec(any::<u8>(), 0..12).prop_map(Key::new)
}

fn range() -> impl Strategy<Value = KeyRange> {
    (key(), proptest::option::of(key())).prop_map(|(start, end)| match end {
        Some(end) => KeyRange::new(start, end),
        None => KeyRange::from(start),
    })
}

fn footprint() -> impl Strategy<Value = Footprint> {
    let lists = (btree_set(key(), 0..5), btree_set(range(), 0..3), btree_set(key(), 0..5));
    lists.prop_map(|(reads, ranges, writes)| Footprint {
        reads: reads.into_iter().collect(),
        ranges: ranges.into_iter().collect(),
        writes: writes.into_iter().collect(),
    })
}

fn transaction() -> impl Strategy<Value = Transaction> {
    let thunk = ("[a-zé]{0,20}", any::<u32>());
    let arguments = vec(any::<u8>(), 0..200);
    (any::<u128>(), thunk, arguments, footprint()).prop_map(|(id, (name, version), arguments, footprint)| {
        Transaction::new(
            TransactionId::from_u128(id),
            Submitted::bare(
                ThunkId {
                    name: name.into(),
                    version,
                },
                Value::new(arguments),
            ),
            footprint,
        )
    })
}

fn append() -> impl Strategy<Value = Append> {
    let stream = (epoch(), node(), btree_set(hlc(), 2..7), any::<bool>());
    (stream, vec(transaction(), 5)).prop_map(|((epoch, coordinator, places, ends_with_record), transactions)| {
        let places: Vec<Hlc> = places.into_iter().collect();
        let (prev, upto) = (places[0], places[places.len() - 1]);
        let places = &places[1..places.len() - usize::from(!ends_with_record)];
        let records = places.iter().zip(transactions);
        let records = records.map(|(&hlc, transaction)| Arc::new(Record { hlc, transaction }));
        Append {
            epoch,
            coordinator,
            prev,
            upto,
            ahead_ms: 0,
            records: records.collect(),
        }
    })
}

fn row() -> impl Strategy<Value = Row> {
    let positions = vec((node(), hlc()), 0..6);
    let bounds = [hlc(), hlc(), hlc(), hlc()];
    (node(), epoch(), positions, bounds, any::<u64>()).prop_map(|(node, epoch, positions, bounds, value)| {
        let [evaluated, flushed, wanted, boundary] = bounds;
        let mut row = Row::new(node, epoch);
        for (coordinator, position) in positions {
            row.raise_position(coordinator, position);
        }
        Row {
            evaluated,
            flushed,
            wanted,
            digest: Digest { boundary, value },
            ..row
        }
    })
}

fn fetch() -> impl Strategy<Value = Fetch> {
    (epoch(), node(), hlc(), any::<u32>()).prop_map(|(epoch, coordinator, after, bytes_max)| Fetch {
        epoch,
        coordinator,
        after,
        bytes_max,
    })
}

fn ballot() -> impl Strategy<Value = Ballot> {
    (0..=BALLOT_ROUND_MAX, node()).prop_map(|(round, proposer)| Ballot { round, proposer })
}

fn positions() -> impl Strategy<Value = Vec<(NodeId, Hlc)>> {
    btree_map(node(), hlc(), 0..6).prop_map(|positions| positions.into_iter().collect())
}

fn decree() -> impl Strategy<Value = Decree> {
    let nodes = || btree_set(node(), 1..6).prop_map(|nodes| nodes.into_iter().collect::<Vec<_>>());
    let start = (0..u64::MAX).prop_map(Hlc::from_bits);
    (2..u64::MAX, positions(), start, nodes(), nodes()).prop_map(|(epoch, cut, start, members, coordinators)| Decree {
        skipped: None,
        placement: Default::default(),
        epoch: Epoch::new(epoch),
        cut,
        start,
        members,
        coordinators,
    })
}

fn decided() -> impl Strategy<Value = Decided> {
    (chain(), decree()).prop_map(|(follows, decree)| Decided { follows, decree })
}

fn chain() -> impl Strategy<Value = Chain> {
    any::<u64>().prop_map(Chain::from_bits)
}

fn run() -> impl Strategy<Value = Run> {
    any::<(u64, u64)>().prop_map(|(number, session)| Run { number, session })
}

fn mark() -> impl Strategy<Value = SyncMark> {
    any::<u64>().prop_map(SyncMark)
}

fn unwelcome() -> impl Strategy<Value = Unwelcome> {
    let storage = || any::<u128>().prop_map(StorageId::new);
    prop_oneof![
        (chain(), chain()).prop_map(|(own, found)| Unwelcome::Genesis { own, found }),
        epoch().prop_map(|epoch| Unwelcome::History { epoch }),
        (storage(), storage()).prop_map(|(known, found)| Unwelcome::Storage { known, found }),
        (mark(), mark()).prop_map(|(began, written)| Unwelcome::Restored { began, written }),
        any::<(u64, u64)>().prop_map(|(run, latest)| Unwelcome::Superseded { run, latest }),
        Just(Unwelcome::Twice),
    ]
}

fn reception() -> impl Strategy<Value = Reception> {
    prop_oneof![
        Just(Reception::Unheard),
        (run(), any::<u64>(), any::<u64>()).prop_map(|(run, sent, held_us)| {
            let sent = Monotonic(sent);
            Reception::Taken { run, sent, held_us }
        }),
        (run(), unwelcome()).prop_map(|(run, why)| Reception::Refused { run, why }),
    ]
}

fn hello() -> impl Strategy<Value = Hello> {
    let who = (chain(), epoch(), chain(), any::<u128>(), run(), mark(), mark());
    (who, any::<u64>(), any::<u64>(), reception()).prop_map(
        |((genesis, epoch, chain, storage, run, began, written), wall, sent, reception)| Hello {
            genesis,
            epoch,
            chain,
            storage: StorageId::new(storage),
            run,
            began,
            written,
            wall: WallTime(wall),
            sent: Monotonic(sent),
            reception,
        },
    )
}

fn acquainted() -> impl Strategy<Value = Acquainted> {
    let met =
        (node(), any::<u128>(), hlc(), run(), mark(), mark()).prop_map(|(node, storage, met, run, began, written)| {
            let storage = StorageId::new(storage);
            Acquaintance {
                node,
                storage,
                met,
                run,
                began,
                written,
            }
        });
    (epoch(), vec(met, 0..4)).prop_map(|(epoch, met)| Acquainted { epoch, met })
}

fn answer() -> impl Strategy<Value = Answer> {
    let accepted = proptest::option::of((ballot(), decree()));
    (positions(), hlc(), accepted).prop_map(|(positions, clock, accepted)| Answer {
        evaluated: Hlc::ZERO,
        positions,
        clock,
        accepted,
    })
}

fn gone() -> impl Strategy<Value = Gone> {
    (epoch(), node(), hlc()).prop_map(|(epoch, coordinator, through)| Gone {
        epoch,
        coordinator,
        through,
    })
}

fn snapshot_request() -> impl Strategy<Value = SnapshotRequest> {
    let place = (proptest::option::of(hlc()), vec(any::<u8>(), 0..40));
    (epoch(), hlc(), place).prop_map(|(epoch, above, (bound, cursor))| SnapshotRequest {
        epoch,
        above,
        bound,
        cursor,
    })
}

fn snapshot_chunk() -> impl Strategy<Value = SnapshotChunk> {
    (epoch(), vec(any::<u8>(), 0..300)).prop_map(|(epoch, bytes)| SnapshotChunk { epoch, bytes })
}

fn thunk() -> impl Strategy<Value = ThunkId> {
    ("[a-zé]{0,20}", any::<u32>()).prop_map(|(name, version)| ThunkId {
        name: name.into(),
        version,
    })
}

fn declared() -> impl Strategy<Value = Declared> {
    let declaration = (hlc(), btree_set(thunk(), 0..6), proptest::option::of(thunk()));
    let declarations = btree_map(node(), declaration, 0..4);
    (epoch(), declarations, positions()).prop_map(|(epoch, declarations, known)| Declared {
        epoch,
        declarations: declarations
            .into_iter()
            .map(|(node, (stamp, thunks, blocked))| Declaration {
                node,
                stamp,
                thunks: thunks.into_iter().collect(),
                blocked,
                build: None,
            })
            .collect(),
        known,
    })
}

fn message() -> impl Strategy<Value = Message> {
    let promise = (epoch(), ballot(), answer());
    prop_oneof![
        4 => append().prop_map(Message::Append),
        2 => row().prop_map(Message::Row),
        1 => append().prop_map(Message::Logged),
        1 => fetch().prop_map(Message::Fetch),
        1 => (epoch(), ballot()).prop_map(|(epoch, ballot)| Message::Prepare(Prepare { epoch, ballot, skip: None })),
        1 => promise.prop_map(|(epoch, ballot, answer)| Message::Promise(Promise { epoch, ballot, answer })),
        1 => (ballot(), decree()).prop_map(|(ballot, decree)| Message::Accept(Accept { ballot, decree })),
        1 => (epoch(), ballot()).prop_map(|(epoch, ballot)| Message::Accepted(Accepted { epoch, ballot })),
        1 => (epoch(), ballot()).prop_map(|(epoch, ballot)| Message::Outbid(Outbid { epoch, ballot })),
        1 => (epoch(), proptest::collection::vec((1..9_u32).prop_map(NodeId::new), 0..4))
            .prop_map(|(epoch, suspects)| Message::Suspicion(Suspicion { epoch, suspects })),
        1 => (epoch(), any::<u8>()).prop_map(|(epoch, number)| Message::Serial(Serial { epoch, number })),
        1 => decided().prop_map(Message::Decided),
        1 => hello().prop_map(Message::Hello),
        1 => acquainted().prop_map(Message::Acquainted),
        1 => gone().prop_map(Message::Gone),
        2 => of_hosts().prop_map(Message::Host),
        1 => snapshot_request().prop_map(Message::SnapshotRequest),
        1 => snapshot_chunk().prop_map(Message::SnapshotChunk),
        1 => declared().prop_map(Message::Declared),
        1 => (epoch(), transaction()).prop_map(|(epoch, transaction)| Message::Forward(Forward { epoch, transaction })),
        1 => (epoch(), any::<(u64, u64)>()).prop_map(|(epoch, (run, request))| {
            Message::Ask(Ask { epoch, run, request: RequestId(request) })
        }),
        1 => (epoch(), hlc(), any::<(u64, u64)>()).prop_map(|(epoch, at, (run, request))| {
            Message::Promised(Promised { epoch, run, request: RequestId(request), at })
        }),
    ]
}

/// A message between hosts. The keys and arguments of a transaction serve as its rows.
fn of_hosts() -> impl Strategy<Value = HostMessage> {
    (any::<[u32; 2]>(), hlc(), node(), transaction()).prop_flat_map(|(groups, hlc, node, transaction)| {
        let ([giver, receiver], timestamp) = (groups.map(GroupId::new), Timestamp { hlc, node });
        let (keys, value) = (transaction.footprint.writes, transaction.call.arguments);
        let values = Values::new(
            keys.iter()
                .cloned()
                .zip(std::iter::repeat(Versioned { timestamp, value }))
                .collect(),
        );
        let present = Given::Present(Arc::new(Contribution::Values(values.clone())));
        let id = ReadId {
            at: hlc,
            front: node,
            run: 1,
            request: RequestId(2),
        };
        proptest::sample::select(vec![
            HostMessage::Group(giver),
            HostMessage::Started(hlc),
            HostMessage::Shortage(giver, Some(Shortage::Disk)),
            HostMessage::Engine {
                incarnation: 1,
                message: Box::new("message".into()),
            },
            HostMessage::Inquire {
                group: giver,
                run: id.run,
                request: id.request,
                question: Box::new("question".into()),
            },
            HostMessage::Inform {
                group: giver,
                id,
                answer: Box::new("answer".into()),
            },
            HostMessage::Stranded {
                group: giver,
                epoch: Epoch::FIRST,
            },
            HostMessage::Give {
                giver,
                receiver,
                given: vec![(timestamp, present), (timestamp, Given::Absent)],
            },
            HostMessage::Want {
                giver,
                receiver,
                records: vec![timestamp],
            },
            HostMessage::Fetch(giver, id, Arc::new(Query::keys(keys.clone()))),
            HostMessage::Read {
                group: giver,
                id,
                query: Arc::new(Query::keys(keys)),
            },
            HostMessage::Found {
                group: giver,
                id,
                values: Ok(values),
            },
        ])
    })
}

/// A frame that an honest node could send.
pub(crate) fn frame() -> impl Strategy<Value = Frame> {
    (any::<u128>(), node(), vec(message(), 0..5)).prop_map(|(cluster, from, messages)| Frame {
        cluster: ClusterId::new(cluster),
        from,
        messages,
    })
}

/// One way of damaging bytes. Places are taken modulo the length.
#[derive(Clone, Debug)]
pub(crate) enum Damage {
    Flip { place: usize, bits: u8 },
    Truncate { len: usize },
    Extend { bytes: Vec<u8> },
    Insert { place: usize, bytes: Vec<u8> },
    Remove { place: usize, count: usize },
    CopyWithin { from: usize, to: usize, count: usize },
}

/// Any damage.
pub(crate) fn damage() -> impl Strategy<Value = Damage> {
    // From 251 on a byte says that a longer integer follows: the interesting ones.
    let bytes = vec(prop_oneof![any::<u8>(), 248..=255_u8], 1..20);
    let place = any::<usize>;
    prop_oneof![
        (place(), 1..=255_u8).prop_map(|(place, bits)| Damage::Flip { place, bits }),
        place().prop_map(|len| Damage::Truncate { len }),
        bytes.clone().prop_map(|bytes| Damage::Extend { bytes }),
        (place(), bytes).prop_map(|(place, bytes)| Damage::Insert { place, bytes }),
        (place(), 1..20_usize).prop_map(|(place, count)| Damage::Remove { place, count }),
        (place(), place(), 1..40_usize).prop_map(|(from, to, count)| Damage::CopyWithin { from, to, count }),
    ]
}

impl Damage {
    /// Damages `bytes`.
    pub(crate) fn apply(&self, bytes: &mut Vec<u8>) {
        let len = bytes.len();
        let inside = |place: usize| place % len.max(1);
        match self {
            Self::Extend { bytes: more } => bytes.extend_from_slice(more),
            _ if len == 0 => {}
            Self::Flip { place, bits } => bytes[inside(*place)] ^= bits,
            Self::Truncate { len } => bytes.truncate(inside(*len)),
            Self::Insert { place, bytes: more } => {
                let place = inside(*place);
                bytes.splice(place..place, more.iter().copied());
            }
            Self::Remove { place, count } => {
                let place = inside(*place);
                bytes.drain(place..len.min(place + count));
            }
            Self::CopyWithin { from, to, count } => {
                let (from, to) = (inside(*from), inside(*to));
                let count = (*count).min(len - from.max(to));
                bytes.copy_within(from..from + count, to);
            }
        }
    }
}
