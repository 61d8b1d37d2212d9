//! A TCP proxy between two nodes that can cut, stall or throttle connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Maximum bytes forwarded at once.
const CHUNK_BYTES: usize = 16 << 10;

/// A fault-injecting loopback proxy to one address. It runs on the test's runtime until dropped.
#[derive(Debug)]
pub struct FaultyTcpProxy {
    /// The proxy's listen address, as `host:port`.
    pub address: Arc<str>,
    state: watch::Sender<ProxyFaults>,
    _connections: JoinSet<()>,
}

/// The injected faults.
#[derive(Clone, Copy, Debug, Default)]
struct ProxyFaults {
    /// Incremented to break all existing connections.
    cuts: u32,
    /// Incremented to stall all existing connections.
    silences: u32,
    /// The limit in bytes per second for each connection and direction, if any.
    rate: Option<u32>,
    /// Whether new connections are held without an answer.
    is_blocked: bool,
}

// === impl FaultyTcpProxy ===

impl FaultyTcpProxy {
    /// Starts a proxy to this address.
    pub async fn to(address: &str) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let here = listener.local_addr()?.to_string().into();
        let state = watch::Sender::default();
        let mut connections = JoinSet::new();
        connections.spawn(accept(listener, address.into(), state.subscribe()));
        Ok(Self {
            address: here,
            state,
            _connections: connections,
        })
    }

    /// Breaks all connections. New ones can be made.
    pub fn cut(&self) {
        self.state.send_modify(|state| state.cuts += 1);
    }

    /// Stalls the existing connections without closing them. New ones can be made.
    pub fn fall_silent(&self) {
        self.state.send_modify(|state| state.silences += 1);
    }

    /// Holds new connections without an answer, or lets them through again.
    pub fn block(&self, is_blocked: bool) {
        self.state
            .send_modify(|state| state.is_blocked = is_blocked);
    }

    /// Limits each connection and direction to `rate` bytes per second.
    pub fn slow_down(&self, rate: u32) {
        self.state.send_modify(|state| state.rate = Some(rate));
    }
}

async fn accept(listener: TcpListener, address: Arc<str>, state: watch::Receiver<ProxyFaults>) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        connections.spawn(proxy(near, Arc::clone(&address), state.clone()));
        while connections.try_join_next().is_some() {}
    }
}

/// Forwards data in both directions until the connection ends or the test breaks it.
async fn proxy(near: TcpStream, address: Arc<str>, mut state: watch::Receiver<ProxyFaults>) {
    let Ok(begin) = state.wait_for(|now| !now.is_blocked).await.map(|now| *now) else {
        return;
    };
    let Ok(far) = TcpStream::connect(&*address).await else {
        return;
    };
    // Nagle's algorithm would add delays that the test did not inject.
    if near.set_nodelay(true).and(far.set_nodelay(true)).is_err() {
        return;
    }
    let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
    let there = forward(from_near, to_far, state.clone(), begin.silences);
    let back = forward(from_far, to_near, state.clone(), begin.silences);
    tokio::select! {
        // After one side closes, the other can still send its remaining data.
        _ = async { tokio::try_join!(there, back) } => {}
        _ = state.wait_for(|now| now.cuts > begin.cuts) => {}
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut state: watch::Receiver<ProxyFaults>,
    silences: u32,
) -> io::Result<()> {
    let mut piece = vec![0; CHUNK_BYTES];
    loop {
        let read = from.read(&mut piece).await;
        let ProxyFaults {
            rate,
            silences: now,
            ..
        } = *state.borrow_and_update();
        if now > silences {
            return std::future::pending().await;
        }
        let Some(bytes) = piece.get(..read?).filter(|bytes| !bytes.is_empty()) else {
            return to.shutdown().await;
        };
        if let Some(rate) = rate {
            let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
            let late = tokio::time::sleep(Duration::from_secs(1) * length / rate);
            tokio::select! {
                () = late => {}
                _ = state.changed() => {}
            }
        }
        to.write_all(bytes).await?;
    }
}
