//! Sockets that actix-web accepts connections from.

use std::io;
use std::net::{SocketAddr, TcpListener};

use socket2::{Domain, Protocol, Socket, Type};

/// How many connections the kernel may queue before they are accepted.
const BACKLOG: i32 = 1024;

/// Binds one address of a listener. An IPv6 socket keeps the system's dual-stack default, unless the listener also
/// has an IPv4 address with the same port.
pub(crate) fn bind(address: SocketAddr, all: &[SocketAddr]) -> io::Result<TcpListener> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    let leaves = |other: &SocketAddr| other.is_ipv4() && other.port() == address.port();
    if address.is_ipv6() && all.iter().any(leaves) {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};

    use super::*;

    #[test]
    fn ipv4_and_ipv6_wildcard_listeners_can_share_a_port() {
        let first = bind((Ipv4Addr::UNSPECIFIED, 0).into(), &[]).unwrap();
        let port = first.local_addr().unwrap().port();
        let all = [
            (Ipv4Addr::UNSPECIFIED, port).into(),
            (Ipv6Addr::UNSPECIFIED, port).into(),
        ];
        let second = bind(all[1], &all).unwrap();
        assert_eq!(second.local_addr().unwrap(), all[1]);
        TcpStream::connect((Ipv6Addr::LOCALHOST, port)).unwrap();
        assert!(second.accept().unwrap().1.is_ipv6());
    }
}
