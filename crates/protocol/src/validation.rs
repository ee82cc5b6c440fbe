//! Rules that every message of an honest sender obeys, whatever the state of its receiver.
//!
//! The checks cover the shapes of streams, rows and footprints, and the bounds in [`limits`]. The
//! machines depend on them: for example, they search rows and footprints by their order. The
//! machines themselves check what depends on the receiver: its epoch, its members and its clock.

use plimsoll_core::groups::Region;
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::lattice::Row;
use plimsoll_core::limits;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Footprint, ThunkId, Transaction};

use super::config::Membership;
use super::decree::{Ballot, Decree};
use super::message::{Append, Declaration, Declared, HostMessage, Message};

/// What is wrong with a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidMessage {
    /// An `Append` ends before it begins.
    #[error("an append starts at {prev} but ends earlier, at {upto}")]
    Backwards {
        /// Where it begins.
        prev: Hlc,
        /// Where it ends.
        upto: Hlc,
    },
    /// A record lies outside the bounds of its `Append`, or not above the record before it.
    #[error("the record at {hlc} is outside its append: it must be above {above} and at most {upto}")]
    RecordOutOfPlace {
        /// The record's place.
        hlc: Hlc,
        /// The record before it, or the append's beginning.
        above: Hlc,
        /// The append's end.
        upto: Hlc,
    },
    /// The decree's members or coordinators are missing, too many or not ascending, or its epoch,
    /// start, placement or skipped record is not possible.
    #[error("the decree for {epoch} does not describe a valid epoch")]
    Decree {
        /// The epoch that it would begin.
        epoch: Epoch,
    },
    /// A row names a coordinator twice, or its coordinators are in the wrong order.
    #[error("the positions of a row are not ascending by coordinator at {coordinator}")]
    PositionsNotAscending {
        /// The first coordinator that is not above the one before it.
        coordinator: NodeId,
    },
    /// A list of a footprint holds an element twice, or is in the wrong order.
    #[error("the {list} of the footprint at {hlc} are not ascending at index {place}")]
    FootprintNotAscending {
        /// The record's place.
        hlc: Hlc,
        /// Which list: `reads`, `ranges` or `writes`.
        list: &'static str,
        /// The first place whose element is not above the one before it.
        place: usize,
    },
    /// A list of declarations, or a list in one of them, holds an element twice, or is in the wrong
    /// order.
    #[error(
        "the {list} in the sender's report of registered thunks are repeated or out of order at index {place}; \
         check which version the sender runs, and report this as a bug"
    )]
    DeclarationNotAscending {
        /// Which list: `nodes`, `stamps` or `thunks`.
        list: &'static str,
        /// The first place whose element is not above the one before it.
        place: usize,
    },
    /// Something is larger than its bound in [`limits`].
    #[error("{what}: {found}, more than the limit of {limit}")]
    TooLarge {
        /// What is too large, and its unit.
        what: &'static str,
        /// How large it is.
        found: usize,
        /// Its bound.
        limit: usize,
    },
}

