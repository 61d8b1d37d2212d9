//! Stops a node's sessions, services and accounts in order, once the sessions that can move have moved.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{ClusterSessionRestore, DomainServices, LocalSessions, SessionCloseReason};
use rookery_lifecycle::{StartStopProgressReporter, TaskScope};
use tokio::time::{sleep, timeout};

use crate::quiet::until_idle;
use crate::{AccountRouter, SessionSaver, saving};

/// How often to check whether all sessions have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait for other nodes to acknowledge everything sent to them.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the answers to push notifications.
const PUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The listeners of a node that stops. Each step has its own timeout.
pub trait ShutdownListeners {
    /// Waits until the clients' connections are closed.
    fn close_clients(&self) -> impl Future<Output = ()>;

    /// Closes the streams of components, and the s2s streams that receive stanzas.
    fn close_servers(&self) -> impl Future<Output = ()>;

    /// Sends the stanzas that are queued for other servers, and closes the remaining s2s streams.
    fn close_outbound(&self) -> impl Future<Output = ()>;
}

/// The parts of a node that its shutdown stops.
#[derive(Debug)]
pub struct Shutdown<'a> {
    /// The account actors.
    pub router: &'a AccountRouter,
    /// The store operations of the accounts.
    pub account_tasks: &'a TaskScope,
    /// The rooms and other services.
    pub services: &'a DomainServices,
    /// The node's sessions.
    pub sessions: Arc<dyn LocalSessions>,
    /// Saves the sessions that no other node can take.
    pub saver: &'a SessionSaver,
    /// Reports the step in progress.
    pub wait: &'a StartStopProgressReporter,
    /// The time for the whole shutdown. Most steps get a fifth of it.
    pub timeout: Duration,
}

/// The result of a shutdown.
#[derive(Debug, Default)]
pub struct ShutdownOutcome {
    /// The serialised sessions and the accounts' unfinished work, for [`SessionSaver::restore`].
    pub saved: Vec<u8>,
    /// The number of those sessions.
    pub saved_sessions: usize,
    /// The first step that timed out.
    pub late_step: Option<&'static str>,
}

