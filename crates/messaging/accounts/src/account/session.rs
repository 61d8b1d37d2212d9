//! One bound resource of an account (RFC 6120 §7.1).

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use rookery_delivery::{SessionCloseReason, SessionDelivery, SessionKey};
use rookery_extension::{FeatureStateMap, FeatureStateUpdate, SessionView};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{ClientId, Jid, Stanza, StanzaType};

use super::client_activity::ClientActivityState;
use super::effect::{AccountEffect, AccountEffects};
use super::offline::Inbox;
use crate::labels::{RoutingOutcome, SessionStateLabel};

/// Maximum recipients of one session's directed presence. Presence to further recipients bounces, because the server
/// could not send them unavailable presence when the session ends.
const MAX_DIRECTED_RECIPIENTS: usize = 1000;

/// Maximum stanzas that are buffered for a closing session, to be rerouted when it unbinds. Further ones bounce.
const MAX_HELD_DELIVERIES: usize = 1000;

/// Maximum bytes of stanzas that are buffered for a closing session, to be rerouted when it unbinds.
const MAX_HELD_BYTES: usize = 1024 * 1024;

/// Maximum unanswered queries to one client.
const MAX_PENDING_QUERIES: usize = 4;

/// The state that an account keeps for one connected resource (RFC 6120 §7.1).
#[derive(Debug)]
pub(crate) struct AccountSession {
    /// The session's full JID and id.
    pub(crate) key: SessionKey,
    /// The id of the client that owns the session, if known.
    pub(crate) client: Option<ClientId>,
    /// The credential version of the client's login; `None` if the server has opened the session itself.
    pub(super) credential_version: Option<u64>,
    /// Whether the client has requested the roster, which makes it an interested resource (RFC 6121 §2.2).
    pub(crate) interested: bool,
    /// The session's last broadcast presence, while it is an available resource (RFC 6121 §4.1).
    pub(crate) presence: Option<AvailablePresence>,
    /// Whether the session got a contact's presence before it was available, such as the answer to its predecessor's
    /// probe. It then also needs the contacts' unavailable presence.
    pub(super) has_early_presence: bool,
    /// Whether `presence` comes from an earlier home, which may have crashed before the contacts answered its probes.
    pub(super) has_restored_presence: bool,
    /// The version of the shared groups that the client's roster has.
    pub(super) groups_version: u64,
    /// The highest presence priority that the session has ever had.
    pub(super) highest_priority: i8,
    /// When the session first became available, as the value of a counter that increases with each
    /// presence change of the account.
    pub(super) available_since: Option<u64>,
    /// The recipients of the session's directed presence (RFC 6121 §4.6).
    pub(super) directed_recipients: BTreeSet<Jid>,
    /// The stanzas that arrived since the session began to close; they are rerouted when it unbinds.
    pub(super) held: Option<Box<StanzasToRerouteAfterUnbind>>,
    /// Whether the session has lost its connection, and waits for its client to resume (XEP-0198 §5).
    pub(super) detached: bool,
    /// When a detached session lost its connection, in Unix milliseconds.
    pub(super) detached_at: Option<u64>,
    /// Whether the report that the client is connected waits in the account's queue.
    pub(super) is_resuming: bool,
    /// Whether the connected client is active or inactive (XEP-0352).
    pub(super) client_state: ClientState,
    /// Evidence that the user is actively using the client, such as a recently written message.
    /// Supplements `client_state`, which not all clients report.
    pub(super) attention: ClientActivityState,
    /// Whether the session is moving to another node. Its messages wait in the message log until it has registered
    /// there, or the move is cancelled.
    pub(super) suspended: bool,
    /// Whether the session has moved or was restored, and has not yet resumed or reported that its client is away.
    pub(super) has_moved: bool,
    /// The session's feature state. Allocated on first use, because few sessions have any.
    pub(super) features: Option<Box<SessionFeatureState>>,
    pub(super) inbox: Inbox,
}

