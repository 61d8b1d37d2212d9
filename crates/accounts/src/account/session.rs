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

/// Maximum deliveries held for a closing session until it unbinds. Further ones bounce.
const MAX_HELD_DELIVERIES: usize = 1000;

/// Maximum bytes held for a closing session until it unbinds.
const MAX_HELD_BYTES: usize = 1024 * 1024;

/// Maximum unanswered queries to one client.
const MAX_PENDING_QUERIES: usize = 4;

/// The state that an account keeps for one connected resource (RFC 6120 §7.1).
#[derive(Debug)]
pub(crate) struct Session {
    /// The session's full JID and id.
    pub(crate) key: SessionKey,
    /// The id of the client that owns the session, if known.
    pub(crate) client: Option<ClientId>,
    /// Whether the client has requested the roster, which makes it an interested resource (RFC 6121 §2.2).
    pub(crate) interested: bool,
    /// The session's last broadcast presence, while it is an available resource (RFC 6121 §4.1).
    pub(crate) presence: Option<Presence>,
    /// The highest presence priority that the session has ever had.
    pub(super) highest: i8,
    /// When the session first became available, as a value of the account's counter of presence changes.
    pub(super) available_since: Option<u64>,
    /// The recipients of the session's directed presence (RFC 6121 §4.6).
    pub(super) shared: BTreeSet<Jid>,
    /// Deliveries held since the session began to close.
    pub(super) held: Option<Box<HeldDeliveries>>,
    /// Whether the session has lost its connection, and waits for its client to resume (XEP-0198 §5).
    pub(super) detached: bool,
    /// Whether the connected client is active or inactive (XEP-0352).
    pub(super) client_state: ClientState,
    /// Evidence, besides the client state, that the user is actively using the client.
    pub(super) attention: Attention,
    /// Whether the session is moving to another node. Its messages wait in the message log until it has registered
    /// there, or the move is cancelled.
    pub(super) suspended: bool,
    /// The session's feature state. Allocated on first use, because few sessions have any.
    pub(super) dialogue: Option<Box<SessionFeatures>>,
    /// The id of the newest stored message when the session was bound. Messages up to it were not routed to the
    /// session.
    pub(super) after: Option<RowId>,
    /// Stored messages that were delivered to the session and that its client has not confirmed.
    pub(super) unconfirmed: UnconfirmedRows,
    /// Stored messages that the session has yet to receive from the message log.
    pub(super) backlog: Option<Box<Backlog>>,
}

/// Deliveries for a closing session, which are rerouted once it has unbound.
#[derive(Debug, Default)]
pub(super) struct HeldDeliveries {
    deliveries: Vec<Delivery>,
    bytes: usize,
}

/// A session's push topics, pending queries and feature state.
#[derive(Debug, Default)]
pub(crate) struct SessionFeatures {
    /// The topics, such as carbons or the block list, about which the session gets pushes.
    pub(super) topics: Vec<Cow<'static, str>>,
    /// The ids and tags of the server's queries that the client has not answered.
    pub(super) questions: VecDeque<(Arc<str>, String)>,
    /// The features' state for the session.
    pub(super) kept: FeatureState,
}

/// The presence of an available resource.
#[derive(Debug)]
pub(crate) struct Presence {
    /// The presence stanza as the client sent it, with `from` and without `to`.
    pub(crate) stanza: Stanza,
    /// The priority of the presence (RFC 6121 §4.7.2.3).
    pub(crate) priority: i8,
    /// When the session got this priority, as a value of the account's counter of presence changes.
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

    /// Delivers an inbound stanza to the session, and counts it as delivered in the metrics.
    pub(crate) fn pass(&mut self, stanza: Stanza, out: &mut Effects) {
        out.settled(stanza.kind, Outcome::Local);
        self.give(stanza, out);
    }

    /// Holds all further deliveries until the session has unbound.
    pub(crate) fn hold(&mut self) {
        self.held.get_or_insert_default();
    }

    /// Whether the session is closing and accepts no more deliveries.
    pub(crate) fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// Whether the session has lost its connection, and waits for its client to resume (XEP-0198 §5).
    pub(crate) fn is_detached(&self) -> bool {
        self.detached
    }

    /// Whether the session's client is connected and active.
    pub(crate) fn is_active(&self) -> bool {
        self.state() == SessionState::Active
    }

    /// Whether the session is active, inactive or detached, as a label for the metrics.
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

    /// The session's presence priority; `None` unless it is available.
    pub(crate) fn priority(&self) -> Option<i8> {
        self.presence.as_ref().map(|presence| presence.priority)
    }

    /// Whether the session is available with a priority of at least 0, so that it gets messages to the bare JID.
    pub(crate) fn takes_messages(&self) -> bool {
        self.priority().is_some_and(|priority| priority >= 0)
    }

    /// Adds a recipient of directed presence (RFC 6121 §4.6.1). Returns false if the session has too many.
    pub(crate) fn share_with(&mut self, to: &Jid) -> bool {
        let fits = self.shared.len() < MAX_DIRECTED_RECIPIENTS || self.shared.contains(to);
        if fits {
            self.shared.insert(to.clone());
        }
        fits
    }

    /// Removes an address from the recipients of the session's directed presence.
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

    /// The session's feature state, created on first use.
    pub(crate) fn dialogue(&mut self) -> &mut SessionFeatures {
        self.dialogue.get_or_insert_default()
    }

    /// Whether the session gets pushes about a topic.
    pub(crate) fn follows(&self, topic: &str) -> bool {
        let dialogue = self.dialogue.as_ref();
        dialogue.is_some_and(|dialogue| dialogue.topics.iter().any(|followed| followed == topic))
    }

    /// Unsubscribes the session from pushes about a topic.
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

    /// Makes the session unavailable. Returns whether it was available, and the recipients of its directed presence.
    pub(crate) fn end_presence(&mut self) -> (bool, BTreeSet<Jid>) {
        (
            self.presence.take().is_some(),
            std::mem::take(&mut self.shared),
        )
    }

    /// The session's nickname in `room`, derived from the directed presence that it sent there.
    pub(crate) fn nickname_in(&self, room: &Jid) -> Option<&str> {
        let mut shared = self.shared.iter();
        shared.find_map(|to| to.resource().filter(|_| to.bare_str() == room.bare_str()))
    }

    /// Whether the session sent directed presence to this JID, or to its bare JID.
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

/// Bounces an IQ request to a closing session (RFC 6121 §8.5.3.2.3).
///
/// The request must not be held: its sender's node treats it as delivered, and would not answer it if this node
/// crashed.
pub(super) fn refuse_request(request: Stanza, out: &mut Effects) {
    // A request without a sender is a roster push, which needs no answer.
    if request.from.is_some() {
        out.bounce(request, rookery_stanza::Condition::ServiceUnavailable);
    }
}