/// Checks that an honest sender can have made the message. The cost is linear in the number of its
/// records and the size of their footprints.
///
/// # Errors
///
/// The message breaks a rule. The error names the first one. The message must not be used.
pub fn validate(message: &Message) -> Result<(), InvalidMessage> {
    match message {
        Message::Append(append) | Message::Logged(append) => validate_append(append),
        Message::Row(row) => validate_row(row),
        Message::Suspicion(suspicion) => at_most("suspects", suspicion.suspects.len(), limits::COORDINATORS_MAX),
        Message::Prepare(prepare) => validate_ballot(prepare.ballot),
        Message::Promise(promise) => {
            validate_ballot(promise.ballot)?;
            validate_positions(&promise.answer.positions)?;
            match &promise.answer.accepted {
                Some((ballot, decree)) => validate_ballot(*ballot).and_then(|()| validate_decree(decree)),
                None => Ok(()),
            }
        }
        Message::Accept(accept) => validate_ballot(accept.ballot).and_then(|()| validate_decree(&accept.decree)),
        Message::Accepted(accepted) => validate_ballot(accepted.ballot),
        Message::Outbid(outbid) => validate_ballot(outbid.ballot),
        Message::Decided(decided) => validate_decree(&decided.decree),
        // A request for a stream may name any place in any stream, and so may the answer that the
        // part is gone.
        Message::Fetch(_)
        | Message::Gone(_)
        | Message::LegacyFetch(_)
        | Message::LegacyGone(_)
        | Message::LegacyDeclared(_) => Ok(()),
        Message::SnapshotRequest(request) => at_most(
            "bytes of a snapshot cursor",
            request.cursor.len(),
            limits::SNAPSHOT_CURSOR_BYTES_MAX,
        ),
        Message::SnapshotChunk(chunk) => at_most(
            "bytes of a snapshot chunk",
            chunk.bytes.len(),
            limits::SNAPSHOT_CHUNK_BYTES_MAX,
        ),
        Message::Declared(declared) => validate_declared(declared),
        Message::Forward(forward) => validate_transaction(&forward.transaction, Hlc::ZERO),
        Message::Host(HostMessage::Want { records, .. }) => {
            at_most("records of a request", records.len(), limits::BATCH_RECORDS_MAX)
        }
        Message::Host(HostMessage::Read { query, .. } | HostMessage::Fetch(_, _, query)) => {
            at_most("keys and ranges of a query", query.parts(), limits::QUERY_PARTS_MAX)
        }
        // These are checked against what is known of their sender.
        Message::Hello(_) | Message::Host(_) | Message::Ask(_) | Message::Promised(_) | Message::Serial(_) => Ok(()),
        Message::Acquainted(acquainted) => at_most("known peers", acquainted.met.len(), limits::ACQUAINTANCES_MAX),
    }
}

fn validate_ballot(ballot: Ballot) -> Result<(), InvalidMessage> {
    let found = usize::try_from(ballot.round).unwrap_or(usize::MAX);
    at_most("ballot rounds", found, limits::BALLOT_ROUND_MAX as usize)
}

fn validate_decree(decree: &Decree) -> Result<(), InvalidMessage> {
    validate_positions(&decree.cut)?;
    let Decree {
        epoch,
        members,
        coordinators,
        ..
    } = decree;
    let is_before = decree
        .skipped
        .as_ref()
        .is_none_or(|skipped| skipped.start() < decree.start);
    let is_placement = decree.placement.is_possible();
    let is_membership = |membership: &Membership| {
        let is_same = (&membership.members, &membership.coordinators) == (members, coordinators);
        is_same && *epoch > Epoch::FIRST && decree.start < Hlc::MAX && is_before && is_placement
    };
    match Membership::new(*epoch, members.iter().copied(), coordinators.iter().copied()) {
        Ok(membership) if is_membership(&membership) => Ok(()),
        _ => Err(InvalidMessage::Decree { epoch: *epoch }),
    }
}

fn validate_append(append: &Append) -> Result<(), InvalidMessage> {
    let Append { prev, upto, .. } = *append;
    if prev > upto {
        return Err(InvalidMessage::Backwards { prev, upto });
    }
    let mut above = prev;
    for record in &append.records {
        let hlc = record.hlc;
        if hlc <= above || hlc > upto {
            return Err(InvalidMessage::RecordOutOfPlace { hlc, above, upto });
        }
        validate_transaction(&record.transaction, hlc)?;
        above = hlc;
    }
    Ok(())
}

fn validate_row(row: &Row) -> Result<(), InvalidMessage> {
    validate_positions(&row.positions)
}

fn validate_positions(positions: &[(NodeId, Hlc)]) -> Result<(), InvalidMessage> {
    at_most("positions", positions.len(), limits::COORDINATORS_MAX)?;
    match first_not_above(positions, |(coordinator, _)| coordinator) {
        Some(place) => Err(InvalidMessage::PositionsNotAscending {
            coordinator: positions[place].0,
        }),
        None => Ok(()),
    }
}

fn validate_transaction(transaction: &Transaction, hlc: Hlc) -> Result<(), InvalidMessage> {
    validate_thunk(&transaction.call.thunk)?;
    let footprint_bytes = validate_footprint(hlc, &transaction.footprint)?;
    validate_placement(transaction)?;
    // The few bytes for lengths are not counted. So a record that passed the sender's check is
    // never refused here.
    let bytes = transaction.call.arguments.as_bytes().len() + footprint_bytes;
    at_most("bytes of a record", bytes, limits::RECORD_BYTES_MAX)
}

