//! Copies bytes between two TCP connections.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::select;
use rookery_lifecycle::{RefillRate, TokenBucket};
use rookery_telemetry::Counter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, sleep, timeout};

/// A transfer is closed after this long without traffic in either direction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

const BUFFER_BYTES: usize = 32 * 1024;

/// Copies in both directions until both have ended or the transfer is idle.
///
/// `bytes_per_second` limits each direction; 0 sets no limit. After one direction has ended, the other may continue for
/// `linger`. `total` counts the bytes.
pub(crate) async fn copy(
    sockets: [TcpStream; 2],
    bytes_per_second: u32,
    linger: Duration,
    total: &Counter,
) -> io::Result<()> {
    let [one, other] = sockets.map(TcpStream::into_split);
    let (rate, copied) = (
        RefillRate::new(bytes_per_second, bytes_per_second),
        AtomicU64::new(0),
    );
    let count = |bytes: usize| {
        total.add(bytes as u64);
        copied.fetch_add(bytes as u64, Ordering::Relaxed);
    };
    let there = pin!(copy_direction(one.0, other.1, rate, &count));
    let back = pin!(copy_direction(other.0, one.1, rate, &count));
    let both = async {
        let (first, second) = select(there, back).await.factor_first();
        first.and(timeout(linger, second).await?)
    };
    tokio::select! {
        outcome = both => outcome,
        () = until_idle(&copied) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Copies until the source ends or fails, and then closes the sending side of the destination.
async fn copy_direction(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    rate: Option<RefillRate>,
    count: &impl Fn(usize),
) -> io::Result<()> {
    let mut bucket = rate.map(|rate| TokenBucket::new(rate, Instant::now()));
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = from.read(&mut buffer).await?;
        if read == 0 {
            return to.shutdown().await;
        }
        to.write_all(buffer.get(..read).unwrap_or_default()).await?;
        count(read);
        if let (Some(rate), Some(bucket)) = (rate, &mut bucket)
            && let Some(pause) = bucket.spend(rate, read, Instant::now())
        {
            sleep(pause).await;
        }
    }
}

/// Returns once no bytes were copied for a whole idle period.
async fn until_idle(copied: &AtomicU64) {
    let mut before = None;
    loop {
        let now = copied.load(Ordering::Relaxed);
        if before == Some(now) {
            return;
        }
        before = Some(now);
        sleep(IDLE_TIMEOUT).await;
    }
}
