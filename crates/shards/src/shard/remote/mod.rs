//! Accounts whose homes are on other nodes, and homes here whose accounts have sessions elsewhere.
//!
//! On each node everything about an account goes through one shard. If the home is on another node, the shard posts to it what
//! the account's sessions here say and what anybody here sends to the account. With one node there is nothing of this.
//!
//! **A home that has moved** gives back what it has not begun. Whoever sent it waits for that, and posts it to the next home
//! before anything later: so the order of what one node sends to one account never changes. `homes` does this for the sender,
//! `leaving` for the home.
//!
//! **A home that begins** reads the store, and waits until each node where the account has sessions has registered them:
//! `registering`.
//!
//! `messages` turns inputs of accounts into peer messages and back, and `returned` those that come back. `sessions` is about
//! sessions that live elsewhere, each by its `far_session`; `local_sessions` about those that live here and have their homes
//! elsewhere.

mod far_session;
mod homes;
mod leaving;
mod local_sessions;
mod messages;
mod registering;
mod releasing;
mod returned;
mod sessions;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use rookery_accounts::{Cause, Ingress, Input, Inputs};
use rookery_delivery::{
    Close, InFlight, NodeId, Nodes, PeerMessage, Permit, Services, SessionId, Source,
};
use rookery_homes::Returns;
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;

use super::LocalHomes;
use super::slots::Slots;
use crate::metrics::Metrics;

pub(super) use far_session::FarSession;
use homes::RemoteHome;
use releasing::Released;

/// Takes the inputs of accounts to their homes, here or on other nodes, and moves homes.
///
/// It calls the local homes, and they never call it. Its state is [`Remote`], which they consult.
pub(super) struct NodeProtocol<'a> {
    pub(super) local: &'a mut LocalHomes,
}

/// What a shard knows of other nodes.
pub(super) struct Remote {
    nodes: Arc<dyn Nodes>,
    services: Services,
    clock: Clock,
    metrics: Metrics,
    /// What messages are recognised by that clients here send to homes elsewhere.
    ingress: Ingress,
    /// The homes on other nodes that were written to of late, or that have sessions here.
    homes: HashMap<BareJid, RemoteHome>,
    /// What the sessions of an account send, until all has arrived that they sent by its former home.
    behind: BTreeMap<BareJid, Behind>,
    /// Homes here that leave, or may have to.
    leaving: BTreeSet<BareJid>,
    /// Homes here that wait until sessions have registered.
    gathering: BTreeSet<BareJid>,
    /// What goes back to its senders at the end of the message in hand.
    pub(super) returns: Returns,
    /// Accounts whose homes wait for the sessions here to register, also when there are none.
    asked: BTreeSet<BareJid>,
    /// Nodes that are gone: what still comes from them is nothing to anybody.
    fallen: BTreeSet<NodeId>,
    /// When the last of them was declared dead.
    pub(super) last_failover: Option<Instant>,
    /// Sessions that homes here have let go, and where those live that do so elsewhere.
    released: Vec<Released>,
    /// Accounts whose sessions shall end when it is known where their homes are.
    closing: Vec<(BareJid, Close)>,
    /// Sessions whose homes are elsewhere and for whose clients much waits; whether their homes know.
    crowded: Vec<(SessionId, bool)>,
}

/// What the sessions of an account have sent after its home moved. Their credit bounds it.
#[derive(Debug, Default)]
struct Behind {
    /// What they sent by former homes.
    former: Vec<InFlight>,
    waiting: Inputs,
}

/// Where something about an account goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    /// The home is here.
    Here,
    /// The home is there.
    There(NodeId),
    /// Something earlier may come back, and goes first.
    Waits,
    /// It came from another node, and the home is elsewhere: that node sends it there.
    Back,
}

// === impl Remote ===

impl Remote {
    /// `ingress` is a number that nobody else has.
    pub(super) fn new(
        nodes: Arc<dyn Nodes>,
        services: Services,
        clock: Clock,
        metrics: Metrics,
        ingress: u64,
    ) -> Self {
        Self {
            nodes,
            services,
            clock,
            metrics,
            ingress: Ingress::new(ingress),
            homes: HashMap::new(),
            behind: BTreeMap::new(),
            leaving: BTreeSet::new(),
            gathering: BTreeSet::new(),
            returns: Returns::default(),
            asked: BTreeSet::new(),
            fallen: BTreeSet::new(),
            last_failover: None,
            released: Vec::new(),
            closing: Vec::new(),
            crowded: Vec::new(),
        }
    }

    /// Where an input for an account goes.
    fn location(&mut self, account: &BareJid, source: Source, slots: &mut Slots) -> Location {
        if source == Source::Here
            && let Some(location) = self.known_location(account)
        {
            return location;
        }
        if let Source::Node { node, .. } = source
            && self.returns.is_returning(node, account)
        {
            return Location::Back;
        }
        let there = self.nodes.home(account);
        // What was for a home that has moved goes to the next one with the rest, in order.
        if slots.find(account).is_some() {
            if there.is_some() {
                self.see_whether_it_leaves(account, slots);
            }
            return Location::Here;
        }
        match (there, source) {
            (None, _) => Location::Here,
            (Some(node), Source::Here) => Location::There(node),
            (Some(_), Source::Node { .. }) => Location::Back,
        }
    }