/// Deliveries for a closing session, which are rerouted once it has unbound.
#[derive(Debug, Default)]
pub(super) struct StanzasToRerouteAfterUnbind {
    /// Deliveries that were sent to the session, which rejected them. They always precede those in
    /// `withheld`, even if the rejection arrived later.
    rejected: Vec<SessionDelivery>,
    /// Deliveries that were never sent to the session.
    withheld: Vec<SessionDelivery>,
    bytes: usize,
}

/// Per-session data of the features: subscriptions to IQ pushes, unanswered queries to the client, and other state.
#[derive(Debug, Default)]
pub(crate) struct SessionFeatureState {
    /// The topics, such as carbons or block list changes, for which the session has asked to be sent updates.
    pub(super) topics: Vec<Cow<'static, str>>,
    /// The IQ queries that the client has not answered: each IQ id, with the tag by which a feature knows its query.
    pub(super) pending_queries: VecDeque<(Arc<str>, String)>,
    /// The features' state for the session.
    pub(super) feature_state: FeatureStateMap,
}

/// The presence of an available resource.
#[derive(Debug)]
pub(crate) struct AvailablePresence {
    /// The presence stanza as the client sent it, with `from` and without `to`.
    pub(crate) stanza: Stanza,
    /// The priority of the presence (RFC 6121 §4.7.2.3).
    pub(crate) priority: i8,
    /// When the session got this priority, as the value of a counter that increases with each
    /// presence change of the account.
    pub(crate) since: u64,
    /// When the client sent the presence, in Unix milliseconds. Unknown for a session from an earlier version.
    pub(crate) sent_at: Option<u64>,
}

// === impl AccountSession ===

impl AccountSession {
    pub(super) fn new(key: SessionKey) -> Self {
        Self {
            key,
            client: None,
            credential_version: None,
            interested: false,
            presence: None,
            has_early_presence: false,
            has_restored_presence: false,
            groups_version: 0,
            highest_priority: i8::MIN,
            available_since: None,
            directed_recipients: BTreeSet::new(),
            held: None,
            detached: false,
            detached_at: None,
            is_resuming: false,
            client_state: ClientState::Active,
            attention: ClientActivityState::default(),
            suspended: false,
            has_moved: false,
            features: None,
            inbox: Inbox::default(),
        }
    }

    /// Delivers a stanza to the session. If the session is closing, buffers the stanza for rerouting instead.
    pub(crate) fn deliver(
        &mut self,
        delivery: impl Into<SessionDelivery>,
        out: &mut AccountEffects,
    ) {
        let delivery = delivery.into();
        let Some(held) = &mut self.held else {
            out.push(AccountEffect::Deliver(self.key.id, delivery));
            return;
        };
        match delivery.stanza.kind {
            _ if delivery.recovery.is_copy() || delivery.recovery.row().is_some() => {}
            StanzaType::Iq(kind) if kind.is_request() => refuse_request(delivery.stanza, out),
            StanzaType::Message(_) | StanzaType::Iq(_) if held.has_room(&delivery) => {
                held.bytes += delivery.stanza.size();
                held.withheld.push(delivery);
            }
            StanzaType::Message(_) | StanzaType::Iq(_) => {
                if let StanzaType::Message(_) = delivery.stanza.kind {
                    out.push(AccountEffect::Accepted);
                }
                out.bounce(
                    delivery.stanza,
                    rookery_stanza::Condition::ResourceConstraint,
                );
            }
            StanzaType::Presence(_) => {}
        }
    }

    /// Delivers an inbound stanza to the session, and counts it as delivered in the metrics.
    pub(crate) fn deliver_and_count(&mut self, stanza: Stanza, out: &mut AccountEffects) {
        out.settled(stanza.kind, RoutingOutcome::Local);
        self.deliver(stanza, out);
    }

    /// Marks the session as closing: further stanzas for it are buffered, and rerouted once it has unbound.
    pub(crate) fn hold(&mut self) {
        self.held.get_or_insert_default();
    }

