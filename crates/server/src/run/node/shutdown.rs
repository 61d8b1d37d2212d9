//! Stops a node in order. Each step shows in its wait status; `shutdown.timeout_seconds` bounds them all.

use std::time::Duration;

use rookery_c2s::Listener;
use rookery_delivery::Close;
use rookery_shards::SessionsToSave;
use rookery_web::State;
use tokio::time::timeout;

use super::Node;
use crate::run::context::NodeContext;
use crate::run::drained::Drained;
use crate::run::quiet::until_quiet;
use crate::run::saved_sessions;

/// How often the remaining sessions and connections are counted.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long the tasks of a scope get to end by themselves.
const TASK_GRACE: Duration = Duration::from_secs(1);

// === impl Node ===

impl Node {
    /// The node is about to end, and not ready from now on. For how long clients are still to be let in, whom somebody sends
    /// here who has not noticed.
    pub(in crate::run) fn retire(&self) -> Duration {
        let NodeContext { health, clock, .. } = &self.context;
        health.enter(State::Draining);
        if let Some(cluster) = &self.cluster {
            cluster.node.report_stopping();
        }
        let grace = Duration::from_secs(self.config().shutdown.grace_seconds);
        if health.is_watched(clock.now()) {
            grace
        } else {
            Duration::ZERO
        }
    }

    /// Ends the node: nobody is let in any more, other nodes get what they can go on with, the rest of the clients are told,
    /// what is under way is finished, the store is closed.
    pub(in crate::run) async fn stop(&mut self) {
        let arbiters = std::mem::take(&mut self.arbiters);
        let NodeContext {
            health,
            scopes,
            control,
            ..
        } = &self.context;
        let wait = health.wait();
        // Where nobody has retired it.
        health.enter(State::Draining);
        self.drain.start();
        let are_elsewhere = match &self.handover {
            Some(handover) => handover.leave().await,
            None => false,
        };
        let share = Duration::from_secs(self.config().shutdown.timeout_seconds) / 5;
        let asleep = self.close_streams(are_elsewhere, share).await;
        self.settle(asleep, share).await;
        if let Some(cluster) = &self.cluster {
            wait.begin("the cluster to record the end of this run");
            cluster.leave().await;
        }
        wait.begin("the worker threads to stop");
        // Waiting for threads must stop neither the clock of the end nor its signals.
        if let Err(error) = control.spawn_blocking(move || arbiters.stop()).await {
            tracing::error!(%error, "waiting for the arbiters failed");
        }
        wait.begin("the store to finish its writes");
        self.stores.close().await;
        health.enter(State::Stopped);
        wait.begin("the operations listener to close");
        if let Some(ops) = self.ops.take() {
            ops.stop().await;
        }
        wait.end();
        scopes.own.close(Duration::ZERO).await;
        tracing::info!("ended");
    }

    /// Closes the streams of clients, components and other servers. Returns the sessions to save, unless other nodes have them.
    async fn close_streams(&self, are_elsewhere: bool, within: Duration) -> Option<SessionsToSave> {
        self.wait().begin("the client streams to close");
        let local_sessions = self.listening.local_sessions();
        let mut asleep = (!are_elsewhere).then(|| self.saved_sessions.begin(local_sessions));
        self.router.close_all(Close::SystemShutdown).await;
        if let Some(asleep) = &mut asleep {
            asleep.gather(&self.router, within).await;
        }
        self.clients_gone(asleep.is_some()).await;
        self.wait().begin("the component and s2s streams to close");
        // After the clients, so that components hear that these are gone.
        self.component.stop(self.close_timeout()).await;
        // The homes are still there for what does not arrive.
        self.context.servers.stop(self.close_timeout()).await;
        let scopes = &self.context.scopes;
        scopes.listeners.close(TASK_GRACE).await;
        scopes.servers.close(TASK_GRACE).await;
        scopes.admin.close(TASK_GRACE).await;
        asleep
    }

    /// Waits until the stanzas in flight are stored or forwarded, and saves the sessions.
    async fn settle(&self, asleep: Option<SessionsToSave>, within: Duration) {
        self.wait().begin("the rooms and pubsub services to close");
        if timeout(within, self.context.services.close())
            .await
            .is_err()
        {
            tracing::info!("some rooms did not close in time, and will resend their last messages");
        }
        if let Some(handover) = &self.handover {
            self.wait()
                .begin("the other nodes to acknowledge forwarded stanzas");
            handover.finish().await;
        }
        self.wait().begin("the store to take the stanzas in flight");
        // Otherwise the timeout of the whole shutdown applies.
        let limit = if asleep.is_some() {
            within
        } else {
            Duration::MAX
        };
        if timeout(limit, self.homes_quiet()).await.is_err() {
            tracing::info!("not all is settled that clients have sent");
        }
        if let Some(handover) = &self.handover {
            handover.end();
        }
        if let Some(asleep) = asleep {
            self.wait().begin("the sessions to be saved");
            self.hibernate(asleep, within).await;
        }
        self.context.scopes.accounts.close(TASK_GRACE).await;
    }

    /// Waits until all sessions have ended that do not fall asleep, and their streams are closed. A client that has not
    /// logged in, or does not close its side, is waited for no longer than the close of a stream may take.
    async fn clients_gone(&self, are_asleep: bool) {
        while !are_asleep && self.router.sessions().await > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
            // One may have been binding.
            self.router.close_all(Close::SystemShutdown).await;
        }
        let close_timeout = self.close_timeout();
        let closed = async {
            while self.listening.connections() > 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(close_timeout, closed).await.is_err() {
            tracing::info!(
                connections = self.listening.connections(),
                "not waiting for the rest"
            );
        }
        if let Some(web) = &self.web {
            web.stop().await;
            let clients = self.listening.web();
            clients.bound(Listener::Websocket, false);
            clients.bound(Listener::Bosh, false);
        }
    }

    /// Keeps the sessions whose clients may come back when the node does.
    async fn hibernate(&self, asleep: SessionsToSave, within: Duration) {
        let (contents, count) = asleep.finish(within).await;
        if count == 0 {
            return;
        }
        let directory = self.context.directory.clone();
        let keep = move || saved_sessions::keep(&directory, &contents);
        match self.context.control.spawn_blocking(keep).await {
            Ok(Ok(())) => {
                Drained::of(&self.context.registry).kept(count);
                tracing::info!(count, "sessions are kept until the node is back");
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "sessions are lost: their clients log in anew");
            }
            Err(error) => tracing::error!(%error, "sessions are lost: their clients log in anew"),
        }
    }

    /// How long the close of a stream may take.
    fn close_timeout(&self) -> Duration {
        Duration::from_secs(self.config().stream.close_timeout_seconds)
    }

    /// Waits until the homes have kept what their sessions gave back: no task of theirs runs, and asking
    /// every home, which answers after all that was sent to it before, brings no new one forth.
    async fn homes_quiet(&self) {
        until_quiet(async || {
            self.router.sessions().await;
            self.context.scopes.accounts.running() > 0
        })
        .await;
    }
}
