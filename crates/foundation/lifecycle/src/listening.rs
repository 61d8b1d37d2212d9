//! Listening sockets.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};

use crate::scope::TaskSpawnError;

/// Pause after `accept` fails because file descriptors or memory have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Options of a listening socket and of the connections that it accepts.
#[derive(Clone, Copy, Debug)]
pub struct ListenerOptions {
    /// How many connections may wait to be accepted.
    pub backlog: i32,
    /// Idle time before TCP keepalive probes start.
    pub keepalive: Duration,
}

/// Why a listener could not be started.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The tasks that accept connections cannot be started.
    #[error(transparent)]
    Scope(#[from] TaskSpawnError),
}

// === impl ListenerOptions ===

impl ListenerOptions {
    /// Binds all of these addresses, or none. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// The first address that cannot be bound.
    pub fn bind(&self, addresses: &[SocketAddr]) -> Result<Vec<TcpListener>, ListenError> {
        let bound = addresses.iter().map(|address| {
            self.bind_one(*address).map_err(|source| ListenError::Bind {
                address: *address,
                source,
            })
        });
        bound.collect()
    }

    fn bind_one(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let domain = Domain::for_address(address);
        let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        // Accepted sockets inherit `TCP_NODELAY` and keepalive from the listener, which saves two calls per connection.
        socket.set_tcp_nodelay(true)?;
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(self.keepalive))?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.bind(&address.into())?;
        socket.listen(self.backlog)?;
        TcpListener::from_std(socket.into())
    }
}

/// Handles the result of `accept`. Errors of a single connection are ignored. A listener error is logged with `name`,
/// followed by a short pause.
pub async fn handle_accept(
    outcome: io::Result<(TcpStream, SocketAddr)>,
    name: &'static str,
) -> Option<(TcpStream, SocketAddr)> {
    let error = match outcome {
        Ok(connection) => return Some(connection),
        Err(error) if is_connection_error(&error) => return None,
        Err(error) => error,
    };
    tracing::error!(listener = name, %error, "accepting connections failed; the listener retries after a short pause");
    tokio::time::sleep(ACCEPT_BACKOFF).await;
    None
}

/// Errors that concern the connection that was being accepted, not the listener.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: ListenerOptions = ListenerOptions {
        backlog: 16,
        keepalive: Duration::from_secs(60),
    };

    #[tokio::test]
    async fn bind_fails_and_names_the_address_already_in_use() {
        let free: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let taken = OPTIONS.bind(&[free]).unwrap();
        let taken_address = taken[0].local_addr().unwrap();
        let refused = OPTIONS.bind(&[free, taken_address]).unwrap_err();
        let expected = format!("cannot listen on {taken_address}: ");
        assert!(refused.to_string().starts_with(&expected), "{refused}");
    }

    #[tokio::test(start_paused = true)]
    async fn accept_backs_off_only_after_listener_errors() {
        let begin = tokio::time::Instant::now();
        let failed = |kind: io::ErrorKind| handle_accept(Err(kind.into()), "test");
        assert!(failed(io::ErrorKind::ConnectionAborted).await.is_none());
        assert_eq!(begin.elapsed(), Duration::ZERO);
        assert!(failed(io::ErrorKind::OutOfMemory).await.is_none());
        assert_eq!(begin.elapsed(), ACCEPT_BACKOFF);
    }
}
