//! Handshake scheduler: keeps new connections from starving authenticated ones of CPU time.
//!
//! A TLS handshake costs as much CPU time as a hundred messages, and a login storm brings many at once. On each
//! worker thread, unauthenticated connections share an allowance. When it is used up, they wait in FIFO order until all
//! ready connections have run and the sockets have been polled. So a stanza waits for at most one allowance of their
//! work, however many new connections there are, and logins progress however busy the sessions are.
//!
//! Connections that have finished the key exchange have priority. Under overload, the first clients log in before
//! they time out, and the rest have cost nothing. If all progressed together, none would finish.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use actix::fut::wrap_future;
use actix::{Actor, ArbiterHandle, AsyncContext, Context};
use rookery_telemetry::{Counter, MetricRegistry};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::task::yield_now;

/// Work that unauthenticated connections may do per event loop pass, in units of one small read. This much takes less
/// than half a millisecond.
const ALLOWANCE_PER_PASS: u32 = 16;
/// CPU cost of a TLS key exchange, in units of one small read.
const KEY_EXCHANGE_COST: u32 = 8;

/// Schedules the reads of unauthenticated connections on all worker threads.
#[derive(Debug)]
pub(crate) struct HandshakeScheduler {
    /// The handshake allowance of each worker thread, by thread index.
    allowances: Vec<Arc<HandshakeAllowance>>,
    waits: Counter,
}

/// Cost class of one read on an unauthenticated connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeReadCost {
    /// A TLS key exchange and signature.
    KeyExchange,
    /// A cheap read: a few stream elements, or the end of a TLS handshake.
    Small,
}

/// Completes when a waiting connection may read.
pub(crate) type HandshakeReadTurn = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The CPU allowance that the unauthenticated connections of one worker thread share per event loop pass.
#[derive(Debug)]
struct HandshakeAllowance {
    /// Lets only one key exchange at a time queue for `remaining`. The others wait here in FIFO order.
    key_exchange_queue: Semaphore,
    /// Handshake allowance remaining in this event loop pass.
    remaining: Semaphore,
    /// Handshake allowance used in this event loop pass.
    used: AtomicUsize,
    /// Wakes the refill actor when the remaining allowance is too small.
    exhausted: Notify,
    is_exhausted: AtomicBool,
}

/// Actor on each worker thread that refills the handshake allowance one event loop pass after it ran out.
struct AllowanceRefillActor(Arc<HandshakeAllowance>);

// === impl HandshakeScheduler ===

impl HandshakeScheduler {
    /// Creates the scheduler, and starts a refill actor on each worker thread.
    pub(crate) fn new(arbiters: &[ArbiterHandle], registry: &MetricRegistry) -> Self {
        let start = |arbiter: &ArbiterHandle| {
            let share = Arc::new(HandshakeAllowance::new());
            let refill = AllowanceRefillActor(Arc::clone(&share));
            AllowanceRefillActor::start_in_arbiter(arbiter, |_| refill);
            share
        };
        Self {
            allowances: arbiters.iter().map(start).collect(),
            waits: registry.counter(
                "newcomer_waits_total",
                "Times that a login waited so that authenticated connections could run.",
            ),
        }
    }

    /// Returns `None` if the connection may read now, or else a future that completes when it may.
    pub(crate) fn request_turn(
        &self,
        arbiter: usize,
        step: HandshakeReadCost,
    ) -> Option<HandshakeReadTurn> {
        let share = self.allowances.get(arbiter)?;
        if share.try_consume(step) {
            return None;
        }
        self.waits.increment();
        Some(Box::pin(Arc::clone(share).turn(step)))
    }
}

impl Drop for HandshakeScheduler {
    fn drop(&mut self) {
        for share in &self.allowances {
            share.remaining.close();
            share.exhausted.notify_one();
        }
    }
}

// === impl HandshakeReadCost ===

impl HandshakeReadCost {
    fn cost(self) -> u32 {
        match self {
            Self::KeyExchange => KEY_EXCHANGE_COST,
            Self::Small => 1,
        }
    }
}

// === impl HandshakeAllowance ===

impl HandshakeAllowance {
    fn new() -> Self {
        Self {
            key_exchange_queue: Semaphore::new(1),
            remaining: Semaphore::new(ALLOWANCE_PER_PASS as usize),
            used: AtomicUsize::new(0),
            exhausted: Notify::new(),
            is_exhausted: AtomicBool::new(false),
        }
    }

    fn try_consume(&self, step: HandshakeReadCost) -> bool {
        if step == HandshakeReadCost::KeyExchange
            && self.key_exchange_queue.available_permits() == 0
        {
            return false;
        }
        let permit = self.remaining.try_acquire_many(step.cost());
        permit.is_ok_and(|permit| {
            self.consume(permit);
            true
        })
    }

    /// Waits in FIFO order for enough allowance.
    async fn turn(self: Arc<Self>, step: HandshakeReadCost) {
        // Acquiring cannot fail here: neither semaphore is closed while connections exist.
        let _queued = match step {
            HandshakeReadCost::KeyExchange => self.key_exchange_queue.acquire().await.ok(),
            HandshakeReadCost::Small => None,
        };
        self.request_refill();
        if let Ok(permit) = self.remaining.acquire_many(step.cost()).await {
            self.consume(permit);
        }
    }