    /// Asks the session to end, and stops delivering to it.
    pub(super) fn close(&mut self, reason: SessionCloseReason, out: &mut AccountEffects) {
        if !self.is_held() {
            self.hold();
            out.push(AccountEffect::Expire(self.key.id));
        }
        out.push(AccountEffect::Close(self.key.id, reason));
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
        self.state() == SessionStateLabel::Active
    }

    /// Whether the session is active, inactive or detached, as a label for the metrics.
    pub(crate) fn state(&self) -> SessionStateLabel {
        if self.detached {
            SessionStateLabel::Detached
        } else {
            self.client_state.into()
        }
    }

    /// Buffers stanzas that the session could not accept, so that they are rerouted once it has unbound.
    pub(crate) fn hold_rejected(&mut self, batch: Vec<SessionDelivery>, out: &mut AccountEffects) {
        let held = self.held.get_or_insert_default();
        let is_missed = |delivery: &SessionDelivery| !delivery.recovery.is_copy();
        for delivery in batch.into_iter().filter(is_missed) {
            if delivery.stanza.is_request() {
                refuse_request(delivery.stanza, out);
            } else {
                held.bytes += delivery.stanza.size();
                held.rejected.push(delivery);
            }
        }
    }

    /// Takes the stanzas that were buffered while the session was closing, oldest first.
    pub(crate) fn take_held(&mut self) -> Vec<SessionDelivery> {
        let held = self.held.take().unwrap_or_default();
        held.rejected.into_iter().chain(held.withheld).collect()
    }

    /// Takes all stanzas that wait for a session that has ended, oldest first.
    pub(super) fn take_undelivered(&mut self) -> Vec<SessionDelivery> {
        let held = self.held.take().unwrap_or_default();
        let older = held.rejected.into_iter().chain(self.take_unlogged());
        older.chain(held.withheld).collect()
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
    pub(crate) fn add_directed_recipient(&mut self, to: &Jid) -> bool {
        let fits = self.directed_recipients.len() < MAX_DIRECTED_RECIPIENTS
            || self.directed_recipients.contains(to);
        if fits {
            self.directed_recipients.insert(to.clone());
        }
        fits
    }

    /// Removes an address from the recipients of the session's directed presence.
    pub(crate) fn remove_directed_recipient(&mut self, with: &Jid) {
        self.directed_recipients.remove(with);
    }

    /// Removes and returns the matching recipients of directed presence.
    pub(crate) fn remove_directed_matching(
        &mut self,
        mut named: impl FnMut(&Jid) -> bool,
    ) -> Vec<Jid> {
        let gone: Vec<Jid> = self
            .directed_recipients
            .iter()
            .filter(|jid| named(jid))
            .cloned()
            .collect();
        for jid in &gone {
            self.directed_recipients.remove(jid);
        }
        gone
    }

    /// The view of the session that features get.
    pub(crate) fn view(&self) -> SessionView<'_> {
        SessionView {
            jid: &self.key.jid,
            client: self.client,
            // A closing session gets no more messages, so its device needs push.
            is_connected: !self.detached && !self.is_held(),
            presence: self.presence.as_ref().map(|presence| &presence.stanza),
            feature_state: (self.features.as_ref())
                .map_or(FeatureStateMap::EMPTY, |dialogue| &dialogue.feature_state),
        }
    }

    /// The session's feature state, created on first use.
    pub(crate) fn features(&mut self) -> &mut SessionFeatureState {
        self.features.get_or_insert_default()
    }

    /// Whether the session has asked for updates about a topic, such as block list changes.
    pub(crate) fn follows(&self, topic: &str) -> bool {
        let dialogue = self.features.as_ref();
        dialogue.is_some_and(|dialogue| dialogue.topics.iter().any(|followed| followed == topic))
    }

    /// Unsubscribes the session from pushes about a topic.
    pub(crate) fn unfollow(&mut self, topic: &str) {
        if let Some(dialogue) = &mut self.features {
            dialogue.topics.retain(|followed| followed != topic);
        }
    }

    /// Removes the unanswered IQ query with this id, and returns the tag by which its feature knows it.
    pub(crate) fn take_pending_query(&mut self, id: &str) -> Option<String> {
        let questions = &mut self.features.as_mut()?.pending_queries;
        let at = questions.iter().position(|(asked, _)| &**asked == id)?;
        questions.remove(at).map(|(_, tag)| tag)
    }

