//! What the router counts.

pub(crate) use rookery_accounts::{Outcome, SessionState};
pub(crate) use rookery_delivery::Lost;
use rookery_delivery::StanzaKind;
use rookery_extension::Hosts;
use rookery_stanza::Kind;
use rookery_telemetry::{
    ByName, Counter, CounterFamily, CounterFamily2, Gauge, GaugeFamily, Highest, Histogram,
    Registry, label,
};

label! {
    /// How a message was settled.
    pub(crate) enum Settled("outcome") {
        /// Handed to a session, or written to a component.
        Delivered = "delivered",
        /// Kept for an account that is away.
        Stored = "stored",
        /// Posted to another node, which takes responsibility for it.
        Node = "node",
        /// Returned with an error.
        Bounced = "bounced",
        /// Ignored, as a standard demands or allows.
        Dropped = "dropped_policy",
    }
}

label! {
    /// What is in memory, or failed and began anew.
    pub(crate) enum Actor("actor") {
        /// An account.
        Account = "account",
    }
}

label! {
    /// Why it failed.
    pub(crate) enum Fault("cause") {
        /// A mistake of the program.
        Panic = "panic",
    }
}

label! {
    /// What waits.
    pub(crate) enum Mailbox("actor") {
        /// Batches in the mailboxes of account shards.
        Shard = "account_shard",
        /// Inputs of accounts that wait for the store; counted once a second.
        Account = "account",
        /// Stanzas for rooms and other servers that wait while a node falls or their home moves.
        Service = "service",
    }
}

label! {
    /// Who handles messages.
    pub(crate) enum Handles("actor") {
        /// The home of a part of the accounts.
        Shard = "account_shard",
    }
}

label! {
    /// Whose queue was full.
    pub(crate) enum Queue("actor") {
        /// The mailbox of an account shard.
        Shard = "account_shard",
        /// The inputs that wait for one account.
        Account = "account",
        /// The queue of a session.
        Session = "session",
        /// The peer messages to another node.
        Node = "node",
        /// What is for rooms and other servers while a node falls or their home moves.
        Service = "service",
    }
}

label! {
    /// What became of the homes of accounts that went from one node to another.
    pub(crate) enum HomeMove("outcome") {
        /// One left this node.
        Left = "left",
        /// One came, and with it all that the former home knew.
        Arrived = "arrived",
        /// One came, and began without what the former home knew, since that did not come in time.
        GivenUp = "given_up",
    }
}

label! {
    /// What becomes of a stanza that went to a node where its recipient was not, or is not any more.
    pub(crate) enum Stale("action") {
        /// The home of the account is elsewhere by now: posted to that node.
        PassedOn = "passed_on",
        /// The session has ended: returned to the home of its account.
        GivenBack = "given_back",
        /// The node is gone: sent where the recipient is now.
        Rerouted = "rerouted",
        /// The node is gone, and may have answered the request: returned with an error.
        Bounced = "bounced",
        /// A copy for a session that went to another node in the same moment as its home: in the archive only.
        Archived = "archived",
    }
}

/// The router's metrics.
///
/// Every `<message/>` that enters, sent by a client, made by the server (an error), or returned by a
/// session that ended, is accepted once and settled or lost once: accepted = settled + in flight + lost. Each is
/// counted where it happens; what is in flight, where it lies: in mailboxes, by whoever puts it in and takes it
/// out; in a shard, once a second.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(crate) sessions: ByName<Gauge, (SessionState,)>,
    pub(crate) users_online: ByName<Gauge, ()>,
    pub(crate) actors: GaugeFamily<Actor>,
    pub(crate) waiting: GaugeFamily<Mailbox>,
    /// The most inputs that wait for one account; seen once a second.
    pub(crate) most_waiting: Highest,
    /// How long one message of an actor takes, with all that comes of it.
    pub(crate) handling: Histogram,
    pub(crate) routed: CounterFamily2<StanzaKind, Outcome>,
    pub(crate) shared: rookery_delivery::Metrics,
    pub(crate) rejected: CounterFamily<Queue>,
    pub(crate) moves: CounterFamily<HomeMove>,
    pub(crate) stale: CounterFamily<Stale>,
    pub(crate) restarts: CounterFamily2<Actor, Fault>,
    /// Messages that went their way without a copy in the archive of their sender.
    pub(crate) uncopied: Counter,
    settled: CounterFamily<Settled>,
    /// Messages on their way between shards, and to components; of those in a shard, as many as there were when it
    /// last looked.
    pub(crate) in_flight: Gauge,
}

