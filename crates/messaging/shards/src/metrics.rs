//! The router's metrics and their labels.

pub(crate) use rookery_accounts::{RoutingOutcome, SessionStateLabel};
pub(crate) use rookery_delivery::MessageLossReason;
use rookery_delivery::StanzaKind;
use rookery_extension::VirtualHosts;
use rookery_stanza::BareJid;
use rookery_stanza::StanzaType;
use rookery_telemetry::{
    Counter, CounterFamily, CounterFamily2, DynamicLabelMetric, Fault, FaultMonitor, Gauge,
    GaugeFamily, Histogram, MaxGauge, MetricRegistry, label,
};

const SESSIONS_HELP: &str = "Sessions with a bound resource. `inactive`: the client has declared itself \
    inactive (XEP-0352). `detached`: the connection is lost, but the client can still \
    resume (XEP-0198).";
const MAILBOX_MESSAGES_HELP: &str = "Items in internal queues. `account_shard`: batches of stanzas waiting for a \
    worker thread. `account`: stanzas and events waiting for an account's store \
    operation. `service`: stanzas held while a room or an s2s stream moves to another \
    node.";
const MAILBOX_MESSAGES_MAX_HELP: &str = "Most stanzas and events queued for any one account, rounded up to a power of \
    two.";
const ACTOR_HANDLE_DURATION_SECONDS_HELP: &str = "Time that an actor takes to handle one item from its mailbox. \
    `account_shard`: the actor that runs all accounts of one worker thread.";
const ROUTE_HELP: &str = "Routed stanzas. `local`: delivered to a session, or answered by the server. \
    `component`: sent to a component. `offline`: stored for an offline account. \
    `node`: forwarded to another node. `bounced`: returned with an error. \
    `dropped_policy`: dropped silently, as a standard requires or allows.";
const MAILBOX_REJECTED_HELP: &str = "Items rejected by a full internal queue. `account_shard`: the queue of a worker \
    thread. `account`, `session`: that of one account or session. `node`: the queue \
    to another node. `service`: stanzas held while a room or an s2s stream moves to \
    another node.";
const HOME_MOVES_HELP: &str = "Moves of an account's home (its in-memory owner) between nodes. `left`: moved \
    away from this node. `arrived`: moved here. `given_up`: moved here, but the state \
    of some of the account's sessions did not arrive in time, so the home started \
    without it.";
const ROUTE_STALE_HELP: &str = "Stanzas sent to a node that had lost their recipient. `passed_on`: forwarded to \
    the account's new node. `given_back`: the session had ended; returned to its \
    account. `rerouted`: resent after the node died. `bounced`: an IQ that a dead \
    node may have run. `archived`: a carbon left to the archive.";
const MESSAGES_SETTLED_HELP: &str = "Messages that this node has finished handling. `stored`: for an offline account. \
    `node`: forwarded to another node. `bounced`: returned to the sender with an \
    error. `dropped_policy`: dropped silently, as a standard requires or allows.";

label! {
    /// What finally happened to an accepted message.
    pub(crate) enum MessageOutcomeLabel("outcome") {
        /// Delivered to a session, or written to a component.
        Delivered = "delivered",
        /// Stored for an offline account.
        Stored = "stored",
        /// Forwarded to another node, which takes responsibility for the message.
        Node = "node",
        /// Returned to the sender with an error.
        Bounced = "bounced",
        /// Dropped silently, as a standard requires or allows.
        Dropped = "dropped_policy",
    }
}

label! {
    /// Metric label for the kind of state machine that a count, queue length or restart refers to.
    pub(crate) enum StateMachineLabel("actor") {
        /// The state machine of an account.
        Account = "account",
    }
}

label! {
    /// Why an account's state machine was restarted.
    pub(crate) enum RestartCause("cause") {
        /// The state machine panicked.
        Panic = "panic",
    }
}

label! {
    /// The queue whose length is measured.
    pub(crate) enum QueueKindLabel("actor") {
        /// Batches of stanzas in the mailboxes of the account actors (one per worker thread).
        Shard = "account_shard",
        /// The accounts' input queues, in which inputs wait for the store. Sampled once a second.
        Account = "account",
        /// Stanzas that are held back while their room or remote domain moves to another node, as
        /// in a failover.
        Service = "service",
    }
}

label! {
    /// The actor whose handling time is measured.
    pub(crate) enum TimedActorLabel("actor") {
        /// The actor that runs the accounts of one worker thread.
        Shard = "account_shard",
    }
}

