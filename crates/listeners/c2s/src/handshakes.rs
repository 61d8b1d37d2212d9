//! Handshake scheduler: keeps new connections from starving authenticated ones of CPU time.
//!
//! A TLS handshake costs as much CPU time as a hundred messages, and a login storm brings many at once. So the
//! unauthenticated connections of a worker thread share a CPU allowance per pass of the event loop.
//!
//! When the allowance is used up, they wait in FIFO order until all other ready connections have run and the sockets
//! have been polled. This bounds the delay that logins add to a stanza, however many clients connect. Logins still
//! make progress, however busy the sessions are.
//!
//! Connections that have finished the TLS key exchange go first. Under overload, the earliest clients then log in
//! before they time out, and no CPU time is wasted on the others. With equal shares, all of them would time out.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use actix::fut::wrap_future;
use actix::{Actor, ArbiterHandle, AsyncContext, Context};
use rookery_telemetry::{Counter, MetricRegistry};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::task::yield_now;

/// CPU time that a worker thread's unauthenticated connections may use per iteration of its event
/// loop. One unit is the cost of processing a small socket read; 16 take under 0.5 ms.
const ALLOWANCE_PER_PASS: u32 = 16;
/// CPU time of a TLS key exchange, as a multiple of the time to process one small socket read.
const KEY_EXCHANGE_COST: u32 = 8;

/// Schedules the reads of unauthenticated connections on all worker threads.
#[derive(Debug)]
pub(crate) struct HandshakeThrottle {
    /// The CPU allowance for unauthenticated connections, one per worker thread.
    allowances: Vec<Arc<HandshakeCpuAllowance>>,
    waits: Counter,
}

/// How much CPU time the next socket read of an unauthenticated connection is expected to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeStepCpuCost {
    /// A TLS key exchange and signature.
    KeyExchange,
    /// A cheap read: a few stream elements, or the end of a TLS handshake.
    Small,
}

/// A future that completes when it is an unauthenticated connection's turn to read from its socket.
pub(crate) type HandshakeThrottleFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The CPU allowance that the unauthenticated connections of one worker thread share per event loop pass.
#[derive(Debug)]
struct HandshakeCpuAllowance {
    /// Lets only one TLS key exchange at a time wait for CPU time; the others queue here. Cheaper
    /// socket reads skip this queue, and so are served first.
    key_exchange_queue: Semaphore,
    /// The unused part of the CPU allowance. One permit is the cost of processing a small socket
    /// read.
    remaining: Semaphore,
    /// CPU time that unauthenticated connections have used since their allowance was last refilled.
    /// One unit is the cost of processing a small socket read.
    used: AtomicUsize,
    /// Signals that unauthenticated connections have used up their CPU time for this event loop pass.
    exhausted: Notify,
    is_exhausted: AtomicBool,
}

/// Actor that refills a worker thread's CPU allowance for unauthenticated connections, one
/// iteration of the event loop after it ran out.
struct HandshakeCpuRefillActor(Arc<HandshakeCpuAllowance>);

// === impl HandshakeThrottle ===

impl HandshakeThrottle {
    /// Creates the scheduler, and starts a refill actor on each worker thread.
    pub(crate) fn new(arbiters: &[ArbiterHandle], registry: &MetricRegistry) -> Self {
        let start = |arbiter: &ArbiterHandle| {
            let share = Arc::new(HandshakeCpuAllowance::new());
            let refill = HandshakeCpuRefillActor(Arc::clone(&share));
            HandshakeCpuRefillActor::start_in_arbiter(arbiter, |_| refill);
            share
        };
        Self {
            allowances: arbiters.iter().map(start).collect(),
            waits: registry.counter(
                "unauthenticated_reads_postponed_total",
                "Times that reading from an unauthenticated connection was postponed, because \
                 logins had used up their share of a worker thread's CPU time. This keeps a login \
                 storm from delaying logged-in clients.",
            ),
        }
    }

    /// Returns `None` if the connection may read now, or else a future that completes when it may.
    pub(crate) fn request_turn(
        &self,
        arbiter: usize,
        step: HandshakeStepCpuCost,
    ) -> Option<HandshakeThrottleFuture> {
        let share = self.allowances.get(arbiter)?;
        if share.try_consume(step) {
            return None;
        }
        self.waits.increment();
        Some(Box::pin(Arc::clone(share).turn(step)))
    }
}

impl Drop for HandshakeThrottle {
    fn drop(&mut self) {
        for share in &self.allowances {
            share.remaining.close();
            share.exhausted.notify_one();
        }
    }
}

// === impl HandshakeStepCpuCost ===

impl HandshakeStepCpuCost {
    fn cost(self) -> u32 {
        match self {
            Self::KeyExchange => KEY_EXCHANGE_COST,
            Self::Small => 1,
        }
    }
}

// === impl HandshakeCpuAllowance ===

impl HandshakeCpuAllowance {
    fn new() -> Self {
        Self {
            key_exchange_queue: Semaphore::new(1),
            remaining: Semaphore::new(ALLOWANCE_PER_PASS as usize),
            used: AtomicUsize::new(0),
            exhausted: Notify::new(),
            is_exhausted: AtomicBool::new(false),
        }
    }