fn validate_placement(transaction: &Transaction) -> Result<(), InvalidMessage> {
    let claims = &transaction.header.placement.claims;
    at_most("claims of a record", claims.len(), limits::FOOTPRINT_KEYS_MAX)?;
    claims.iter().try_for_each(|claim| match &claim.region {
        Region::Partition(_) => Ok(()),
        Region::Prefix(prefix) => at_most("bytes of a key", prefix.len(), limits::KEY_BYTES_MAX),
    })
}

fn validate_thunk(thunk: &ThunkId) -> Result<(), InvalidMessage> {
    at_most(
        "bytes of a thunk's name",
        thunk.name.len(),
        limits::THUNK_NAME_BYTES_MAX,
    )
}

fn validate_declared(declared: &Declared) -> Result<(), InvalidMessage> {
    let Declared {
        declarations, known, ..
    } = declared;
    at_most("declarations", declarations.len(), limits::DECLARATIONS_MAX)?;
    at_most("stamps of declarations", known.len(), limits::DECLARATIONS_MAX)?;
    let ascending = |list, place: Option<usize>| match place {
        Some(place) => Err(InvalidMessage::DeclarationNotAscending { list, place }),
        None => Ok(()),
    };
    ascending("nodes", first_not_above(declarations, |declaration| &declaration.node))?;
    ascending("stamps", first_not_above(known, |(node, _)| node))?;
    for Declaration { thunks, blocked, .. } in declarations {
        at_most("thunks of a declaration", thunks.len(), limits::THUNKS_MAX)?;
        ascending("thunks", first_not_above(thunks, |thunk| thunk))?;
        thunks.iter().chain(blocked).try_for_each(validate_thunk)?;
    }
    Ok(())
}

/// Returns the size of all keys in the footprint, in bytes.
fn validate_footprint(hlc: Hlc, footprint: &Footprint) -> Result<usize, InvalidMessage> {
    let Footprint { reads, ranges, writes } = footprint;
    at_most(
        "keys and ranges of a footprint",
        footprint.len(),
        limits::FOOTPRINT_KEYS_MAX,
    )?;
    for (list, place) in [
        ("reads", first_not_above(reads, |key| key)),
        ("ranges", first_not_above(ranges, |range| range)),
        ("writes", first_not_above(writes, |key| key)),
    ] {
        if let Some(place) = place {
            return Err(InvalidMessage::FootprintNotAscending { hlc, list, place });
        }
    }
    let ends = ranges.iter().filter_map(KeyRange::end);
    let keys = reads.iter().chain(writes).chain(ranges.iter().map(KeyRange::start));
    keys.chain(ends).map(Key::len).try_fold(0, |bytes, length| {
        at_most("bytes of a key", length, limits::KEY_BYTES_MAX)?;
        Ok(bytes + length)
    })
}

fn at_most(what: &'static str, found: usize, limit: usize) -> Result<(), InvalidMessage> {
    if found > limit {
        return Err(InvalidMessage::TooLarge { what, found, limit });
    }
    Ok(())
}

/// The first place whose element is not strictly above the one before it.
fn first_not_above<T, K: Ord>(list: &[T], by: impl Fn(&T) -> &K) -> Option<usize> {
    let mut pairs = list.windows(2);
    let below = pairs.position(|pair| by(&pair[0]) >= by(&pair[1]))?;
    Some(below + 1)
}

#[cfg(test)]
mod tests {
    use plimsoll_core::record::Submitted;
    use std::sync::Arc;

    use super::super::placement::Placement;
    use super::*;
    use crate::hello::Chain;
    use crate::message::{Decided, Prepare};
    use plimsoll_core::id::TransactionId;
    use plimsoll_core::key::Value;
    use plimsoll_core::time::Timestamp;
    use plimsoll_core::transaction::{Record, ThunkId, Transaction};

    fn at(bits: u64) -> Hlc {
        Hlc::from_bits(bits)
    }

