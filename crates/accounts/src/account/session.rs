//! One bound resource of an account (RFC 6120 §7.1).

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use rookery_delivery::{Custody, Delivery, SessionKey};
use rookery_extension::{FeatureState, SessionView, StateUpdate};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{ClientId, Jid, Kind, RowId, Stanza};

use super::attention::Attention;
use super::backlog::Backlog;
use super::effect::{Effect, Effects};
use super::owed::UnconfirmedRows;
use crate::labels::{Outcome, SessionState};

/// Maximum recipients of one session's directed presence. Further presence bounces, because its recipient could not
/// be notified when the session ends.
const MAX_DIRECTED_RECIPIENTS: usize = 1000;

/// Maximum deliveries held until a session unbinds. Further ones bounce.
const MAX_HELD_DELIVERIES: usize = 1000;

/// Maximum bytes held until a session unbinds.
const MAX_HELD_BYTES: usize = 1024 * 1024;

/// Maximum unanswered queries to one client.
const MAX_PENDING_QUERIES: usize = 4;

/// A bound resource: a connected resource (RFC 6120 §7.1).
#[derive(Debug)]
pub(crate) struct Session {
    /// Its full JID and identity.
    pub(crate) key: SessionKey,
    /// Which client of the account has it, if that is known.
    pub(crate) client: Option<ClientId>,
    /// It asked for the roster: an interested resource (RFC 6121 §2.2).
    pub(crate) interested: bool,
    /// Its last broadcast presence while it is an available resource (RFC 6121 §4.1).
    pub(crate) presence: Option<Presence>,
    /// The highest priority that it ever had.
    pub(super) highest: i8,
    /// When it first became available, counted in changes of availability of the account.
    pub(super) available_since: Option<u64>,
    /// The recipients of its directed presence (RFC 6121 §4.6).
    pub(super) shared: BTreeSet<Jid>,
    /// Deliveries held since the session began to close.
    pub(super) held: Option<Box<HeldDeliveries>>,
    /// It has no connection, and waits for its client (XEP-0198 §5).
    pub(super) detached: bool,
    /// Whether its connected client is active or inactive (XEP-0352).
    pub(super) client_state: ClientState,
    /// Further evidence of user activity.
    pub(super) attention: Attention,
    /// It is moving to another node. Its messages wait in the log until it has registered there, or stays.
    pub(super) suspended: bool,
    /// Its feature state, which few sessions have.
    pub(super) dialogue: Option<Box<SessionFeatures>>,
    /// The last row of the log when it was bound: older ones were not for it.
    pub(super) after: Option<RowId>,
    /// Delivered rows that its client has not confirmed.
    pub(super) unconfirmed: UnconfirmedRows,
    /// Rows that it has yet to receive from the log.
    pub(super) backlog: Option<Box<Backlog>>,
}

/// Deliveries that wait until a session has unbound.
#[derive(Debug, Default)]
pub(super) struct HeldDeliveries {
    deliveries: Vec<Delivery>,
    bytes: usize,
}

/// A session's push topics, pending queries and feature state.
#[derive(Debug, Default)]
pub(crate) struct SessionFeatures {
    /// The topics that it gets pushes about.
    pub(super) topics: Vec<Cow<'static, str>>,
    /// Questions that its client has not answered: their ids and tags.
    pub(super) questions: VecDeque<(Arc<str>, String)>,
    /// The features' state for the session.
    pub(super) kept: FeatureState,
}

/// The presence of an available resource.
#[derive(Debug)]
pub(crate) struct Presence {
    /// As the client sent it, with `from` and without `to`.
    pub(crate) stanza: Stanza,
    /// Its priority (RFC 6121 §4.7.2.3).
    pub(crate) priority: i8,
    /// When it got that priority, counted in changes of availability of the account.
    pub(crate) since: u64,
}

// === impl Session ===

impl Session {
    pub(super) fn new(key: SessionKey) -> Self {
        Self {
            key,
            client: None,
            interested: false,
            presence: None,
            highest: i8::MIN,
            available_since: None,
            shared: BTreeSet::new(),
            held: None,
            detached: false,
            client_state: ClientState::Active,
            attention: Attention::default(),
            suspended: false,
            dialogue: None,
            after: None,
            unconfirmed: UnconfirmedRows::default(),
            backlog: None,
        }
    }

