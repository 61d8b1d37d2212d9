//! The actix message handlers of a shard, the actor that runs the accounts of one worker thread.

use std::time::Duration;

use actix::fut::wrap_future;
use actix::{Actor, AsyncContext, Context, Handler};
use bytes::Bytes;
use rookery_accounts::{self as account, AccountInput, InputSourceAndPermit};
use rookery_delivery::{ClientStanza, SessionId};
use rookery_stanza::{Condition, Jid};
use tokio::task::yield_now;

use super::message::{
    AccountLoaded, DeliveryConfirmationsWritten, FeatureIqAnswered, StoreJobsFinished,
};
use super::sessions::{BindReply, BindingSession};
use super::{
    AccountLeftNode, AccountWorkerActor, BindSession, ClientAcknowledgedMessages, CloseAccount,
    CloseAllSessions, CountSessions, FindSessionByJid, HasPendingClusterWork, ListSessions,
    NodeDown, NodesChanged, PeerMessageBatch, ReportCrashedSession, RestoreSession,
    SessionConnected, SessionDetached, SessionMovedAway, SessionMovedHere, ShardStanzaBatch,
    SubmitStanzas, SuspendSession, TICK_INTERVAL, UnbindSession,
};
use crate::metrics::QueueKindLabel;

/// The delay before stanzas are resent to another worker thread whose mailbox was full.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Minimum actor messages that a shard handles before it yields. Yielding lets sessions on the same thread write out
/// their deliveries, so that these do not pile up.
const MIN_MESSAGES_PER_TURN: usize = 64;

/// How many actor messages to handle before yielding the thread: a quarter of those queued, and at
/// least `MIN_MESSAGES_PER_TURN`.
///
/// An actor with a long queue thus gets more CPU time, so that senders reach their flow-control
/// limit before its mailbox fills.
fn messages_per_turn(waiting: i64) -> usize {
    usize::try_from(waiting / 4).map_or(MIN_MESSAGES_PER_TURN, |part| {
        part.max(MIN_MESSAGES_PER_TURN)
    })
}

impl Actor for AccountWorkerActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.run_interval(TICK_INTERVAL, |shard, context| {
            shard.handle_with(context, |shard| {
                shard.tick();
            });
        });
    }
}

impl AccountWorkerActor {
    /// Counts an actor message as dequeued from the mailbox, and handles it by running `work`.
    pub(super) fn handle_dequeued(
        &mut self,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut Self),
    ) {
        self.local.metrics.waiting.of(QueueKindLabel::Shard).add(-1);
        self.handle_with(context, work);
    }

    /// Runs `work` and all its follow-up work.
    pub(super) fn handle_with(
        &mut self,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut Self),
    ) {
        self.local.now = self.local.clock.unix_millis();
        let began = self.local.clock.now();
        self.local.refresh_hosts();
        work(self);
        self.finish();
        self.local
            .metrics
            .handling
            .observe(self.local.clock.now() - began);
        self.schedule_retry(context);
        self.yield_if_busy(context);
    }

    /// Yields to the thread's other actors after many messages. Otherwise actix drains the mailbox in one go.
    fn yield_if_busy(&mut self, context: &mut Context<Self>) {
        self.handled += 1;
        if self.handled
            >= messages_per_turn(self.local.metrics.waiting.of(QueueKindLabel::Shard).get())
        {
            self.handled = 0;
            context.wait(wrap_future(yield_now()));
        }
    }

    /// Sets the retry timer if stanzas wait for another shard or node.
    fn schedule_retry(&mut self, context: &mut Context<Self>) {
        let is_waiting = || self.local.remote.as_ref().is_some_and(|it| it.is_waiting());
        if self.has_timer || !(self.local.dispatcher.is_waiting || is_waiting()) {
            return;
        }
        self.has_timer = true;
        context.run_later(RETRY_DELAY, |shard, context| {
            shard.has_timer = false;
            shard.handle_with(context, |shard| shard.protocol().advance_remote());
        });
    }
}