// === impl Metrics ===

impl Metrics {
    pub(crate) fn new(registry: &Registry, hosts: &Hosts) -> Self {
        let hosts: Vec<&str> = hosts.iter().map(|host| host.name()).collect();
        Self {
            sessions: registry.by_name("sessions", "How many resources are bound?", "host", &hosts),
            users_online: registry.by_name(
                "users_online",
                "How many accounts have a session?",
                "host",
                &hosts,
            ),
            actors: registry.gauges("actors", "How many are in memory?"),
            waiting: registry.gauges("mailbox_messages", "How much waits inside of the server?"),
            most_waiting: registry
                .family::<Highest, (Actor,)>(
                    "mailbox_messages_max",
                    "How much waits where most does, rounded up to a power of two?",
                )
                .of(Actor::Account)
                .clone(),
            handling: registry
                .histograms(
                    "actor_handle_duration_seconds",
                    "How long does an actor work on one message?",
                )
                .of(Handles::Shard)
                .clone(),
            routed: registry.counters2("route_total", "What becomes of stanzas?"),
            shared: rookery_delivery::Metrics::of(registry),
            rejected: registry.counters(
                "mailbox_rejected_total",
                "Whose queue was full when something came?",
            ),
            moves: registry.counters(
                "home_moves_total",
                "What became of the homes of accounts that went from one node to another?",
            ),
            stale: registry.counters(
                "route_stale_total",
                "What becomes of stanzas that went to a node where their recipient was not any more?",
            ),
            restarts: registry.counters2(
                "actor_restarts_total",
                "What failed by a mistake of the server and began anew?",
            ),
            uncopied: registry.counter(
                "archive_copies_lost_total",
                "How many messages have no copy in the archive of their sender, since the store failed?",
            ),
            settled: registry.counters("messages_settled_total", "How did messages leave?"),
            in_flight: registry.gauge(
                "messages_in_flight",
                "Messages accepted and not yet settled",
            ),
        }
    }

    /// A session of a host is in this state from now on, or is no longer.
    pub(crate) fn session(&self, host: &str, state: SessionState, change: i64) {
        self.sessions.of(host).of(state).add(change);
    }

    /// Accounts of a host got their first session, or lost their last.
    pub(crate) fn online(&self, host: &str, change: i64) {
        self.users_online.of(host).get(()).add(change);
    }

    /// A message entered.
    pub(crate) fn accept(&self) {
        self.shared.accept(1);
    }

    /// A message was lost.
    pub(crate) fn lose(&self, reason: Lost) {
        self.shared.lose(reason, 1);
    }

    /// A stanza of this kind has left.
    pub(crate) fn settle(&self, kind: Kind, outcome: Outcome) {
        self.routed.of(kind.into(), outcome).increment();
        if let Kind::Message(_) = kind {
            self.settled.of(outcome.into()).increment();
        }
    }

    /// So many stanzas of this kind were posted to another node.
    pub(crate) fn passed_on(&self, stanzas: Option<(Kind, i64)>) {
        if let Some((kind, count)) = stanzas {
            (0..count).for_each(|_| self.settle(kind, Outcome::Node));
        }
    }

    /// Accepted, settled, in flight and lost, for tests of the ledger.
    #[cfg(test)]
    pub(crate) fn ledger(&self) -> (u64, u64, i64, u64) {
        use rookery_telemetry::Label;
        let settled = Settled::VALUES
            .iter()
            .map(|&outcome| self.settled.of(outcome).get())
            .sum();
        let (accepted, lost) = self.shared.accepted_and_lost();
        (accepted, settled, self.in_flight.get(), lost)
    }
}

impl From<Outcome> for Settled {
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