    fn record(bits: u64) -> Record {
        Record {
            hlc: at(bits),
            transaction: Transaction::new(
                TransactionId::from_u128(bits.into()),
                Submitted::bare(
                    ThunkId {
                        name: "put".into(),
                        version: 1,
                    },
                    "arguments".into(),
                ),
                Footprint {
                    reads: vec!["a".into(), "b".into()],
                    ranges: vec![KeyRange::new("c".into(), "d".into()), KeyRange::from("e".into())],
                    writes: vec!["a".into(), "z".into()],
                },
            ),
        }
    }

    fn append(prev: u64, upto: u64, records: Vec<Record>) -> Message {
        Message::Append(Append {
            epoch: Epoch::FIRST,
            coordinator: NodeId::new(1),
            prev: at(prev),
            upto: at(upto),
            ahead_ms: 0,
            records: records.into_iter().map(Arc::new).collect(),
        })
    }

    /// The refusal of an append whose one record was changed in one way.
    fn refusal(change: impl FnOnce(&mut Record)) -> InvalidMessage {
        let mut changed = record(5);
        change(&mut changed);
        validate(&append(1, 9, vec![changed])).expect_err("the record is invalid")
    }

    #[test]
    fn appends_of_every_honest_shape_pass() {
        assert_eq!(validate(&append(3, 3, vec![])), Ok(()));
        assert_eq!(validate(&append(0, u64::MAX, vec![])), Ok(()));
        assert_eq!(validate(&append(1, 9, vec![record(2), record(3), record(9)])), Ok(()));
    }

    #[test]
    fn an_append_that_ends_before_it_begins_is_refused() {
        let (prev, upto) = (at(4), at(3));
        assert_eq!(
            validate(&append(4, 3, vec![])),
            Err(InvalidMessage::Backwards { prev, upto })
        );
    }

    #[test]
    fn records_outside_their_append_or_out_of_order_are_refused() {
        for (places, wrong, above) in [
            (vec![1], 1, 1),
            (vec![10], 10, 1),
            (vec![5, 5], 5, 5),
            (vec![5, 4], 4, 5),
            (vec![2, 9, 10], 10, 9),
        ] {
            let refused = validate(&append(1, 9, places.into_iter().map(record).collect()));
            let (hlc, above, upto) = (at(wrong), at(above), at(9));
            assert_eq!(refused, Err(InvalidMessage::RecordOutOfPlace { hlc, above, upto }));
        }
    }

    #[test]
    fn footprints_with_disorder_or_repetition_are_refused() {
        let not_ascending = |list, place| InvalidMessage::FootprintNotAscending {
            hlc: at(5),
            list,
            place,
        };
        let reads = refusal(|record| record.transaction.footprint.reads.push("b".into()));
        assert_eq!(reads, not_ascending("reads", 2));
        let ranges = refusal(|record| record.transaction.footprint.ranges.reverse());
        assert_eq!(ranges, not_ascending("ranges", 1));
        let writes = refusal(|record| record.transaction.footprint.writes.insert(0, "b".into()));
        assert_eq!(writes, not_ascending("writes", 1));
    }

