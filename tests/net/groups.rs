//! Frames of several groups: however the transport sends one, each message arrives in its own group.

use std::collections::BTreeSet;

use plimsoll::id::{Epoch, GroupId};
use plimsoll::limits::FRAME_BYTES_MAX;
use plimsoll::time::Hlc;
use plimsoll_core::lattice::Row;
use plimsoll_protocol::message::{HostMessage, Message, SnapshotChunk};

use crate::net::datagrams::append;
use crate::net::site::{Site, authority, message, node, pair, within};

/// The messages of a group carry numbers from a hundred times its own on.
fn row(number: u64) -> Message {
    Message::Row(Row {
        node: node(1),
        epoch: Epoch::FIRST,
        positions: Vec::new(),
        evaluated: Hlc::from_bits(number),
        flushed: Hlc::ZERO,
        wanted: Hlc::ZERO,
        digest: Default::default(),
    })
}

fn chunk(number: u64) -> Message {
    let (epoch, bytes) = (Epoch::FIRST, vec![0; number as usize]);
    Message::SnapshotChunk(SnapshotChunk { epoch, bytes })
}

fn marker(group: u32) -> Message {
    Message::Host(HostMessage::Group(GroupId::new(group)))
}

/// The numbers in a frame. Panics if one lies in another group than its own.
fn numbers(frame: &[Message]) -> Vec<u64> {
    let mut group = GroupId::ROOT;
    let number = |message: &Message| {
        let number = match message {
            Message::Host(HostMessage::Group(next)) => {
                group = *next;
                return None;
            }
            Message::Row(row) => row.evaluated.bits(),
            Message::Append(append) => append.upto.bits(),
            Message::Fetch(fetch) => fetch.after.bits(),
            Message::SnapshotChunk(chunk) => chunk.bytes.len() as u64,
            other => panic!("{other:?} was not sent"),
        };
        assert_eq!(group, GroupId::new(number as u32 / 100), "of {number}");
        Some(number)
    };
    frame.iter().filter_map(number).collect()
}

/// Sends a frame that goes by streams. Returns the numbers of each frame that arrives, until all have.
async fn arrivals(frame: Vec<Message>) -> Vec<Vec<u64>> {
    let (one, mut two) = pair(&authority());
    let (mut missing, mut frames) = (BTreeSet::from_iter(numbers(&frame)), Vec::new());
    one.peers.send(node(2), frame);
    while !missing.is_empty() {
        let found = next(&mut two).await;
        missing.retain(|number| !found.contains(number));
        frames.push(found);
    }
    assert_eq!(one.peers.status()[&node(2)].dropped_oversized, 0);
    frames
}

async fn next(site: &mut Site) -> Vec<u64> {
    numbers(&site.inbox.recv().await.expect("the service goes on").1)
}

#[test]
fn rows_that_overtake_a_frame_stay_in_their_groups() {
    within(async {
        let frames = arrivals(vec![row(1), marker(1), message(100), marker(2), row(200)]).await;
        // The datagram may be lost or late.
        assert!(
            frames == [vec![1, 200], vec![1, 100, 200]] || frames == [[1, 100, 200]],
            "{frames:?}"
        );
    });
}

#[test]
fn an_oversized_frame_is_divided_within_a_group() {
    within(async {
        let large = |numbers: std::ops::Range<u64>| numbers.map(|number| append(number, FRAME_BYTES_MAX / 9));
        let frame = [marker(1)]
            .into_iter()
            .chain(large(100..102))
            .chain([marker(2)])
            .chain(large(200..208));
        assert_eq!(
            arrivals(frame.collect()).await,
            [[100, 101, 200, 201, 202], [203, 204, 205, 206, 207]]
        );
    });
}

#[test]
fn a_piece_of_a_snapshot_leaves_the_frame_of_the_other_groups() {
    within(async {
        let mut frames = arrivals(vec![message(1), marker(1), chunk(100), marker(2), message(200)]).await;
        frames.sort();
        assert_eq!(frames, [vec![1, 200], vec![100]]);
    });
}

#[test]
fn promises_and_rows_of_groups_go_in_datagrams() {
    within(async {
        let (one, mut two) = pair(&authority());
        let frame = vec![append(1, 0), row(2), marker(3), append(300, 50), row(301)];
        // On a busy machine datagrams are lost also on loopback.
        let found = loop {
            one.peers.send(node(2), frame.clone());
            if let Ok(found) = tokio::time::timeout(std::time::Duration::from_millis(200), next(&mut two)).await {
                break found;
            }
        };
        assert_eq!((found, one.peers.status()[&node(2)].writes), (vec![1, 2, 300, 301], 0));
    });
}