    /// Consumes handshake allowance. If none remains, requests a refill, because other connections may be waiting.
    fn consume(&self, permit: SemaphorePermit<'_>) {
        self.used.fetch_add(permit.num_permits(), Ordering::Relaxed);
        permit.forget();
        if self.remaining.available_permits() == 0 {
            self.request_refill();
        }
    }

    fn request_refill(&self) {
        if !self.is_exhausted.swap(true, Ordering::Relaxed) {
            self.exhausted.notify_one();
        }
    }

    /// Refills the allowance each time it is exhausted.
    async fn refill(self: Arc<Self>) {
        while !self.remaining.is_closed() {
            self.exhausted.notified().await;
            // Let all ready tasks run and the runtime poll the sockets first.
            yield_now().await;
            self.is_exhausted.store(false, Ordering::Relaxed);
            self.remaining
                .add_permits(self.used.swap(0, Ordering::Relaxed));
        }
    }
}

// === impl AllowanceRefillActor ===

impl Actor for AllowanceRefillActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(wrap_future(Arc::clone(&self.0).refill()));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use futures_util::future::join_all;
    use tokio::task::LocalSet;

    use super::*;

    type Log = Rc<RefCell<String>>;

    async fn pending_login(
        share: Arc<HandshakeAllowance>,
        steps: Vec<HandshakeReadCost>,
        name: char,
        log: Log,
    ) {
        for step in steps {
            if !share.try_consume(step) {
                Arc::clone(&share).turn(step).await;
            }
            log.borrow_mut().push(name);
        }
    }

    /// Simulates a session that is always ready.
    async fn session(share: Arc<HandshakeAllowance>, log: Log) {
        while !share.remaining.is_closed() {
            log.borrow_mut().push('.');
            yield_now().await;
        }
    }

    /// Runs new connections with these steps next to one session, and returns the order in which they ran.
    async fn history(handshakes: Vec<Vec<HandshakeReadCost>>) -> String {
        let (share, log) = (Arc::new(HandshakeAllowance::new()), Log::default());
        let arbiter = LocalSet::new();
        arbiter.spawn_local(Arc::clone(&share).refill());
        arbiter.spawn_local(session(Arc::clone(&share), Rc::clone(&log)));
        let start = |(steps, name)| {
            arbiter.spawn_local(pending_login(
                Arc::clone(&share),
                steps,
                name,
                Rc::clone(&log),
            ))
        };
        let handshakes: Vec<_> = handshakes.into_iter().zip('a'..).map(start).collect();
        arbiter.run_until(join_all(handshakes)).await;
        log.take()
    }

    #[tokio::test]
    async fn after_two_handshakes_every_session_that_is_ready_runs() {
        let history = history(vec![vec![HandshakeReadCost::KeyExchange; 3]; 4]).await;
        let handshakes = history.matches(char::is_alphabetic).count();
        assert_eq!(handshakes, 12, "{history}");
        let turns = history.split('.');
        let most = turns.map(str::len).max();
        assert_eq!(most, Some(2), "{history}");
    }

    #[tokio::test]
    async fn new_connections_are_served_in_arrival_order() {
        let history = history(vec![vec![HandshakeReadCost::KeyExchange; 2]; 3]).await;
        let order = history.replace('.', "");
        // The first connection ran its second step before the others were queued.
        assert_eq!(order, "aabcbc", "{history}");
    }

    #[tokio::test]
    async fn started_handshakes_have_priority_over_new_ones() {
        let mut steps = vec![HandshakeReadCost::KeyExchange];
        steps.extend([HandshakeReadCost::Small; 6]);
        let history = history(vec![steps; 26]).await;
        let order = history.replace('.', "");
        let ends: Vec<_> = ('a'..='z').map(|name| order.rfind(name)).collect();
        assert!(ends.is_sorted(), "{history}");
        // Only a few handshakes are in progress at any time.
        for (name, later) in ('a'..='z').zip('i'..='z') {
            assert!(order.rfind(name) < order.find(later), "{history}");
        }
    }

    #[tokio::test]
    async fn small_reads_share_one_scheduler_pass() {
        let history = history(vec![vec![HandshakeReadCost::Small; 20]; 4]).await;
        let turns: Vec<_> = history.split('.').map(str::len).collect();
        assert_eq!(turns.iter().sum::<usize>(), 80, "{history}");
        let most = turns.iter().max().copied();
        assert_eq!(most, Some(ALLOWANCE_PER_PASS as usize), "{history}");
    }

    #[tokio::test]
    async fn cancelled_waiter_does_not_block_the_queue() {
        let share = Arc::new(HandshakeAllowance::new());
        assert!(
            share.try_consume(HandshakeReadCost::KeyExchange)
                && share.try_consume(HandshakeReadCost::KeyExchange)
        );
        let mut gone = Box::pin(Arc::clone(&share).turn(HandshakeReadCost::KeyExchange));
        let waits = Box::pin(Arc::clone(&share).turn(HandshakeReadCost::Small));
        assert!(futures_util::poll!(&mut gone).is_pending());
        drop(gone);
        tokio::select! {
            () = Arc::clone(&share).refill() => {}
            () = waits => {}
        }
    }
}