    fn try_consume(&self, step: HandshakeStepCpuCost) -> bool {
        if step == HandshakeStepCpuCost::KeyExchange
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

    /// Waits, in FIFO order, until the CPU allowance covers an unauthenticated connection's next
    /// socket read, and deducts the cost of that read.
    async fn turn(self: Arc<Self>, step: HandshakeStepCpuCost) {
        // Acquiring cannot fail here: neither semaphore is closed while connections exist.
        let _queued = match step {
            HandshakeStepCpuCost::KeyExchange => self.key_exchange_queue.acquire().await.ok(),
            HandshakeStepCpuCost::Small => None,
        };
        self.request_refill();
        if let Ok(permit) = self.remaining.acquire_many(step.cost()).await {
            self.consume(permit);
        }
    }

    /// Deducts the cost of one socket read from the CPU allowance. If that uses the allowance up, requests a refill
    /// for the next event loop pass, because other connections may be waiting.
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

    /// Refills the CPU allowance for unauthenticated connections whenever it runs out.
    async fn refill(self: Arc<Self>) {
        while !self.remaining.is_closed() {
            self.exhausted.notified().await;
            // Before refilling, yield so that other ready tasks run and the runtime polls the
            // sockets.
            yield_now().await;
            self.is_exhausted.store(false, Ordering::Relaxed);
            self.remaining
                .add_permits(self.used.swap(0, Ordering::Relaxed));
        }
    }
}

// === impl HandshakeCpuRefillActor ===

impl Actor for HandshakeCpuRefillActor {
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
        share: Arc<HandshakeCpuAllowance>,
        steps: Vec<HandshakeStepCpuCost>,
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

    /// Simulates a busy authenticated session, which logs a `.` on each pass of the event loop.
    async fn session(share: Arc<HandshakeCpuAllowance>, log: Log) {
        while !share.remaining.is_closed() {
            log.borrow_mut().push('.');
            yield_now().await;
        }
    }

    /// Simulates one busy session and one login per entry of `handshakes`. Returns the order in
    /// which they ran, with a letter for each step of a login.
    async fn history(handshakes: Vec<Vec<HandshakeStepCpuCost>>) -> String {
        let (share, log) = (Arc::new(HandshakeCpuAllowance::new()), Log::default());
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
        let history = history(vec![vec![HandshakeStepCpuCost::KeyExchange; 3]; 4]).await;
        let handshakes = history.matches(char::is_alphabetic).count();
        assert_eq!(handshakes, 12, "{history}");
        let turns = history.split('.');
        let most = turns.map(str::len).max();
        assert_eq!(most, Some(2), "{history}");
    }

    #[tokio::test]
    async fn new_connections_are_served_in_arrival_order() {
        let history = history(vec![vec![HandshakeStepCpuCost::KeyExchange; 2]; 3]).await;
        let order = history.replace('.', "");
        // Connection `a` runs both of its steps before `b` and `c` have queued. Those two then
        // alternate.
        assert_eq!(order, "aabcbc", "{history}");
    }

    #[tokio::test]
    async fn started_handshakes_have_priority_over_new_ones() {
        let mut steps = vec![HandshakeStepCpuCost::KeyExchange];
        steps.extend([HandshakeStepCpuCost::Small; 6]);
        let history = history(vec![steps; 26]).await;
        let order = history.replace('.', "");
        let ends: Vec<_> = ('a'..='z').map(|name| order.rfind(name)).collect();
        assert!(ends.is_sorted(), "{history}");
        // At most eight handshakes overlap: each ends before the eighth one after it starts.
        for (name, later) in ('a'..='z').zip('i'..='z') {
            assert!(order.rfind(name) < order.find(later), "{history}");
        }
    }

    #[tokio::test]
    async fn small_reads_share_one_scheduler_pass() {
        let history = history(vec![vec![HandshakeStepCpuCost::Small; 20]; 4]).await;
        let turns: Vec<_> = history.split('.').map(str::len).collect();
        assert_eq!(turns.iter().sum::<usize>(), 80, "{history}");
        let most = turns.iter().max().copied();
        assert_eq!(most, Some(ALLOWANCE_PER_PASS as usize), "{history}");
    }

    #[tokio::test]
    async fn cancelled_waiter_does_not_block_the_queue() {
        let share = Arc::new(HandshakeCpuAllowance::new());
        assert!(
            share.try_consume(HandshakeStepCpuCost::KeyExchange)
                && share.try_consume(HandshakeStepCpuCost::KeyExchange)
        );
        let mut gone = Box::pin(Arc::clone(&share).turn(HandshakeStepCpuCost::KeyExchange));
        let waits = Box::pin(Arc::clone(&share).turn(HandshakeStepCpuCost::Small));
        assert!(futures_util::poll!(&mut gone).is_pending());
        drop(gone);
        tokio::select! {
            () = Arc::clone(&share).refill() => {}
            () = waits => {}
        }
    }
}
