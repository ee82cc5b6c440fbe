//! The network between the machines: a proxy for datagrams in front of each.
//!
//! Every machine has an address of its own on loopback. Its node listens at one port of it, and the
//! proxy at another, which is the one that the node advertises and that all others are given. So
//! everything that is sent to a node passes through the proxy in front of it. The proxy knows the
//! sender by its address, and carries each sender's datagrams from a socket of its own, to which
//! the node answers: so it knows both directions of each link, and [`Links`] decides about each
//! datagram.
//!
//! ```text
//!   node 1 ──────────▶ front of 2 ─ ─ (1 to 2) ─ ─▶ socket of the flow ──────▶ node 2
//!          ◀────────── front of 2 ◀─ ─ (2 to 1) ─ ─ socket of the flow ◀──────
//! ```

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket as PlainSocket};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::links::{End, Fate, Host, Links};

/// Where a node listens on its machine, and the proxy in front of it.
const NODE_PORT: u16 = 7_400;
const FRONT_PORT: u16 = 7_401;

/// The machine whose address is taken to show that the network is.
const CLAIMED: Host = 254;

/// The most machines of a network.
pub(crate) const HOSTS_MAX: Host = CLAIMED - 1;

/// A flow in which nothing has come back for so long is forgotten. A connection over it has ended
/// long before.
const IDLE: Duration = Duration::from_secs(60);

/// What the product sends to learn whether a port is closed. A node ignores it. Each comes from a
/// socket of its own, so flows for them would use up the files of this process.
const PORT_PROBE: &[u8] = &[0];

/// The largest datagram.
const DATAGRAM_BYTES_MAX: usize = 65_536;

/// The addresses of the machines, and the proxies in front of them. All of them end when this is
/// dropped.
pub(crate) struct Network {
    /// The two parts of the addresses that all machines share.
    prefix: [u8; 2],
    links: Arc<Links>,
    fronts: Mutex<JoinSet<()>>,
    /// Keeps other networks away from these addresses.
    _claim: PlainSocket,
}

