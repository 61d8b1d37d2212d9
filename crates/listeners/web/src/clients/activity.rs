//! Per-connection state shared by the socket, the request handlers and the timeout.
//!
//! The listener needs its own idle timeout. actix-http limits the time for the headers of a connection's first request
//! only, and stops its keep-alive timer at the first byte of the next request.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use actix_web::HttpRequest;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::admission::AddressConnectionSlot;

/// How long a client has to send the complete headers of its next request, counted from the end of the last response.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// Idle timeout of an unauthenticated HTTP connection: one that has not yet carried a BOSH
/// session's request or a file transfer.
const UNAUTHENTICATED_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) struct HttpConnectionActivity {
    /// Whether the peer is a trusted proxy. A proxy's connection counts against the limits of the client that sent its
    /// latest request.
    pub(super) is_proxy: bool,
    permit: RefCell<Option<AddressConnectionSlot>>,
    /// Whether a request handler is running. The idle timeout is suspended meanwhile, because handlers have their own.
    is_handling: Cell<bool>,
    last_progress: Cell<Instant>,
    /// Cancelled when the client has closed its side.
    pub(super) closed: CancellationToken,
}

// === impl HttpConnectionActivity ===

impl HttpConnectionActivity {
    /// Creates the state of a new connection. `permit` counts the connection against the limits of its IP address;
    /// it is `None` for a trusted proxy.
    pub(super) fn new(permit: Option<AddressConnectionSlot>) -> Rc<Self> {
        Rc::new(Self {
            is_proxy: permit.is_none(),
            permit: RefCell::new(permit),
            is_handling: Cell::new(false),
            last_progress: Cell::new(Instant::now()),
            closed: CancellationToken::new(),
        })
    }

    /// The state of the connection that carries a request.
    pub(super) fn of(request: &HttpRequest) -> Rc<Self> {
        let activity = request.conn_data::<Rc<Self>>();
        activity.map_or_else(|| Self::new(None), Rc::clone)
    }

    pub(super) fn set_permit(&self, permit: Option<AddressConnectionSlot>) {
        self.permit.replace(permit);
    }

    /// Stops counting the connection against the limit on unauthenticated connections. Called once
    /// the client has presented a BOSH session id or a file's URL.
    pub(super) fn mark_authenticated(&self) {
        if let Some(permit) = &mut *self.permit.borrow_mut() {
            permit.unauthenticated = None;
        }
    }

    /// Suspends the idle timeout while `handler` runs.
    pub(super) async fn handle<T>(&self, handler: impl Future<Output = T>) -> T {
        self.is_handling.set(true);
        let response = handler.await;
        self.is_handling.set(false);
        self.record_progress();
        response
    }

    /// Restarts the idle timeout.
    pub(super) fn record_progress(&self) {
        self.last_progress.set(Instant::now());
    }

    /// Completes when the connection has been idle for too long and must be closed.
    pub(super) async fn timed_out(&self) {
        loop {
            if self.is_handling.get() {
                sleep(UNAUTHENTICATED_IDLE_TIMEOUT).await;
                continue;
            }
            let deadline = self.last_progress.get() + self.timeout();
            if deadline <= Instant::now() {
                return;
            }
            sleep_until(deadline).await;
        }
    }

    fn timeout(&self) -> Duration {
        match &*self.permit.borrow() {
            Some(permit) if permit.unauthenticated.is_some() && !self.is_proxy => {
                UNAUTHENTICATED_IDLE_TIMEOUT
            }
            _ => IDLE_TIMEOUT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::admission::tests::admission;
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs `client`, then stays idle. Returns the seconds from the start until the connection times out.
    async fn lifetime(client: impl AsyncFnOnce(&HttpConnectionActivity)) -> u64 {
        let activity =
            HttpConnectionActivity::new(admission(40).address([192, 0, 2, 1].into(), false));
        let start = Instant::now();
        let timed_out = async {
            activity.timed_out().await;
            start.elapsed().as_secs()
        };
        tokio::join!(timed_out, client(&activity)).0
    }

    #[tokio::test(start_paused = true)]
    async fn idle_timeout_restarts_after_each_request_and_excludes_handler_time() {
        assert_eq!(lifetime(async |_| ()).await, 15);
        let held =
            async |activity: &HttpConnectionActivity| activity.handle(sleep(100 * SECOND)).await;
        assert_eq!(lifetime(held).await, 115);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_download_lasts_until_the_client_stops_reading() {
        let download = async |activity: &HttpConnectionActivity| {
            activity.mark_authenticated();
            for _ in 0..10 {
                sleep(60 * SECOND).await;
                activity.record_progress();
            }
        };
        assert_eq!(lifetime(download).await, 675);
    }
}