    /// Delivers a stanza, or holds it if the session is closing.
    pub(crate) fn give(&mut self, delivery: impl Into<Delivery>, out: &mut Effects) {
        let delivery = delivery.into();
        let Some(held) = &mut self.held else {
            out.push(Effect::Deliver(self.key.id, delivery));
            return;
        };
        match delivery.stanza.kind {
            _ if delivery.custody != Custody::Session => {}
            Kind::Iq(kind) if kind.is_request() => refuse_request(delivery.stanza, out),
            Kind::Message(_) | Kind::Iq(_) if held.has_room(&delivery) => held.push(delivery),
            Kind::Message(_) | Kind::Iq(_) => {
                if let Kind::Message(_) = delivery.stanza.kind {
                    out.push(Effect::Accepted);
                }
                out.bounce(
                    delivery.stanza,
                    rookery_stanza::Condition::ResourceConstraint,
                );
            }
            Kind::Presence(_) => {}
        }
    }

    /// Delivers an inbound stanza, and counts it as settled.
    pub(crate) fn pass(&mut self, stanza: Stanza, out: &mut Effects) {
        out.settled(stanza.kind, Outcome::Local);
        self.give(stanza, out);
    }

    /// Holds all further deliveries until the session has unbound.
    pub(crate) fn hold(&mut self) {
        self.held.get_or_insert_default();
    }

    /// Whether it is closing and accepts no more deliveries.
    pub(crate) fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// Whether it has no connection, and waits for its client (XEP-0198 §5).
    pub(crate) fn is_detached(&self) -> bool {
        self.detached
    }

    /// Whether its client is connected and active.
    pub(crate) fn is_active(&self) -> bool {
        self.state() == SessionState::Active
    }

    /// Its state, as the metrics count it.
    pub(crate) fn state(&self) -> SessionState {
        if self.detached {
            SessionState::Detached
        } else {
            self.client_state.into()
        }
    }

    /// Holds a batch that the session has rejected.
    pub(crate) fn hold_back(&mut self, batch: Vec<Delivery>, out: &mut Effects) {
        let held = self.held.get_or_insert_default();
        let is_missed = |delivery: &Delivery| !delivery.custody.is_copy();
        for delivery in batch.into_iter().filter(is_missed) {
            if delivery.stanza.is_request() {
                refuse_request(delivery.stanza, out);
            } else {
                held.push(delivery);
            }
        }
    }

    /// Takes the held deliveries.
    pub(crate) fn take_held(&mut self) -> Vec<Delivery> {
        let held = self.held.take().unwrap_or_default();
        held.deliveries
    }

    /// The priority of an available resource.
    pub(crate) fn priority(&self) -> Option<i8> {
        self.presence.as_ref().map(|presence| presence.priority)
    }

    /// Whether it is available with a priority of at least 0, so that it gets messages to the bare JID.
    pub(crate) fn takes_messages(&self) -> bool {
        self.priority().is_some_and(|priority| priority >= 0)
    }

    /// Remembers that `to` gets directed presence, unless there are too many (RFC 6121 §4.6.1).
    pub(crate) fn share_with(&mut self, to: &Jid) -> bool {
        let fits = self.shared.len() < MAX_DIRECTED_RECIPIENTS || self.shared.contains(to);
        if fits {
            self.shared.insert(to.clone());
        }
        fits
    }

    /// Forgets that this address got directed presence.
    pub(crate) fn unshare(&mut self, with: &Jid) {
        self.shared.remove(with);
    }

    /// Removes and returns the matching recipients of directed presence.
    pub(crate) fn unshare_matching(&mut self, mut named: impl FnMut(&Jid) -> bool) -> Vec<Jid> {
        let gone: Vec<Jid> = self
            .shared
            .iter()
            .filter(|jid| named(jid))
            .cloned()
            .collect();
        for jid in &gone {
            self.shared.remove(jid);
        }
        gone
    }