    /// Makes the session unavailable. Returns whether it was available, and the recipients of its directed presence.
    pub(crate) fn end_presence(&mut self) -> (bool, BTreeSet<Jid>) {
        (
            self.presence.take().is_some(),
            std::mem::take(&mut self.directed_recipients),
        )
    }

    /// The session's nickname in `room`, derived from the directed presence that it sent there.
    pub(crate) fn nickname_in(&self, room: &Jid) -> Option<&str> {
        let mut shared = self.directed_recipients.iter();
        shared.find_map(|to| to.resource().filter(|_| to.bare_str() == room.bare_str()))
    }

    /// Whether the session sent directed presence to this JID, or to its bare JID.
    pub(crate) fn has_directed_recipient(&self, jid: &Jid) -> bool {
        self.directed_recipients.contains(jid.as_str())
            || self.directed_recipients.contains(jid.bare_str())
    }
}

// === impl StanzasToRerouteAfterUnbind ===

impl StanzasToRerouteAfterUnbind {
    fn has_room(&self, delivery: &SessionDelivery) -> bool {
        let bytes = self.bytes.saturating_add(delivery.stanza.size());
        self.rejected.len() + self.withheld.len() < MAX_HELD_DELIVERIES && bytes <= MAX_HELD_BYTES
    }
}

// === impl SessionFeatureState ===

impl SessionFeatureState {
    /// Subscribes the session to pushes about a topic.
    pub(crate) fn follow(&mut self, topic: impl Into<Cow<'static, str>>) {
        let topic = topic.into();
        if !self.topics.contains(&topic) {
            self.topics.reserve_exact(1);
            self.topics.push(topic);
        }
    }

    /// Applies an update of the feature state.
    pub(crate) fn update_state(&mut self, keep: FeatureStateUpdate) {
        self.feature_state.apply(keep);
    }

    /// Whether the client has yet to answer an IQ query that a feature sent under this tag.
    pub(crate) fn has_pending_query(&self, tag: &str) -> bool {
        self.pending_queries.iter().any(|(_, asked)| asked == tag)
    }

    /// Records an IQ query sent to the client. If too many are unanswered already, forgets the oldest.
    pub(crate) fn record_query(&mut self, id: Arc<str>, tag: String) {
        if self.pending_queries.len() >= MAX_PENDING_QUERIES {
            self.pending_queries.pop_front();
        }
        self.pending_queries.push_back((id, tag));
    }
}

/// Bounces an IQ request that is addressed to a closing session (RFC 6121 §8.5.3.2.3).
///
/// Unlike a message, the request is not buffered until the session has unbound. The sender's node
/// already treats it as delivered, so a crash of this node would leave it unanswered.
pub(super) fn refuse_request(request: Stanza, out: &mut AccountEffects) {
    // A request without a sender is a roster push, which needs no answer.
    if request.from.is_some() {
        out.bounce(request, rookery_stanza::Condition::ServiceUnavailable);
    }
}

#[cfg(test)]
mod tests {
    use rookery_delivery::SessionId;
    use rookery_stanza::MessageType;

    use super::*;

    #[test]
    fn rejected_messages_are_rerouted_before_later_ones_s10_1() {
        let jid = "juliet@example.com/balcony".parse().unwrap();
        let mut session = AccountSession::new(SessionKey {
            jid,
            id: SessionId(1),
        });
        let out = &mut AccountEffects::default();
        let message = |id: &str| Stanza::message(MessageType::Chat).with_id(id);
        session.hold_rejected(vec![message("1").into()], out);
        session.deliver(message("3"), out);
        session.hold_rejected(vec![message("2").into()], out);
        let held = session.take_undelivered();
        let ids: Vec<_> = held
            .iter()
            .filter_map(|it| it.stanza.id.as_deref())
            .collect();
        assert_eq!(ids, ["1", "2", "3"]);
    }
}
