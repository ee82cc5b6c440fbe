//! The socket of an endpoint, with buffers for the bursts of a busy cluster.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use socket2::{Domain, SockRef, Socket, Type};

use super::name::Caller;

/// The size of each buffer. All peers and clients share it, and what does not fit is lost. Linux's
/// default holds about a hundred packets, which is less than one large record.
const BUFFER_BYTES: usize = 4 << 20;

/// Opens the socket of `own` at `address`. A node warns if the system grants smaller buffers.
pub(super) fn bind(address: SocketAddr, own: &Caller) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Windows and the BSDs would reach no IPv4 address otherwise.
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    let socket = UdpSocket::from(socket);
    let bytes = enlarge(&socket, BUFFER_BYTES)?;
    if bytes < BUFFER_BYTES && own.is_node() {
        tracing::warn!(
            bytes,
            "the operating system limits the socket buffers, so packets may be lost under load: on Linux, raise \
             net.core.rmem_max and net.core.wmem_max to {BUFFER_BYTES}"
        );
    }
    Ok(socket)
}

/// Asks for buffers of at least `bytes`, and returns the size of the smaller one.
fn enlarge(socket: &UdpSocket, bytes: usize) -> io::Result<usize> {
    let socket = SockRef::from(socket);
    // Some systems refuse a size, and others grant less. The result shows both.
    if socket.recv_buffer_size()? < bytes {
        let _ = socket.set_recv_buffer_size(bytes);
    }
    if socket.send_buffer_size()? < bytes {
        let _ = socket.set_send_buffer_size(bytes);
    }
    Ok(socket.recv_buffer_size()?.min(socket.send_buffer_size()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_grow_as_far_as_the_system_allows_and_never_shrink() -> io::Result<()> {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        SockRef::from(&socket).set_recv_buffer_size(8 << 10)?;
        let granted = enlarge(&socket, 64 << 10)?;
        assert!(granted >= 64 << 10, "{granted}");
        assert_eq!(enlarge(&socket, 8 << 10)?, granted);
        let too_much = i32::MAX as usize;
        assert!(enlarge(&socket, too_much)? < too_much);
        Ok(())
    }
}
