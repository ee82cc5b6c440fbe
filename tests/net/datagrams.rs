//! Frames that wait for no other one, and peers whose processes have ended.
//!
//! That a lost frame holds up nothing is shown over a proxy that loses packets, in the crate
//! `plimsoll-nemesis`.

use std::sync::Arc;
use std::time::Duration;

use plimsoll::id::{Epoch, TransactionId};
use plimsoll::net::Bounds;
use plimsoll::time::Hlc;
use plimsoll_core::record::Submitted;
use plimsoll_core::transaction::{Footprint, Record, ThunkId, Transaction};
use plimsoll_protocol::message::{Append, Message};

use crate::net::site::{Site, authority, bounds, credentials_of_node, loopback, message, node, pair, until, within};

/// A promise up to a position, behind a record with arguments of so many bytes if there are any.
pub(super) fn append(upto: u64, argument_bytes: usize) -> Message {
    let transaction = Transaction::new(
        TransactionId::from_u128(0x0192_f0c1_2345_7abc_8def_0123_4567_89ab),
        Submitted::bare(
            ThunkId {
                name: "test".into(),
                version: 1,
            },
            "7".repeat(argument_bytes).as_str().into(),
        ),
        Footprint::default(),
    );
    let hlc = Hlc::from_bits(upto);
    let record = (argument_bytes > 0).then(|| Arc::new(Record { hlc, transaction }));
    Message::Append(Append {
        epoch: Epoch::FIRST,
        coordinator: node(1),
        prev: Hlc::from_bits(upto - 1),
        upto: hlc,
        ahead_ms: 0,
        records: record.into_iter().collect(),
    })
}

/// Sends a frame until one like it has come: on a busy machine datagrams are lost also on loopback.
async fn reaches(one: &Site, two: &mut Site, frame: Message) {
    loop {
        one.peers.send(node(two.number), vec![frame.clone()]);
        while let Ok(heard) = tokio::time::timeout(Duration::from_millis(200), two.inbox.recv()).await {
            if heard.expect("the service goes on").1 == [frame.clone()] {
                return;
            }
        }
    }
}

#[test]
fn a_promise_and_a_small_record_go_in_datagrams() {
    within(async {
        let (one, mut two) = pair(&authority());
        for word in 1..100 {
            reaches(&one, &mut two, append(word, word as usize % 3 * 100)).await;
        }
        let status = one.peers.status()[&node(2)];
        assert!(status.datagrams_sent >= 99, "{status:?}");
        assert_eq!((status.datagrams_sent, status.writes), (status.frames_sent, 0));
        assert_eq!(two.refused().total(), 0);
    });
}

#[test]
fn what_does_not_fit_and_what_is_said_once_go_in_the_stream() {
    within(async {
        let (one, mut two) = pair(&authority());
        reaches(&one, &mut two, append(1, 5_000)).await;
        let large = one.peers.status()[&node(2)];
        assert_eq!(large.datagrams_sent, 0, "{large:?}");
        one.peers.send(node(2), vec![message(2)]);
        two.hears(1, 2..3).await;
        let asked = one.peers.status()[&node(2)];
        assert_eq!((asked.datagrams_sent, asked.writes), (0, large.writes + 1));
        // Once the large one has arrived, small ones go by themselves again.
        until(|| {
            one.peers.send(node(2), vec![append(3, 0)]);
            one.peers.status()[&node(2)].datagrams_sent > 0
        })
        .await;
    });
}

#[test]
fn a_peer_whose_process_has_ended_is_known_before_any_time_out() {
    within(async {
        let authority = authority();
        let patient = Bounds {
            // Both longer than the test.
            idle_timeout: Duration::from_secs(600),
            handshake_time_max: Duration::from_secs(600),
            ..bounds()
        };
        let mut one = Site::open_with(&authority, 1, loopback(), patient.clone()).unwrap();
        let credentials = credentials_of_node(&authority, 2);
        // With the runtime all of its tasks go before anybody is told.
        let doomed = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let mut two = {
            let _inside = doomed.enter();
            Site::open_as(&credentials, loopback(), patient).unwrap()
        };
        one.knows(&two);
        for word in 1..20 {
            // It answers nothing, and yet it is there: its machine does not say that it is not.
            reaches(&one, &mut two, append(word, 0)).await;
        }
        assert!(one.gone.try_recv().is_err());
        tokio::task::block_in_place(|| doomed.shutdown_timeout(Duration::from_secs(10)));
        drop(two);
        let told = async {
            loop {
                one.peers.send(node(2), vec![append(20, 0)]);
                if let Ok(gone) = tokio::time::timeout(Duration::from_millis(1), one.gone.recv()).await {
                    return gone;
                }
            }
        };
        assert_eq!(told.await, Some(node(2)));
        // Each attempt to connect finds the same.
        assert_eq!(one.gone.recv().await, Some(node(2)));
        assert!(!one.peers.status()[&node(2)].is_connected);
    });
}
