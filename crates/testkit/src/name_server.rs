//! A DNS server on loopback whose answers a test controls: they can be negative, stale and late.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

/// Length of a DNS message header (RFC 1035 §4.1.1).
const HEADER_BYTES: usize = 12;

/// A DNS server that answers A queries until it is dropped. It listens on port 53, which requires
/// root.
#[derive(Debug)]
pub struct NameServer {
    zone: Arc<Mutex<Zone>>,
    directory: TempDir,
    _task: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Zone {
    names: BTreeMap<String, Vec<Ipv4Addr>>,
    delay: Duration,
    queries: usize,
}

// === impl NameServer ===

impl NameServer {
    /// Starts a DNS server with no records at this loopback address.
    pub async fn start(address: Ipv4Addr) -> io::Result<Self> {
        let socket = UdpSocket::bind(SocketAddr::from((address, 53))).await;
        let socket =
            socket.map_err(|error| io::Error::other(format!("port 53 needs root: {error}")))?;
        let directory = tempfile::tempdir()?;
        std::fs::write(
            directory.path().join("resolv.conf"),
            format!("nameserver {address}\n"),
        )?;
        let (zone, mut task) = (Arc::default(), JoinSet::new());
        task.spawn(serve(Arc::new(socket), Arc::clone(&zone)));
        Ok(Self {
            zone,
            directory,
            _task: task,
        })
    }

    /// A wrapper command that makes a server process use this DNS server. Pass it as
    /// [`ServerOptions::under`](crate::ServerOptions::under).
    pub fn under(&self) -> Vec<String> {
        let file = self.directory.path().join("resolv.conf");
        let script = format!(
            "mount --bind {} /etc/resolv.conf && exec \"$@\"",
            file.display()
        );
        ["unshare", "--mount", "sh", "-c", &script, "sh"]
            .map(str::to_owned)
            .to_vec()
    }

    /// Sets the addresses of a name.
    pub fn set(&self, name: &str, addresses: &[Ipv4Addr]) {
        self.zone
            .lock()
            .names
            .insert(name.to_owned(), addresses.to_vec());
    }

    /// Delays every answer from now on.
    pub fn delay(&self, delay: Duration) {
        self.zone.lock().delay = delay;
    }

    /// How many queries the DNS server has received.
    pub fn queries(&self) -> usize {
        self.zone.lock().queries
    }
}

async fn serve(socket: Arc<UdpSocket>, zone: Arc<Mutex<Zone>>) {
    let (mut buffer, mut replies) = ([0; 512], JoinSet::new());
    while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
        let mut zone = zone.lock();
        zone.queries += 1;
        let Some(reply) = buffer.get(..length).and_then(|query| zone.answer(query)) else {
            continue;
        };
        let (socket, delay) = (Arc::clone(&socket), zone.delay);
        replies.spawn(async move {
            tokio::time::sleep(delay).await;
            socket.send_to(&reply, from).await
        });
        while replies.try_join_next().is_some() {}
    }
}

// === impl Zone ===

impl Zone {
    /// The response to a query with one question (RFC 1035 §4.1).
    fn answer(&self, query: &[u8]) -> Option<Vec<u8>> {
        let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
        while let length @ 1.. = usize::from(*query.get(at)?) {
            labels.push(str::from_utf8(query.get(at + 1..=at + length)?).ok()?);
            at += 1 + length;
        }
        let known = self.names.get(&labels.join("."));
        let is_for_ipv4 = query.get(at + 1..at + 3)? == [0, 1];
        let addresses = known.filter(|_| is_for_ipv4).cloned().unwrap_or_default();
        let name_error = if known.is_some() { 0 } else { 3 };
        let count = u8::try_from(addresses.len()).ok()?;
        let mut reply = query.get(..2)?.to_vec();
        reply.extend([0x85, 0x80 | name_error, 0, 1, 0, count, 0, 0, 0, 0]);
        reply.extend(query.get(HEADER_BYTES..at + 5)?);
        for address in addresses {
            // The fixed part of an A record: a pointer to the name in the question, type A, class
            // IN, a TTL of 30 s, and a data length of 4.
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 30, 0, 4]);
            reply.extend(address.octets());
        }
        Some(reply)
    }
}