impl Handler<SubmitStanzas> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, submit: SubmitStanzas, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let SubmitStanzas {
                session,
                batch,
                permit,
            } = submit;
            let sent = |stanza| ClientStanza {
                stanza,
                ingress: None,
            };
            let batch = batch.into_iter().map(sent);
            shard.protocol().submit(session, batch, Some(permit).into());
        });
    }
}

impl Handler<ShardStanzaBatch> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, hop: ShardStanzaBatch, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            shard.local.metrics.in_flight.add(-hop.messages());
            for routed in hop.0 {
                shard.receive(routed);
            }
        });
    }
}

impl Handler<BindSession> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, bind: BindSession, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let BindSession { request, answer } = bind;
            let Some(random) = random_resource() else {
                let error = Condition::InternalServerError.into();
                return drop(answer.send(Err(rookery_delivery::BindRefused(error))));
            };
            let bind = account::ResourceBindRequest {
                is_rechecked: false,
                session: request.session,
                resource: request.resource,
                random,
                params: request.params,
            };
            let binding = BindingSession {
                port: request.port,
                answer: BindReply::Local(answer),
                early: Vec::new(),
                state: Bytes::new(),
            };
            shard
                .local
                .sessions
                .binding
                .insert(request.session, binding);
            shard
                .protocol()
                .input(&request.account, AccountInput::Bind(bind), None);
        });
    }
}

impl Handler<UnbindSession> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, unbind: UnbindSession, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let UnbindSession {
                session,
                undelivered,
            } = unbind;
            let account = session.jid.bare();
            shard.protocol().input(
                &account,
                AccountInput::Unbound {
                    session,
                    undelivered,
                },
                None,
            );
        });
    }
}

impl Handler<SessionDetached> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, detached: SessionDetached, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let SessionDetached { session, waiting } = detached;
            let account = session.jid.bare();
            let session = session.id;
            shard.local.sessions.wants_suspension(session, false);
            shard
                .protocol()
                .input(&account, AccountInput::Detached { session, waiting }, None);
        });
    }
}

impl Handler<SessionConnected> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, connected: SessionConnected, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let SessionConnected(session, state) = connected;
            shard.local.sessions.wants_suspension(session.id, false);
            let input = AccountInput::Connected(session.id, state);
            shard.protocol().input(&session.jid.bare(), input, None);
        });
    }
}

impl Handler<ClientAcknowledgedMessages> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, confirmed: ClientAcknowledgedMessages, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let ClientAcknowledgedMessages { session, rows } = confirmed;
            let input = AccountInput::Confirmed {
                session: session.id,
                rows,
            };
            shard.protocol().input(&session.jid.bare(), input, None);
        });
    }
}

impl Handler<DeliveryConfirmationsWritten> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, noted: DeliveryConfirmationsWritten, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            shard.local.handle_confirmation_result(noted);
        });
    }
}

impl Handler<AccountLoaded> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, loaded: AccountLoaded, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| shard.local.loaded(loaded));
    }
}

impl Handler<StoreJobsFinished> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, written: StoreJobsFinished, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| shard.local.written(written));
    }
}

impl Handler<FeatureIqAnswered> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, replied: FeatureIqAnswered, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| shard.local.dispatcher.replied(replied));
    }
}

impl Handler<CloseAllSessions> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, close: CloseAllSessions, _: &mut Self::Context) {
        for session in self.local.sessions.local() {
            self.local.close(session, close.0);
        }
    }
}

impl Handler<CloseAccount> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, close: CloseAccount, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let CloseAccount(account, reason) = close;
            shard.protocol().close_account_anywhere(
                &account,
                reason,
                InputSourceAndPermit::default(),
            );
        });
    }
}

impl Handler<PeerMessageBatch> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, from_node: PeerMessageBatch, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            for envelope in from_node.messages {
                shard
                    .protocol()
                    .handle_peer_message(from_node.from, envelope);
            }
        });
    }
}

impl Handler<AccountLeftNode> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, moved: AccountLeftNode, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            shard.protocol().moved_at(&moved.account, moved.epoch);
        });
    }
}

