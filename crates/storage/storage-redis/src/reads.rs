//! The shared read connection to one server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use tokio::sync::OnceCell;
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
    /// The latest attempt to connect. Reads share it without an async lock, which busy worker threads would pass on
    /// only once per turn.
    attempt: Mutex<Arc<OnceCell<ConnectAttempt>>>,
}

#[derive(Debug)]
struct ConnectAttempt {
    /// The number of reconnects that were requested before the attempt began.
    reconnect_requests: u64,
    ended: Instant,
    result: Result<MultiplexedConnection, RedisFailure>,
}

// === impl ReadConnection ===

impl ReadConnection {
    /// Returns the connection, reconnecting first if that was requested.
    pub(crate) async fn connection(
        &self,
        dialer: &RedisConnector,
        target: &RedisConnectTarget,
    ) -> Result<MultiplexedConnection, RedisFailure> {
        let requested = self.reconnect_requests.load(Ordering::Acquire);
        let connect = || async {
            ConnectAttempt {
                reconnect_requests: self.reconnect_requests.load(Ordering::Acquire),
                result: dialer.dial(target).await,
                ended: Instant::now(),
            }
        };
        loop {
            let attempt = self.current_attempt(requested);
            let attempt = attempt.get_or_init(connect).await;
            if attempt.result.is_err() || attempt.reconnect_requests >= requested {
                return attempt.result.clone();
            }
        }
    }

    /// The latest attempt to connect, or a new one if its result is outdated.
    fn current_attempt(&self, reconnect_requests: u64) -> Arc<OnceCell<ConnectAttempt>> {
        let is_outdated = |attempt: &ConnectAttempt| match attempt.result {
            Ok(_) => attempt.reconnect_requests < reconnect_requests,
            Err(_) => attempt.ended.elapsed() >= RECONNECT_DELAY,
        };
        let mut attempt = self.attempt.lock();
        if attempt.get().is_some_and(is_outdated) {
            *attempt = Arc::default();
        }
        Arc::clone(&attempt)
    }

    /// Makes later reads use a new connection.
    pub(crate) fn request_reconnect(&self) {
        self.reconnect_requests.fetch_add(1, Ordering::AcqRel);
    }
}
