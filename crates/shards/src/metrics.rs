//! The router's metrics and their labels.

pub(crate) use rookery_accounts::{Outcome, SessionState};
pub(crate) use rookery_delivery::Lost;
use rookery_delivery::StanzaKind;
use rookery_extension::Hosts;
use rookery_stanza::Kind;
use rookery_telemetry::{
    ByName, Counter, CounterFamily, CounterFamily2, Gauge, GaugeFamily, Histogram, MaxGauge,
    Registry, label,
};

label! {
    /// What finally happened to an accepted message.
    pub(crate) enum SettleOutcome("outcome") {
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
    /// The kind of state machine that is counted.
    pub(crate) enum Actor("actor") {
        /// The state machine of an account.
        Account = "account",
    }
}

label! {
    /// Why an account's state machine was restarted.
    pub(crate) enum Fault("cause") {
        /// The state machine panicked.
        Panic = "panic",
    }
}

label! {
    /// The queue whose length is measured.
    pub(crate) enum Mailbox("actor") {
        /// Batches in the mailboxes of account shards.
        Shard = "account_shard",
        /// Inputs of accounts that wait for the store; counted once a second.
        Account = "account",
        /// Stanzas for rooms and remote servers that are held during a failover or a home move.
        Service = "service",
    }
}

label! {
    /// The actor whose handling time is measured.
    pub(crate) enum HandlingActor("actor") {
        /// The actor that runs the accounts of one worker thread.
        Shard = "account_shard",
    }
}

label! {
    /// The queue that rejected an item because it was full.
    pub(crate) enum Queue("actor") {
        /// The mailbox of an account shard.
        Shard = "account_shard",
        /// The input queue of one account.
        Account = "account",
        /// The queue of a session.
        Session = "session",
        /// The queue of peer messages to another node.
        Node = "node",
        /// The stanzas for rooms and remote servers that are held during a failover or a home move.
        Service = "service",
    }
}

label! {
    /// The outcome of moving an account's home between nodes.
    pub(crate) enum HomeMove("outcome") {
        /// A home left this node.
        Left = "left",
        /// A home arrived with the complete state of its predecessor.
        Arrived = "arrived",
        /// A home started without its predecessor's state, which did not arrive in time.
        GivenUp = "given_up",
    }
}

label! {
    /// The action taken for a stanza that was sent to a node which does not have its recipient.
    pub(crate) enum StaleAction("action") {
        /// The account's home had moved, so the stanza was forwarded to the home's new node.
        PassedOn = "passed_on",
        /// The session had ended, so the stanza was returned to the home of its account.
        GivenBack = "given_back",
        /// The node went down, so the stanza was resent to the recipient's new node.
        Rerouted = "rerouted",
        /// The node went down and may have executed the request, so the request was bounced.
        Bounced = "bounced",
        /// The stanza was a carbon for a session that moved together with its home, so it was left in the archive
        /// only.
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
pub(crate) struct Metrics {
    pub(crate) sessions: ByName<Gauge, (SessionState,)>,
    pub(crate) users_online: ByName<Gauge, ()>,
    pub(crate) actors: GaugeFamily<Actor>,
    pub(crate) waiting: GaugeFamily<Mailbox>,
    /// The longest input queue of any account; sampled once a second.
    pub(crate) most_waiting: MaxGauge,
    /// The time to handle one actor message, including its follow-up work.
    pub(crate) handling: Histogram,
    pub(crate) routed: CounterFamily2<StanzaKind, Outcome>,
    pub(crate) shared: rookery_delivery::Metrics,
    pub(crate) rejected: CounterFamily<Queue>,
    pub(crate) moves: CounterFamily<HomeMove>,
    pub(crate) stale: CounterFamily<StaleAction>,
    pub(crate) restarts: CounterFamily2<Actor, Fault>,
    /// Messages that were forwarded without a copy in their sender's archive.
    pub(crate) uncopied: Counter,
    settled: CounterFamily<SettleOutcome>,
    /// Messages in transit between shards or to components, plus those in shards at the last sample.
    pub(crate) in_flight: Gauge,
}

// === impl Metrics ===

impl Metrics {
    pub(crate) fn new(registry: &Registry, hosts: &Hosts) -> Self {
        let hosts: Vec<&str> = hosts.iter().map(|host| host.name()).collect();
        Self {
            sessions: registry.by_name("sessions", "Bound sessions.", "host", &hosts),
            users_online: registry.by_name(
                "users_online",
                "Accounts with at least one session.",
                "host",
                &hosts,
            ),
            actors: registry.gauges("actors", "Accounts loaded in memory."),
            waiting: registry.gauges("mailbox_messages", "Items in the server's internal queues."),
            most_waiting: registry
                .family::<MaxGauge, (Actor,)>(
                    "mailbox_messages_max",
                    "Length of the longest account queue, rounded up to a power of two.",
                )
                .of(Actor::Account)
                .clone(),
            handling: registry
                .histograms(
                    "actor_handle_duration_seconds",
                    "Time that an actor spends on one actor message.",
                )
                .of(HandlingActor::Shard)
                .clone(),
            routed: registry.counters2("route_total", "Routed stanzas, by kind and outcome."),
            shared: rookery_delivery::Metrics::of(registry),
            rejected: registry.counters(
                "mailbox_rejected_total",
                "Rejections because an internal queue was full, by queue.",
            ),
            moves: registry.counters(
                "home_moves_total",
                "Account homes that moved between nodes, by outcome.",
            ),
            stale: registry.counters(
                "route_stale_total",
                "Stanzas sent to a node that no longer had their recipient, by action taken.",
            ),
            restarts: registry.counters2(
                "actor_restarts_total",
                "Account state machines restarted after a panic.",
            ),
            uncopied: registry.counter(
                "archive_copies_lost_total",
                "Messages missing from their sender's archive because the store failed.",
            ),
            settled: registry.counters(
                "messages_settled_total",
                "Messages that were delivered, stored, forwarded, bounced or dropped, by outcome.",
            ),
            in_flight: registry.gauge(
                "messages_in_flight",
                "Messages accepted and not yet delivered, stored, forwarded, bounced or dropped.",
            ),
        }
    }

    /// Adjusts the number of a host's sessions in this state.
    pub(crate) fn session(&self, host: &str, state: SessionState, change: i64) {
        self.sessions.of(host).of(state).add(change);
    }

    /// Adjusts the number of a host's accounts that have a session.
    pub(crate) fn online(&self, host: &str, change: i64) {
        self.users_online.of(host).get(()).add(change);
    }

    /// Counts an accepted message.
    pub(crate) fn accept(&self) {
        self.shared.accept(1);
    }

    /// Counts a lost message.
    pub(crate) fn lose(&self, reason: Lost) {
        self.shared.lose(reason, 1);
    }

    /// Counts the routing outcome of a stanza, such as delivered, stored or bounced.
    pub(crate) fn settle(&self, kind: Kind, outcome: Outcome) {
        self.routed.of(kind.into(), outcome).increment();
        if let Kind::Message(_) = kind {
            self.settled.of(outcome.into()).increment();
        }
    }

    /// Counts stanzas that were forwarded to another node.
    pub(crate) fn passed_on(&self, stanzas: Option<(Kind, i64)>) {
        if let Some((kind, count)) = stanzas {
            (0..count).for_each(|_| self.settle(kind, Outcome::Node));
        }
    }

    /// The numbers of messages that were accepted, fully processed, are in flight, and were lost.
    #[cfg(test)]
    pub(crate) fn ledger(&self) -> (u64, u64, i64, u64) {
        use rookery_telemetry::Label;
        let settled = SettleOutcome::VALUES
            .iter()
            .map(|&outcome| self.settled.of(outcome).get())
            .sum();
        let (accepted, lost) = self.shared.accepted_and_lost();
        (accepted, settled, self.in_flight.get(), lost)
    }
}

impl From<Outcome> for SettleOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Local | Outcome::Component => Self::Delivered,
            Outcome::Offline => Self::Stored,
            Outcome::Node => Self::Node,
            Outcome::Bounced => Self::Bounced,
            Outcome::Dropped => Self::Dropped,
        }
    }
}