    /// Whether an account has sessions, by the routing table.
    pub(super) fn has_sessions(&self, account: &BareJid) -> bool {
        !self.nodes.sessions(account).is_empty()
    }

    /// Whether something is to be looked at soon.
    pub(super) fn is_waiting(&self) -> bool {
        !self.leaving.is_empty()
            || !self.gathering.is_empty()
            || !self.behind.is_empty()
            || !self.released.is_empty()
            || !self.crowded.is_empty()
    }

    /// Whether a home is about to leave, or anything waits to be sent elsewhere.
    pub(super) fn is_sending(&self) -> bool {
        self.is_waiting() || self.homes.values().any(|it| it.outbox.is_moving())
    }

    /// How many messages lie here.
    pub(super) fn messages(&self) -> i64 {
        let waiting = self.homes.values().map(RemoteHome::messages);
        let behind = self.behind.values().map(|it| it.waiting.messages());
        waiting.sum::<i64>() + behind.sum::<i64>()
    }

    /// The epoch of a home that begins here; 0 if another node is the owner.
    pub(super) fn epoch(&self, account: &BareJid) -> u64 {
        self.nodes.epoch(account).unwrap_or_default()
    }
}

// === impl NodeProtocol ===

impl NodeProtocol<'_> {
    /// An input of this node for an account, wherever its home is.
    pub(super) fn input(&mut self, account: &BareJid, input: Input, permit: Option<Permit>) {
        if self.local.remote.is_none() {
            return self.local.enter(account, input, permit.into());
        }
        self.input_by(account, input, permit.into());
    }

    /// Something happens to an account, wherever its home is.
    pub(super) fn input_by(&mut self, account: &BareJid, input: Input, cause: Cause) {
        if cause.source == Source::Here
            && input.is_of_session()
            && let Some(remote) = &mut self.local.remote
            && let Some(behind) = remote.behind.get_mut(account)
        {
            return behind.waiting.push_back((input, cause));
        }
        let location = self.location(account, cause.source);
        match location {
            Location::Here => self.local.enter(account, input, cause),
            Location::There(node) => self.send_away(node, account, input, cause.permit),
            Location::Waits => self.wait(account, input, cause),
            Location::Back => {
                if let Some(remote) = &mut self.local.remote {
                    remote.return_input(account, &input, cause, &mut self.local.sessions);
                }
            }
        }
    }

    fn location(&mut self, account: &BareJid, source: Source) -> Location {
        // A host is on every node.
        match self
            .local
            .remote
            .as_mut()
            .filter(|_| account.local().is_some())
        {
            Some(remote) => remote.location(account, source, &mut self.local.slots),
            None => Location::Here,
        }
    }

    /// Once in a while, forgets what is over, and asks again for what has not worked.
    pub(super) fn sweep_remote(&mut self) {
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let nodes = Arc::clone(&remote.nodes);
        remote.homes.retain(|_, home| home.is_needed(&*nodes));
        super::give_back(&mut remote.homes);
        let closing = std::mem::take(&mut remote.closing);
        // What former homes could not have noted is to be tried again as well.
        let unnoted = self
            .local
            .slots
            .watched()
            .filter(|slot| slot.home.account.has_unnoted());
        self.local
            .unnoted
            .extend(unnoted.map(|slot| slot.home.account.jid().clone()));
        for (account, reason) in closing {
            self.close_by(&account, reason, Cause::default());
        }
    }

    /// The sessions of an account shall end, wherever its home is.
    pub(super) fn close_by(&mut self, account: &BareJid, reason: Close, cause: Cause) {
        match self.location(account, cause.source) {
            Location::There(node) => {
                let message = PeerMessage::CloseAccount(account.clone(), reason);
                self.post(node, [account], message, cause.permit);
            }
            Location::Back => {
                if let Some(remote) = &mut self.local.remote {
                    remote
                        .returns
                        .give_back(account, cause.source, cause.permit);
                }
            }
            Location::Here
                if self
                    .local
                    .slots
                    .of(account)
                    .is_none_or(|slot| slot.knows_sessions()) =>
            {
                self.local.close_account(account, reason);
            }
            // Not all of them are known yet.
            Location::Here | Location::Waits => {
                if let Some(remote) = &mut self.local.remote {
                    remote.closing.push((account.clone(), reason));
                }
            }
        }
    }

    /// Looks after everything that waits for other nodes.
    pub(super) fn look_after_remote(&mut self) {
        if self.local.remote.is_some() {
            self.look_after_leaving();
            self.look_after_gathering();
            self.catch_up();
            self.report_crowds();
        }
    }
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote")
            .field("homes", &self.homes.len())
            .finish_non_exhaustive()
    }
}
