//! What lies between two nodes: a wire that can be cut, fall silent, or be slow.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// As many bytes travel at once.
const PIECE: usize = 16 << 10;

/// A wire over loopback to one address, for as long as this is there. It needs the runtime of the test.
#[derive(Debug)]
pub struct Wire {
    /// Where it begins: `host:port`.
    pub address: Arc<str>,
    state: watch::Sender<State>,
    _connections: JoinSet<()>,
}

/// What was done to a wire.
#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// How often all connections were broken.
    cuts: u32,
    /// How often all connections fell silent.
    silences: u32,
    /// As many bytes of each connection pass in a second, each way. Without it: as many as come.
    rate: Option<u32>,
    /// Whether new connections are held without an answer.
    is_blocked: bool,
}

// === impl Wire ===

impl Wire {
    /// A wire to this address.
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

    /// Nothing passes any more on the connections that there are, and neither end is told. New ones can be made.
    pub fn fall_silent(&self) {
        self.state.send_modify(|state| state.silences += 1);
    }

    /// Holds new connections without an answer, or lets them through again.
    pub fn block(&self, is_blocked: bool) {
        self.state
            .send_modify(|state| state.is_blocked = is_blocked);
    }

    /// So many bytes pass in a second from now on, on each connection and each way.
    pub fn slow_down(&self, rate: u32) {
        self.state.send_modify(|state| state.rate = Some(rate));
    }
}

async fn accept(listener: TcpListener, address: Arc<str>, state: watch::Receiver<State>) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        connections.spawn(join(near, Arc::clone(&address), state.clone()));
        while connections.try_join_next().is_some() {}
    }
}

/// Passes on what comes from either end, until one of them ends or the wire is cut.
async fn join(near: TcpStream, address: Arc<str>, mut state: watch::Receiver<State>) {
    let Ok(begin) = state.wait_for(|now| !now.is_blocked).await.map(|now| *now) else {
        return;
    };
    let Ok(far) = TcpStream::connect(&*address).await else {
        return;
    };
    // Bytes that wait for others would be late for another reason than the wire.
    if near.set_nodelay(true).and(far.set_nodelay(true)).is_err() {
        return;
    }
    let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
    let there = pass(from_near, to_far, state.clone(), begin.silences);
    let back = pass(from_far, to_near, state.clone(), begin.silences);
    tokio::select! {
        // What one end still has to say is said when the other one has ended.
        _ = async { tokio::try_join!(there, back) } => {}
        _ = state.wait_for(|now| now.cuts > begin.cuts) => {}
    }
}

async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut state: watch::Receiver<State>,
    silences: u32,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE];
    loop {
        let read = from.read(&mut piece).await;
        let State {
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