impl Shutdown<'_> {
    /// Closes all streams and finishes the work in flight. Saves the resumable sessions unless they `have_moved`.
    ///
    /// Two waits have no timeout of their own, so the caller must bound the whole.
    pub async fn run(
        self,
        have_moved: bool,
        listeners: &impl ShutdownListeners,
    ) -> ShutdownOutcome {
        let mut outcome = ShutdownOutcome::default();
        self.wait.begin("the client streams to close");
        let bound = self.router.session_jids().await;
        let mut to_save = (!have_moved).then(|| self.saver.begin(Arc::clone(&self.sessions)));
        self.close_sessions().await;
        match &mut to_save {
            Some(to_save) => {
                if !to_save
                    .wait_until_ready(self.router, self.step_timeout())
                    .await
                {
                    self.timed_out(&mut outcome, "some clients must log in again");
                }
            }
            None => self.until_sessions_have_ended().await,
        }
        listeners.close_clients().await;
        // A notification whose answer is lost would be sent again.
        self.wait.begin("the push services to answer");
        let answers = until_idle(async || self.router.hold_notifications().await);
        drop(timeout(PUSH_TIMEOUT.min(self.step_timeout()), answers).await);
        // Components receive the clients' unavailable presence first, and the accounts still handle what bounces.
        self.wait.begin("the component and s2s streams to close");
        listeners.close_servers().await;
        self.finish_work(have_moved, &mut outcome).await;
        self.close_outbound(listeners).await;
        if let Some(to_save) = to_save {
            self.wait.begin("the sessions to be saved");
            let saved = to_save.finish(
                self.router,
                self.step_timeout(),
                bound,
                outcome.late_step.is_some(),
            );
            (outcome.saved, outcome.saved_sessions) = saved.await;
        } else if (self.router.shards.nodes.as_ref()).is_some_and(|it| !it.is_any_serving()) {
            // The other nodes have stopped meanwhile, and may have saved sessions before these had ended.
            outcome.saved = saving::encode(Vec::new(), bound, false);
        }
        outcome
            .saved
            .extend(saving::encode_handovers(self.router.handovers().await));
        outcome
    }

    fn step_timeout(&self) -> Duration {
        self.timeout / 5
    }

    async fn close_sessions(&self) {
        let reason = SessionCloseReason::SystemShutdown;
        self.router.close_all(reason).await;
    }

    async fn until_sessions_have_ended(&self) {
        while self.router.sessions().await > 0 {
            sleep(POLL_INTERVAL).await;
            // A client may have finished resource binding since the last call.
            self.close_sessions().await;
        }
    }

    /// Closes the services, and waits until the stanzas in flight are stored or forwarded.
    async fn finish_work(&self, have_moved: bool, outcome: &mut ShutdownOutcome) {
        // A room that moves waits five seconds for its stanzas, which is more than a step's usual time. If sessions are
        // saved instead, each wait must leave time for that.
        let (for_services, for_accounts) = if have_moved {
            (self.step_timeout() * 3 / 2, Duration::MAX)
        } else {
            (self.step_timeout(), self.step_timeout())
        };
        self.wait.begin("the rooms and pubsub services to close");
        if timeout(for_services, self.services.close()).await.is_err() {
            let effect = "when next loaded, those rooms resend their latest messages, and sessions drop the duplicates";
            self.timed_out(outcome, effect);
        }
        self.wait_for_peers(outcome).await;
        let waits_for_store = self.account_tasks.running() > 0;
        self.wait.begin("the stanzas in flight to be stored");
        if timeout(for_accounts, self.until_accounts_are_idle())
            .await
            .is_err()
        {
            self.timed_out(outcome, "shutdown continues and saves the sessions");
        }
        // The accounts have sent more since, and the other nodes would resend the stanzas that caused it.
        if have_moved && waits_for_store {
            self.wait_for_peers(outcome).await;
        }
    }

    async fn wait_for_peers(&self, outcome: &mut ShutdownOutcome) {
        if let Some(peers) = &self.saver.peers {
            self.wait
                .begin("the other nodes to acknowledge forwarded stanzas");
            if timeout(FLUSH_TIMEOUT, self.flush(&**peers)).await.is_err() {
                self.timed_out(outcome, "shutdown continues without their confirmation");
            }
        }
    }

    /// Closes the outbound s2s streams. That comes last, because rooms and other nodes send until their work is finished.
    async fn close_outbound(&self, listeners: &impl ShutdownListeners) {
        self.wait.begin("the outbound s2s streams to close");
        if let Some(peers) = &self.saver.peers {
            peers.stop_receiving();
        }
        self.pass_on_stanzas().await;
        listeners.close_outbound().await;
        self.pass_on_stanzas().await;
        if let Some(peers) = &self.saver.peers {
            peers.stop_acknowledging();
        }
    }

    /// Lets the stanzas, bounces and acknowledgements between actors arrive, without waiting for the store.
    async fn pass_on_stanzas(&self) {
        until_idle(async || {
            self.router.sessions().await;
            false
        })
        .await;
    }

    /// Waits until the other nodes have acknowledged all messages from this node, including those that hand its
    /// accounts over to them.
    async fn flush(&self, peers: &dyn ClusterSessionRestore) {
        let is_busy = async || self.router.waits_for_nodes().await || !peers.are_queues_empty();
        until_idle(is_busy).await;
        peers.flush().await;
        until_idle(is_busy).await;
    }

    /// Waits until the account actors have stored the undelivered stanzas of closed sessions.
    async fn until_accounts_are_idle(&self) {
        until_idle(async || {
            // A barrier: it returns once every account actor has processed its earlier messages.
            self.router.sessions().await;
            self.account_tasks.running() > 0
        })
        .await;
    }

    fn timed_out(&self, outcome: &mut ShutdownOutcome, effect: &str) {
        let step = self.wait.current().map_or("", |it| it.target);
        tracing::info!("timed out waiting for {step}; {effect}");
        outcome.late_step.get_or_insert(step);
    }
}
