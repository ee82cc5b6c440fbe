//! Addresses for nodes that must know each other before they listen, or that restart.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Mutex;

/// Below the ephemeral range, from which any client's socket could take the port of a stopped node.
const PORTS: Range<u16> = 25_600..32_000;
/// A process reserves this many ports at a time, by listening on the first until it ends.
const BLOCK: u16 = 32;

/// An address on loopback that no other test uses, for UDP or TCP.
pub(crate) fn reserve() -> SocketAddr {
    static RESERVED: Mutex<(Range<u16>, Vec<TcpListener>)> = Mutex::new((0..0, Vec::new()));
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    // Binding would not do as a check: a child that is being spawned holds copies of all sockets.
    let is_silent = |address: &SocketAddr| TcpStream::connect(address).is_err();
    let (unused, guards) = &mut *RESERVED.lock().expect("no test fails while it holds this");
    loop {
        if let Some(address) = unused.map(at).find(is_silent) {
            return address;
        }
        // Each process begins elsewhere, so that it does not meet nodes that another has left behind.
        let blocks = PORTS.step_by(BLOCK.into());
        let mut blocks = blocks
            .clone()
            .cycle()
            .skip(std::process::id() as usize % blocks.len())
            .take(blocks.len());
        let free = blocks.find_map(|first| Some((first, TcpListener::bind(at(first)).ok()?)));
        let (first, guard) = free.expect("loopback has free ports");
        guards.push(guard);
        *unused = first + 1..first + BLOCK;
    }
}