label! {
    /// The queue that rejected an item because it was full.
    pub(crate) enum FullQueueLabel("actor") {
        /// The mailbox of the actor that runs one worker thread's accounts.
        Shard = "account_shard",
        /// The input queue of one account.
        Account = "account",
        /// The queue of a session.
        Session = "session",
        /// The queue of peer messages to another node.
        Node = "node",
        /// Stanzas that are held back while their room or remote domain moves to another node, as
        /// in a failover.
        Service = "service",
    }
}

label! {
    /// The outcome of moving an account from one node to another.
    pub(crate) enum AccountMigrationOutcome("outcome") {
        /// An account moved away from this node.
        Left = "left",
        /// An account moved to this node, and received the state of all its sessions.
        Arrived = "arrived",
        /// An account moved to this node, and started without some session state, which did not
        /// arrive in time.
        TimedOut = "given_up",
    }
}

label! {
    /// The action taken for a stanza that was sent to a node which does not have its recipient.
    pub(crate) enum StaleRouteAction("action") {
        /// The account had moved, so the stanza was forwarded to the account's new node.
        Forwarded = "passed_on",
        /// The session had ended, so the stanza was returned to the actor of its account.
        Returned = "given_back",
        /// The node went down, so the stanza was resent to the recipient's new node.
        Rerouted = "rerouted",
        /// The node went down and may have executed the request, so the request was bounced.
        Bounced = "bounced",
        /// The stanza was an unsent carbon for a session that moved to another node with its
        /// account. It was dropped, because the client can find the message in the archive.
        Archived = "archived",
    }
}

/// The router's metrics.
///
/// Every `<message/>` is accepted once, and then either lost or *settled* (delivered, stored, forwarded, bounced or
/// dropped): accepted = settled + in flight + lost. That covers messages from clients, errors made by the server, and
/// messages returned by ended sessions. Messages in flight are counted on entering and leaving a mailbox, and once a
/// second inside a shard.
#[derive(Clone, Debug)]
pub(crate) struct RouterMetrics {
    pub(crate) sessions: DynamicLabelMetric<Gauge, (SessionStateLabel,)>,
    pub(crate) users_online: DynamicLabelMetric<Gauge, ()>,
    pub(crate) actors: GaugeFamily<StateMachineLabel>,
    pub(crate) waiting: GaugeFamily<QueueKindLabel>,
    /// The longest input queue of any account; sampled once a second.
    pub(crate) longest_queue: MaxGauge,
    pub(crate) backlogged: Gauge,
    pub(crate) untaken_notifications: Gauge,
    pub(crate) abandoned_notifications: Counter,
    push_service: FaultMonitor,
    /// The time to handle one actor message, including its follow-up work.
    pub(crate) handling: Histogram,
    pub(crate) routed: CounterFamily2<StanzaKind, RoutingOutcome>,
    pub(crate) shared: rookery_delivery::DeliveryMetrics,
    pub(crate) rejected: CounterFamily<FullQueueLabel>,
    pub(crate) moves: CounterFamily<AccountMigrationOutcome>,
    pub(crate) stale: CounterFamily<StaleRouteAction>,
    pub(crate) restarts: CounterFamily2<StateMachineLabel, RestartCause>,
    /// Messages that were forwarded without a copy in their sender's archive.
    pub(crate) archive_copies_lost: Counter,
    settled: CounterFamily<MessageOutcomeLabel>,
    /// Gauge of the messages being routed. Counts those on their way to another thread or a
    /// component, plus those that were in accounts' queues when these were last sampled.
    pub(crate) in_flight: Gauge,
}

// === impl RouterMetrics ===

impl RouterMetrics {
    /// Counts a stanza that is refused because too many wait for this account.
    pub(crate) fn count_full_account_queue(&self, account: &BareJid) {
        tracing::debug!(full_account = %account, "stanza refused: the account's queue is full");
        self.rejected.of(FullQueueLabel::Account).increment();
    }