impl Network {
    /// A network without machines, at addresses that no other one has.
    ///
    /// # Errors
    ///
    /// The system has no such addresses: they are those of 127.0.0.0/8, which are all on loopback
    /// on Linux.
    pub(crate) fn open(links: Arc<Links>) -> io::Result<Self> {
        /// Behind the addresses of the last network of this process, whose sockets may need a
        /// moment to close; 0 before the first.
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let first = match NEXT.load(Ordering::Relaxed) {
            0 => std::process::id() as u16,
            next => next,
        };
        let mut failure = None;
        // From 127.1 on: programs of all kinds use 127.0.
        for number in (0..u16::MAX)
            .map(|step| first.wrapping_add(step))
            .filter(|number| *number > 0xff)
        {
            let prefix = number.to_be_bytes();
            match PlainSocket::bind(address(prefix, CLAIMED, FRONT_PORT)) {
                Ok(claim) => {
                    NEXT.store(number.wrapping_add(1), Ordering::Relaxed);
                    return Ok(Self {
                        prefix,
                        links,
                        fronts: Mutex::default(),
                        _claim: claim,
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => failure = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(failure.unwrap_or_else(|| io::ErrorKind::AddrInUse.into()))
    }

    /// Where the node of a machine listens.
    pub(crate) fn node(&self, host: Host) -> SocketAddr {
        address(self.prefix, host, NODE_PORT)
    }

    /// Where everything else reaches the node of a machine.
    pub(crate) fn front(&self, host: Host) -> SocketAddr {
        match self.links.is_direct() {
            true => self.node(host),
            false => address(self.prefix, host, FRONT_PORT),
        }
    }

    /// The state of the links.
    pub(crate) fn links(&self) -> &Arc<Links> {
        &self.links
    }

    /// Opens the proxy in front of a machine.
    ///
    /// # Errors
    ///
    /// Its address is taken.
    pub(crate) fn add(&self, host: Host) -> io::Result<()> {
        assert!(
            (1..=HOSTS_MAX).contains(&host),
            "a machine has a number from 1 to {HOSTS_MAX}: {host}"
        );
        if self.links.is_direct() {
            return Ok(());
        }
        let front = Front {
            host,
            prefix: self.prefix,
            socket: Arc::new(open_socket(self.front(host))?),
            node: self.node(host),
            links: Arc::clone(&self.links),
        };
        self.fronts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .spawn(front.run());
        Ok(())
    }
}

fn address(prefix: [u8; 2], host: Host, port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(127, prefix[0], prefix[1], host), port))
}

fn open_socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = PlainSocket::bind(address)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// The proxy in front of one machine.
struct Front {
    host: Host,
    prefix: [u8; 2],
    socket: Arc<UdpSocket>,
    node: SocketAddr,
    links: Arc<Links>,
}

/// What one sender and the node have to say to each other.
struct Flow {
    /// The node knows the sender by this one.
    socket: Arc<UdpSocket>,
    replies: AbortHandle,
}

impl Front {
    async fn run(self) {
        let mut flows: BTreeMap<SocketAddr, Flow> = BTreeMap::new();
        let mut replies = JoinSet::new();
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let Ok((bytes, sender)) = self.socket.recv_from(&mut datagram).await else {
                // Something is wrong with a single datagram, or the system is short of memory.
                sleep(Duration::from_millis(1)).await;
                continue;
            };
            if datagram[..bytes] == *PORT_PROBE {
                continue;
            }
            if flows.get(&sender).is_none_or(|flow| flow.replies.is_finished()) {
                flows.retain(|_, flow| !flow.replies.is_finished());
                while replies.try_join_next().is_some() {}
                // Without a socket the datagram is lost, as it may be on any network.
                let Ok(flow) = self.open_flow(sender, &mut replies) else {
                    continue;
                };
                flows.insert(sender, flow);
            }
            let fate = self.links.fate(self.end(sender), End::Machine(self.host));
            carry(fate, &flows[&sender].socket, &datagram[..bytes], self.node).await;
        }
    }

    /// Which machine an address belongs to.
    fn end(&self, sender: SocketAddr) -> End {
        match sender.ip() {
            IpAddr::V4(ip) if ip.octets()[1..3] == self.prefix => End::Machine(ip.octets()[3]),
            _ => End::Client,
        }
    }

    fn open_flow(&self, sender: SocketAddr, replies: &mut JoinSet<()>) -> io::Result<Flow> {
        let socket = Arc::new(open_socket((Ipv4Addr::LOCALHOST, 0).into())?);
        let (from_node, front, links) = (Arc::clone(&socket), Arc::clone(&self.socket), Arc::clone(&self.links));
        let (host, receiver) = (self.host, self.end(sender));
        let replying = async move {
            let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
            while let Ok(received) = timeout(IDLE, from_node.recv_from(&mut datagram)).await {
                if let Ok((bytes, _)) = received {
                    let fate = links.fate(End::Machine(host), receiver);
                    carry(fate, &front, &datagram[..bytes], sender).await;
                }
            }
        };
        Ok(Flow {
            socket,
            replies: replies.spawn(replying),
        })
    }
}

/// Lets a datagram meet its fate. That it cannot be sent is a loss like any other.
async fn carry(fate: Fate, socket: &Arc<UdpSocket>, datagram: &[u8], to: SocketAddr) {
    match fate {
        Fate::Lost => {}
        Fate::Arrives(Duration::ZERO) => drop(socket.send_to(datagram, to).await),
        Fate::Arrives(delay) => {
            let (socket, datagram) = (Arc::clone(socket), datagram.to_vec());
            tokio::spawn(async move {
                sleep(delay).await;
                drop(socket.send_to(&datagram, to).await);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_workload::random::Seed;
    use tokio::time::Instant;

    use super::*;
    use crate::links::Condition;

    /// Longer than a datagram takes on a machine that has other things to do.
    const PATIENCE: Duration = Duration::from_secs(10);

    /// Long enough to believe that a datagram does not come.
    const SILENCE: Duration = Duration::from_millis(200);

    async fn two_machines() -> (Network, UdpSocket, UdpSocket) {
        let network = Network::open(Links::new(Seed(1))).unwrap();
        for host in [1, 2] {
            network.add(host).unwrap();
        }
        let first = UdpSocket::bind(network.node(1)).await.unwrap();
        let second = UdpSocket::bind(network.node(2)).await.unwrap();
        (network, first, second)
    }

    #[tokio::test]
    async fn a_network_can_follow_another_at_once() {
        for _ in 0..20 {
            let (_network, first, second) = two_machines().await;
            drop((first, second));
        }
    }

    /// The next datagram and its apparent sender; nothing, if none comes.
    async fn next(socket: &UdpSocket, patience: Duration) -> Option<(Vec<u8>, SocketAddr)> {
        let mut datagram = [0; 16];
        let received = timeout(patience, socket.recv_from(&mut datagram)).await.ok()?;
        let (bytes, from) = received.unwrap();
        Some((datagram[..bytes].to_vec(), from))
    }

    fn cut(from: Host, to: Host) -> Condition {
        Condition {
            from: Some(from),
            to: Some(to),
            loss: 1.0,
            delay: Duration::ZERO,
        }
    }

    #[tokio::test]
    async fn a_datagram_passes_and_its_answer_comes_back_from_where_it_was_sent_to() {
        let (network, first, second) = two_machines().await;
        first.send_to(b"question", network.front(2)).await.unwrap();
        let (question, from) = next(&second, PATIENCE).await.expect("it passes");
        assert_eq!(question, b"question");
        second.send_to(b"answer", from).await.unwrap();
        let answer = next(&first, PATIENCE).await;
        assert_eq!(answer, Some((b"answer".to_vec(), network.front(2))));
    }

    #[tokio::test]
    async fn a_probe_of_the_port_ends_at_the_proxy() {
        let (network, first, second) = two_machines().await;
        for datagram in [PORT_PROBE, b"packet"] {
            first.send_to(datagram, network.front(2)).await.unwrap();
        }
        assert_eq!(next(&second, PATIENCE).await.expect("it passes").0, b"packet");
    }

    #[tokio::test]
    async fn a_link_is_cut_one_way_and_clients_are_not_concerned() {
        let (network, first, second) = two_machines().await;
        let there = network.links().impose(cut(1, 2));
        first.send_to(b"lost", network.front(2)).await.unwrap();
        assert_eq!(next(&second, SILENCE).await, None);
        second.send_to(b"arrives", network.front(1)).await.unwrap();
        let (_, from) = next(&first, PATIENCE).await.expect("the other way is sound");
        // What answers a flow of the other direction goes the way that is cut.
        first.send_to(b"lost", from).await.unwrap();
        assert_eq!(next(&second, SILENCE).await, None);
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.send_to(b"client", network.front(2)).await.unwrap();
        assert_eq!(next(&second, PATIENCE).await.expect("a client's").0, b"client");
        drop(there);
        first.send_to(b"again", network.front(2)).await.unwrap();
        assert_eq!(next(&second, PATIENCE).await.expect("it is lifted").0, b"again");
    }

    #[tokio::test]
    async fn a_share_is_lost_and_the_rest_is_late() {
        const COUNT: usize = 400;
        let (network, first, second) = two_machines().await;
        let _lossy = network.links().impose(Condition {
            loss: 0.5,
            delay: Duration::from_millis(100),
            ..cut(1, 2)
        });
        let start = Instant::now();
        for _ in 0..COUNT {
            first.send_to(b"x", network.front(2)).await.unwrap();
            // No buffer on the way is to be full: what is lost is to be lost by the link.
            tokio::task::yield_now().await;
        }
        next(&second, PATIENCE).await.expect("not all are lost");
        assert!(start.elapsed() >= Duration::from_millis(100), "{:?}", start.elapsed());
        let mut arrived = 1;
        while next(&second, SILENCE).await.is_some() {
            arrived += 1;
        }
        assert!((COUNT / 4..COUNT * 3 / 4).contains(&arrived), "{arrived} of {COUNT}");
    }
}