    /// The view of the session that features get.
    pub(crate) fn view(&self) -> SessionView<'_> {
        SessionView {
            jid: &self.key.jid,
            client: self.client,
            is_connected: !self.detached,
            presence: self.presence.as_ref().map(|presence| &presence.stanza),
            kept: (self.dialogue.as_ref()).map_or(FeatureState::NOTHING, |dialogue| &dialogue.kept),
        }
    }

    /// Its feature state, created on first use.
    pub(crate) fn dialogue(&mut self) -> &mut SessionFeatures {
        self.dialogue.get_or_insert_default()
    }

    /// Whether it gets pushes about a topic.
    pub(crate) fn follows(&self, topic: &str) -> bool {
        let dialogue = self.dialogue.as_ref();
        dialogue.is_some_and(|dialogue| dialogue.topics.iter().any(|followed| followed == topic))
    }

    /// Unsubscribes it from pushes about a topic.
    pub(crate) fn unfollow(&mut self, topic: &str) {
        if let Some(dialogue) = &mut self.dialogue {
            dialogue.topics.retain(|followed| followed != topic);
        }
    }

    /// Removes the pending query with this id, and returns its tag.
    pub(crate) fn answered(&mut self, id: &str) -> Option<String> {
        let questions = &mut self.dialogue.as_mut()?.questions;
        let at = questions.iter().position(|(asked, _)| &**asked == id)?;
        questions.remove(at).map(|(_, tag)| tag)
    }

    /// Ends its presence. Returns whether it was available, and the recipients of its directed presence.
    pub(crate) fn end_presence(&mut self) -> (bool, BTreeSet<Jid>) {
        (
            self.presence.take().is_some(),
            std::mem::take(&mut self.shared),
        )
    }

    /// Its nickname in the room at the bare address of `room`, going by its directed presence.
    pub(crate) fn nickname_in(&self, room: &Jid) -> Option<&str> {
        let mut shared = self.shared.iter();
        shared.find_map(|to| to.resource().filter(|_| to.bare_str() == room.bare_str()))
    }

    /// Whether it sent directed presence to this address, or to its account.
    pub(crate) fn shares_with(&self, jid: &Jid) -> bool {
        self.shared.contains(jid.as_str()) || self.shared.contains(jid.bare_str())
    }
}

// === impl HeldDeliveries ===

impl HeldDeliveries {
    fn has_room(&self, delivery: &Delivery) -> bool {
        let bytes = self.bytes.saturating_add(delivery.stanza.size());
        self.deliveries.len() < MAX_HELD_DELIVERIES && bytes <= MAX_HELD_BYTES
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        self.bytes += delivery.stanza.size();
        self.deliveries.push(delivery);
    }
}

// === impl SessionFeatures ===

impl SessionFeatures {
    /// Subscribes the session to pushes about a topic.
    pub(crate) fn follow(&mut self, topic: impl Into<Cow<'static, str>>) {
        let topic = topic.into();
        if !self.topics.contains(&topic) {
            self.topics.reserve_exact(1);
            self.topics.push(topic);
        }
    }

    /// Applies an update of the feature state.
    pub(crate) fn keep(&mut self, keep: StateUpdate) {
        self.kept.apply(keep);
    }

    /// Whether a query with this tag is unanswered.
    pub(crate) fn is_asked(&self, tag: &str) -> bool {
        self.questions.iter().any(|(_, asked)| asked == tag)
    }

    /// Records a query. At the limit, forgets the oldest unanswered one.
    pub(crate) fn asked(&mut self, id: Arc<str>, tag: String) {
        if self.questions.len() >= MAX_PENDING_QUERIES {
            self.questions.pop_front();
        }
        self.questions.push_back((id, tag));
    }
}

/// Bounces a request to a closing session (RFC 6121 §8.5.3.2.3). It must not be held: its sender's node counts it as
/// settled, and would not answer it if this node crashed.
pub(super) fn refuse_request(request: Stanza, out: &mut Effects) {
    // A request without a sender is a roster push, which needs no answer.
    if request.from.is_some() {
        out.bounce(request, rookery_stanza::Condition::ServiceUnavailable);
    }
}