    pub(crate) fn new(registry: &MetricRegistry, hosts: &VirtualHosts) -> Self {
        let sessions = registry.dynamic_family("sessions", SESSIONS_HELP, "host");
        let users_online = registry.dynamic_family(
            "users_online",
            "Accounts with at least one session.",
            "host",
        );
        for host in hosts.iter().map(|host| host.name()).chain(["other"]) {
            drop((sessions.of(host), users_online.of(host)));
        }
        Self {
sessions, users_online,
            actors: registry.gauges("actors", "Accounts loaded in memory."),
            waiting: registry.gauges("mailbox_messages", MAILBOX_MESSAGES_HELP),
            push_service: FaultMonitor::of(registry, Fault::PushService),
            untaken_notifications: registry.gauge("push_waiting_notifications", "Push notifications that their services have not taken yet."),
            abandoned_notifications: registry.counter("push_abandoned_notifications_total", "Push notifications that were given up before their services had taken them."),
            backlogged: registry.gauge("sessions_backlogged", "Sessions whose one-to-one messages wait in the account's log for a slow or sleeping client."),
longest_queue: registry
                .family::<MaxGauge, (StateMachineLabel,)>(
                    "mailbox_messages_max",
                    MAILBOX_MESSAGES_MAX_HELP,
                )
                .of(StateMachineLabel::Account)
                .clone(),
            handling: registry
                .histograms(
                    "actor_handle_duration_seconds",
                    ACTOR_HANDLE_DURATION_SECONDS_HELP,
                )
                .of(TimedActorLabel::Shard)
                .clone(),
            routed: registry.counters2("route_total", ROUTE_HELP),
            shared: rookery_delivery::DeliveryMetrics::of(registry),
            rejected: registry.counters("mailbox_rejected_total", MAILBOX_REJECTED_HELP),
            moves: registry.counters("home_moves_total", HOME_MOVES_HELP),
            stale: registry.counters("route_stale_total", ROUTE_STALE_HELP),
            restarts: registry.counters2(
                "actor_restarts_total",
                "Times that an account's in-memory state was restarted after a panic.",
            ),
            archive_copies_lost: registry.counter(
                "archive_copies_lost_total",
                "Messages missing from their sender's archive because the store failed.",
            ),
            settled: registry.counters("messages_settled_total", MESSAGES_SETTLED_HELP),
            in_flight: registry.gauge(
                "messages_in_flight",
                "Messages accepted and not yet delivered, stored, forwarded, bounced or dropped.",
            ),
        }
    }

    /// Adjusts the number of a host's sessions in this state.
    pub(crate) fn session(&self, host: &str, state: SessionStateLabel, change: i64) {
        self.sessions.of(host).of(state).add(change);
    }

    /// Adjusts the number of a host's accounts that have a session.
    pub(crate) fn online(&self, host: &str, change: i64) {
        self.users_online.of(host).get(()).add(change);
    }

    /// Counts push notifications that an account has given up.
    pub(crate) fn count_abandoned(&self, account: &BareJid, count: usize) {
        self.abandoned_notifications.add(count as u64);
        self.push_service
            .failed_for(account, "notifications are given up without an answer");
    }

    /// Counts an accepted message.
    pub(crate) fn count_accepted(&self) {
        self.shared.count_accepted(1);
    }

    /// Counts a lost message.
    pub(crate) fn count_lost(&self, reason: MessageLossReason) {
        self.shared.count_lost(reason, 1);
    }

    /// Counts the routing outcome of a stanza, such as delivered, stored or bounced.
    pub(crate) fn settle(&self, kind: StanzaType, outcome: RoutingOutcome) {
        self.routed.of(kind.into(), outcome).increment();
        if let StanzaType::Message(_) = kind {
            self.settled.of(outcome.into()).increment();
        }
    }

    /// Counts stanzas that were forwarded to another node.
    pub(crate) fn count_forwarded(&self, stanzas: Option<(StanzaType, i64)>) {
        if let Some((kind, count)) = stanzas {
            (0..count).for_each(|_| self.settle(kind, RoutingOutcome::Node));
        }
    }

    /// Returns four message counts: accepted, fully processed, in flight and lost.
    #[cfg(test)]
    pub(crate) fn ledger(&self) -> (u64, u64, i64, u64) {
        use rookery_telemetry::MetricLabel;
        let settled = MessageOutcomeLabel::VALUES
            .iter()
            .map(|&outcome| self.settled.of(outcome).get())
            .sum();
        let (accepted, lost) = self.shared.accepted_and_lost();
        (accepted, settled, self.in_flight.get(), lost)
    }
}

impl From<RoutingOutcome> for MessageOutcomeLabel {
    fn from(outcome: RoutingOutcome) -> Self {
        match outcome {
            RoutingOutcome::Local | RoutingOutcome::Component => Self::Delivered,
            RoutingOutcome::Offline => Self::Stored,
            RoutingOutcome::Node => Self::Node,
            RoutingOutcome::Bounced => Self::Bounced,
            RoutingOutcome::Dropped => Self::Dropped,
        }
    }
}
