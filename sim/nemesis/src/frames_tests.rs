//! Frames of the library's own network over links that lose some: what is lost holds up nothing
//! that comes after it.

use std::time::Duration;

use plimsoll::id::{ClusterId, Epoch, NodeId};
use plimsoll::internal::{Endpoint, Peers, Service};
use plimsoll::net::{Authority, Bounds, Credentials};
use plimsoll::time::Hlc;
use plimsoll_protocol::message::{Append, Message};
use plimsoll_workload::random::Seed;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{sleep, timeout};

use crate::links::{Condition, Host, Links};
use crate::proxy::Network;

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);

/// Longer than a frame takes on a machine that has other things to do.
const PATIENCE: Duration = Duration::from_secs(20);

/// The endpoint of the node of a machine, and where it puts what comes.
fn endpoint(network: &Network, host: Host, authority: &Authority) -> (Endpoint, Receiver<Vec<Message>>) {
    network.add(host).unwrap();
    let issued = authority.node(NodeId::new(host.into()), None).unwrap();
    let credentials = Credentials::from_pem(&issued.certificate, &issued.key, authority.certificate()).unwrap();
    let bounds = Bounds {
        // Longer than the test.
        idle_timeout: Duration::from_secs(60),
        ..Bounds::default()
    };
    let endpoint = Endpoint::open(network.node(host), &credentials, bounds).unwrap();
    let (sender, inbox) = channel(1 << 10);
    let take = move |_, messages| sender.try_send(messages).is_ok();
    endpoint.serve(Service::new(take, |_, request: Vec<u8>| async move { request }));
    (endpoint, inbox)
}

/// A promise up to a position.
fn promise(upto: u64) -> Vec<Message> {
    vec![Message::Append(Append {
        epoch: Epoch::FIRST,
        coordinator: ONE,
        prev: Hlc::ZERO,
        upto: Hlc::from_bits(upto),
        ahead_ms: 0,
        records: Vec::new(),
    })]
}

#[tokio::test(flavor = "multi_thread")]
async fn later_frames_arrive_while_an_earlier_one_is_lost() {
    let network = Network::open(Links::new(Seed(1))).unwrap();
    let authority = Authority::new(ClusterId::new(1), None).unwrap();
    let (sending, _) = endpoint(&network, 1, &authority);
    let (_receiving, mut inbox) = endpoint(&network, 2, &authority);
    let peers = Peers::new(&sending);
    peers.set_address(TWO, network.front(2).into());
    // A busy machine may lose some by itself.
    let mut heard = None;
    while heard != Some(promise(1)) {
        peers.send(TWO, promise(1));
        heard = timeout(Duration::from_secs(1), inbox.recv()).await.ok().flatten();
    }
    let cut = network.links().impose(Condition {
        from: Some(1),
        to: Some(2),
        loss: 1.0,
        delay: Duration::ZERO,
    });
    let written = peers.status()[&TWO].frames_sent;
    peers.send(TWO, promise(2));
    while peers.status()[&TWO].frames_sent == written {
        sleep(Duration::from_millis(1)).await;
    }
    // It leaves as soon as it is given to the connection, and meets the cut.
    sleep(Duration::from_millis(100)).await;
    drop(cut);
    let mut upto = 3;
    let next = loop {
        peers.send(TWO, promise(upto));
        match timeout(Duration::from_secs(1), inbox.recv()).await {
            Ok(heard) => break heard.unwrap(),
            Err(_) => upto += 1,
        }
        assert!(Duration::from_secs(upto) < PATIENCE, "nothing arrives");
    };
    assert_eq!(next, promise(upto), "in a stream the lost one would come first");
}
