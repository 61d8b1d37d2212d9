//! The shared read connection to one server.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

use crate::connect::{RedisConnectTarget, RedisConnector};
use crate::failure::RedisFailure;

/// After a failed attempt to connect, reads fail with the same error for this long, without trying
/// to connect again.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// A read connection that is opened on first use.
#[derive(Debug, Default)]
pub(crate) struct ReadConnection {
    /// Number of reconnects requested.
    reconnect_requests: AtomicU64,
    state: AsyncMutex<ReadConnectionState>,
}

#[derive(Debug, Default)]
struct ReadConnectionState {
    /// The connection, with the value that `reconnect_requests` had when it was opened. If the counter has risen since,
    /// the connection must be replaced.
    connection: Option<(u64, MultiplexedConnection)>,
    failed: Option<(Instant, RedisFailure)>,
}

// === impl ReadConnection ===

impl ReadConnection {
    /// Returns the connection, reconnecting first if that was requested.
    pub(crate) async fn connection(
        &self,
        dialer: &RedisConnector,
        target: &RedisConnectTarget,
    ) -> Result<MultiplexedConnection, RedisFailure> {
        let mut made = self.state.lock().await;
        let renewed = self.reconnect_requests.load(Ordering::Acquire);
        if let Some((before, connection)) = &made.connection
            && *before == renewed
        {
            return Ok(connection.clone());
        }
        if let Some((at, failure)) = &made.failed
            && at.elapsed() < RECONNECT_DELAY
        {
            return Err(failure.clone());
        }
        let dialed = dialer.dial(target).await;
        let failure = dialed.as_ref().err();
        made.failed = failure.map(|failure| (Instant::now(), failure.clone()));
        made.connection = dialed.as_ref().ok().cloned().map(|it| (renewed, it));
        dialed
    }

    /// Makes later reads use a new connection.
    pub(crate) fn request_reconnect(&self) {
        self.reconnect_requests.fetch_add(1, Ordering::AcqRel);
    }
}