    #[test]
    fn sizes_pass_at_their_limit_and_are_refused_beyond() {
        let what_of = |refused| match refused {
            InvalidMessage::TooLarge { what, found, limit } => {
                assert_eq!(found, limit + 1);
                what
            }
            other => panic!("{other:?}"),
        };
        let key = |bytes| Key::new(vec![b'z'; bytes]);
        let largest = |record: &mut Record| {
            let transaction = &mut record.transaction;
            transaction.call.thunk.name = "n".repeat(limits::THUNK_NAME_BYTES_MAX).into();
            transaction.footprint = Footprint {
                reads: vec![key(limits::KEY_BYTES_MAX)],
                ranges: vec![KeyRange::new("a".into(), key(limits::KEY_BYTES_MAX))],
                writes: vec![],
            };
            let footprint_bytes = 2 * limits::KEY_BYTES_MAX + 1;
            transaction.call.arguments = Value::new(vec![0; limits::RECORD_BYTES_MAX - footprint_bytes]);
        };
        let mut record = record(5);
        largest(&mut record);
        assert_eq!(validate(&append(1, 9, vec![record])), Ok(()));

        let refused = refusal(|record| {
            largest(record);
            record.transaction.footprint.writes.push("y".into());
        });
        assert_eq!(what_of(refused), "bytes of a record");
        let refused = refusal(|record| record.transaction.footprint.reads = vec![key(limits::KEY_BYTES_MAX + 1)]);
        assert_eq!(what_of(refused), "bytes of a key");
        let refused = refusal(|record| {
            let end = key(limits::KEY_BYTES_MAX + 1);
            record.transaction.footprint.ranges = vec![KeyRange::new("a".into(), end)];
        });
        assert_eq!(what_of(refused), "bytes of a key");
        let name = "n".repeat(limits::THUNK_NAME_BYTES_MAX + 1);
        let refused = refusal(|record| record.transaction.call.thunk.name = name.into());
        assert_eq!(what_of(refused), "bytes of a thunk's name");
        let refused = refusal(|record| {
            let numbers = 0..limits::FOOTPRINT_KEYS_MAX as u32 + 1;
            record.transaction.footprint = Footprint {
                writes: numbers.map(|number| Key::new(number.to_be_bytes())).collect(),
                ..Footprint::default()
            };
        });
        assert_eq!(what_of(refused), "keys and ranges of a footprint");
    }

    #[test]
    fn rows_with_too_many_or_disordered_positions_are_refused() {
        let mut row = Row::new(NodeId::new(1), Epoch::FIRST);
        for number in 0..limits::COORDINATORS_MAX as u32 {
            row.raise_position(NodeId::new(number), at(1));
        }
        assert_eq!(validate(&Message::Row(row.clone())), Ok(()));

        let mut disordered = row.clone();
        disordered.positions.swap(3, 4);
        let coordinator = NodeId::new(3);
        let refused = validate(&Message::Row(disordered));
        assert_eq!(refused, Err(InvalidMessage::PositionsNotAscending { coordinator }));

        let mut repeated = row.clone();
        repeated.positions[1].0 = NodeId::new(0);
        let coordinator = NodeId::new(0);
        let refused = validate(&Message::Row(repeated));
        assert_eq!(refused, Err(InvalidMessage::PositionsNotAscending { coordinator }));

        row.raise_position(NodeId::MAX, at(1));
        assert!(matches!(
            validate(&Message::Row(row)),
            Err(InvalidMessage::TooLarge { .. })
        ));
    }

    #[test]
    fn a_ballot_that_could_not_be_outbid_and_a_decree_of_no_epoch_are_refused() {
        let ballot = |round| Ballot {
            round,
            proposer: NodeId::new(1),
        };
        let prepare = |round| {
            Message::Prepare(Prepare {
                epoch: Epoch::FIRST,
                ballot: ballot(round),
                skip: None,
            })
        };
        assert_eq!(validate(&prepare(limits::BALLOT_ROUND_MAX)), Ok(()));
        assert!(matches!(
            validate(&prepare(u64::MAX)),
            Err(InvalidMessage::TooLarge { .. })
        ));
        let members = vec![NodeId::new(1), NodeId::new(2)];
        let decree = Decree {
            epoch: Epoch::new(2),
            cut: vec![],
            start: at(9),
            coordinators: members.clone(),
            members,
            placement: Placement::default(),
            skipped: None,
        };
        let decided = |decree| {
            Message::Decided(Decided {
                follows: Chain::default(),
                decree,
            })
        };
        assert_eq!(validate(&decided(decree.clone())), Ok(()));
        for wrong in [
            Decree {
                epoch: Epoch::FIRST,
                ..decree.clone()
            },
            Decree {
                members: vec![],
                ..decree.clone()
            },
            Decree {
                coordinators: vec![NodeId::new(2), NodeId::new(1)],
                ..decree.clone()
            },
            Decree {
                skipped: Some(plimsoll_core::record::Skip::Record(Timestamp::last_at(at(9)))),
                ..decree.clone()
            },
            Decree {
                placement: Placement::AtMost(0),
                ..decree.clone()
            },
            Decree {
                start: Hlc::MAX,
                ..decree
            },
        ] {
            let refused = validate(&decided(wrong));
            assert!(matches!(refused, Err(InvalidMessage::Decree { .. })), "{refused:?}");
        }
    }
}