impl Handler<NodesChanged> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, _: NodesChanged, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            if let Some(remote) = &mut shard.local.remote {
                remote.nodes_changed(&mut shard.local.slots);
            }
            shard.protocol().advance_remote();
        });
    }
}

impl Handler<NodeDown> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, fell: NodeDown, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let NodeDown { node, unsettled } = fell;
            shard.protocol().node_down(node, unsettled);
        });
    }
}

impl Handler<SuspendSession> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, suspend: SuspendSession, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let SuspendSession(session) = suspend;
            let account = session.jid.bare();
            shard.local.sessions.wants_suspension(session.id, true);
            shard
                .protocol()
                .input(&account, AccountInput::Suspend(session.id), None);
        });
    }
}

impl Handler<SessionMovedHere> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, arrives: SessionMovedHere, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let SessionMovedHere {
                session,
                serialized: written,
            } = arrives;
            shard.protocol().arrived(session, &written);
        });
    }
}

impl Handler<SessionMovedAway> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, leaves: SessionMovedAway, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| shard.protocol().session_left(&leaves.0));
    }
}

impl Handler<RestoreSession> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, wake: RestoreSession, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            let (account, id) = (wake.session.jid.bare(), wake.session.id);
            let mut router = shard.protocol();
            router.restore_saved(wake.session, &wake.serialized, wake.legacy_state);
            if wake.repeats_presence {
                router.input(&account, AccountInput::RepeatPresence(id), None);
            }
        });
    }
}

impl Handler<ReportCrashedSession> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, departed: ReportCrashedSession, context: &mut Self::Context) {
        self.handle_dequeued(context, |shard| {
            shard.local.dispatcher.report_lost_session(departed.0);
        });
    }
}

impl Handler<CountSessions> for AccountWorkerActor {
    type Result = usize;

    fn handle(&mut self, _: CountSessions, _: &mut Self::Context) -> usize {
        self.measure();
        if self.local.remote.is_none() {
            return self.local.sessions.ports.len();
        }
        // Skip sessions on other nodes, because those nodes count them.
        let ports = self.local.sessions.ports.values();
        ports.filter(|port| port.remote_port.is_none()).count()
    }
}

impl Handler<ListSessions> for AccountWorkerActor {
    type Result = Vec<Jid>;

    fn handle(&mut self, _: ListSessions, _: &mut Self::Context) -> Vec<Jid> {
        let local = self
            .local
            .sessions
            .ports
            .values()
            .filter(|it| it.is_local());
        local.map(|it| it.jid.clone()).collect()
    }
}

impl Handler<FindSessionByJid> for AccountWorkerActor {
    type Result = Option<SessionId>;

    fn handle(
        &mut self,
        FindSessionByJid(client): FindSessionByJid,
        _: &mut Self::Context,
    ) -> Self::Result {
        let account = self.local.slots.of(&client.bare())?;
        let registering = || account.home.queue.registration(&client);
        account
            .home
            .account
            .session_at(&client)
            .or_else(registering)
    }
}

impl Handler<HasPendingClusterWork> for AccountWorkerActor {
    type Result = bool;

    fn handle(&mut self, _: HasPendingClusterWork, _: &mut Self::Context) -> bool {
        let remote = self.local.remote.as_ref();
        remote.is_some_and(|it| it.is_sending() || it.owes_handover(&self.local.slots))
    }
}

/// An unguessable resource: 128 random bits (RFC 6120 §7.5, §7.6).
fn random_resource() -> Option<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).ok()?;
    Some(format!("{:032x}", u128::from_be_bytes(bytes)))
}

#[cfg(test)]
mod tests {
    use super::{MIN_MESSAGES_PER_TURN, messages_per_turn};

    #[test]
    fn turn_length_grows_with_the_number_of_queued_messages() {
        assert_eq!(messages_per_turn(0), MIN_MESSAGES_PER_TURN);
        assert_eq!(messages_per_turn(-1), MIN_MESSAGES_PER_TURN);
        assert_eq!(messages_per_turn(4_000), 1_000);
    }
}
