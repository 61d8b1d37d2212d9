//! XEP-0115 §5.4: queries clients that announce an unknown hash, and verifies their replies.
//!
//! Stanza delivery never waits for a reply. Capabilities are kept per session while it is available. Verified,
//! unambiguous ones are cached for all clients that announce the same hash.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use rookery_extension::{
    AccountView, ClientQuery, Order, PresenceEvent, SessionEvents, StateUpdate,
};
use rookery_stanza::{IqType, Jid, Kind, PresenceType, Stanza, StanzaError, ns};
use rookery_telemetry::{CounterFamily, Registry, label};
use rookery_xml::Element;

use super::announcement::Announcement;
use super::cache::Cache;
use super::capabilities::{Capabilities, CapsBySession, SessionCaps};
use super::contacts::ContactClients;
use super::verification::{Info, VerificationError};

/// The IQ id of disco#info requests to the clients of contacts on other servers.
const CONTACT_REQUEST: &str = "caps";

/// Discovers client capabilities.
#[derive(Debug)]
pub(super) struct Discovery {
    cache: Arc<Cache>,
    answers: CounterFamily<Outcome>,
}

label! {
    /// Outcome of a disco#info query to a client.
    enum Outcome("outcome") {
        /// The reply matches the hash and is cached for all clients.
        Verified = "verified",
        /// The hash matches, but other feature sets have the same hash. Used for this session only.
        Ambiguous = "ambiguous",
        /// There is no hash to verify. Used for this session only.
        Unverifiable = "unverifiable",
        /// The reply does not match the hash.
        Mismatched = "mismatched",
        /// The reply has a duplicate identity, feature or form.
        IllFormed = "ill_formed",
        /// The reply exceeds the size limits.
        TooLarge = "too_large",
        /// The reply is an error or has an unexpected payload.
        Refused = "refused",
    }
}

// === impl Discovery ===

impl Discovery {
    /// Starts with an empty cache of at most `max_bytes`.
    pub(super) fn new(max_bytes: usize, metrics: &Registry) -> Self {
        Self {
            cache: Arc::new(Cache::new(max_bytes, metrics)),
            answers: metrics.counters(
                "capabilities_answers_total",
                "Replies of clients to entity capabilities queries, by outcome.",
            ),
        }
    }

    /// The cache of verified capabilities.
    pub(super) fn cache(&self) -> Arc<Cache> {
        Arc::clone(&self.cache)
    }

    /// Handles a session's new announcement: uses the cached capabilities, or queries the client.
    fn announced(
        &self,
        announcement: Announcement,
        session: &Jid,
        sessions: Option<&CapsBySession>,
    ) -> Vec<Order> {
        let capabilities = announcement.key().and_then(|key| self.cache.get(&key));
        let question = capabilities.is_none().then(|| {
            Order::Ask(ClientQuery {
                session: session.clone(),
                payload: announcement.question(),
                tag: announcement.to_string(),
            })
        });
        let sessions = sessions.cloned().unwrap_or_default();
        let learned = learned(session, &sessions, capabilities.as_deref());
        let sessions = sessions.with(session, announcement, capabilities);
        let keep = Order::Keep(StateUpdate::about_sessions(Some(sessions)));
        [keep].into_iter().chain(question).chain(learned).collect()
    }

    /// Handles a new announcement from a remote contact's client: uses the cached capabilities, or queries the client.
    fn contact_announced(
        &self,
        announcement: Announcement,
        client: &Jid,
        account: AccountView<'_>,
    ) -> Vec<Order> {
        let order = match announcement.key().and_then(|key| self.cache.get(&key)) {
            Some(capabilities) => learned_of_contact(client, &capabilities),
            None => Order::Send(
                Stanza::iq(IqType::Get, CONTACT_REQUEST)
                    .with_from(account.jid.to_jid())
                    .with_to(client.clone())
                    .with_payload(announcement.question()),
            ),
        };
        let clients = ContactClients::updated(account, client, Some(announcement));
        vec![Order::Keep(StateUpdate::about_sessions(clients)), order]
    }

    /// Extracts the capabilities from a reply, and caches them if they are verified and unambiguous.
    fn learn(
        &self,
        announcement: &Announcement,
        answer: &Result<Option<Element>, StanzaError>,
    ) -> (Outcome, Option<Arc<Capabilities>>) {
        let query = match answer {
            Ok(Some(query)) if query.is("query", ns::DISCO_INFO) => query,
            _ => return (Outcome::Refused, None),
        };
        let info = match Info::of_client(query) {
            Ok(info) => info,
            Err(flaw) => return (flaw.into(), None),
        };
        let capabilities = info.features().iter().copied().collect();
        let Some(key) = announcement.key() else {
            return (Outcome::Unverifiable, Some(Arc::new(capabilities)));
        };
        match info.verify(key.algorithm, &key.ver) {
            Err(flaw) => (flaw.into(), None),
            Ok(()) if info.is_unambiguous() => {
                let known = self.cache.keep(key, capabilities);
                (Outcome::Verified, Some(known))
            }
            Ok(()) => (Outcome::Ambiguous, Some(Arc::new(capabilities))),
        }
    }
}

/// Notifies the other features of the disco features that are new for a session.
fn learned(session: &Jid, sessions: &CapsBySession, now: Option<&Capabilities>) -> Option<Order> {
    let earlier = sessions.get(session).and_then(SessionCaps::latest);
    let is_new = |feature: &&str| earlier.is_none_or(|earlier| !earlier.has(feature));
    let new: Vec<Box<str>> = (now?.features()).filter(is_new).map(Into::into).collect();
    (!new.is_empty()).then(|| Order::Learned(session.clone(), new))
}

fn learned_of_contact(client: &Jid, capabilities: &Capabilities) -> Order {
    Order::Learned(
        client.clone(),
        capabilities.features().map(Into::into).collect(),
    )
}

impl From<VerificationError> for Outcome {
    fn from(flaw: VerificationError) -> Self {
        match flaw {
            VerificationError::TooLarge => Self::TooLarge,
            VerificationError::IllFormed => Self::IllFormed,
            VerificationError::Mismatched => Self::Mismatched,
        }
    }
}

// === impl Discovery ===

impl SessionEvents for Discovery {
    /// Acts only on a changed caps announcement. Presence without one leaves the last in effect (§8.4), and the
    /// capabilities of a repeated one are already known or being queried.
    fn presence(&self, event: PresenceEvent<'_>, account: AccountView<'_>) -> Vec<Order> {
        let sessions = account.kept.get::<CapsBySession>();
        let known = sessions.and_then(|sessions| sessions.get(event.session));
        if event.stanza.kind == Kind::Presence(PresenceType::Available) {
            let announced = Announcement::of(event.stanza);
            let is_new = |new: &Announcement| known.is_none_or(|known| known.announcement != *new);
            return match announced.filter(is_new) {
                Some(new) => self.announced(new, event.session, sessions),
                None => Vec::new(),
            };
        }
        match (known, sessions) {
            (Some(_), Some(sessions)) => {
                let others = sessions.without(event.session).unless_empty();
                vec![Order::Keep(StateUpdate::about_sessions(others))]
            }
            _ => Vec::new(),
        }
    }

    fn heard_from_contact(&self, stanza: &Stanza, account: AccountView<'_>) -> Vec<Order> {
        let Some(client) = &stanza.from else {
            return Vec::new();
        };
        match (stanza.kind, ContactClients::announcement(account, client)) {
            (Kind::Presence(PresenceType::Available), known) => Announcement::of(stanza)
                .filter(|new| known != Some(new))
                .map(|new| self.contact_announced(new, client, account))
                .unwrap_or_default(),
            (Kind::Presence(PresenceType::Unavailable), Some(_)) => {
                let clients = ContactClients::updated(account, client, None);
                vec![Order::Keep(StateUpdate::about_sessions(clients))]
            }
            (Kind::Iq(IqType::Result), Some(announcement))
                if stanza.id.as_deref() == Some(CONTACT_REQUEST) =>
            {
                let query = stanza.child("query", ns::DISCO_INFO).ok().flatten();
                let (outcome, capabilities) = self.learn(announcement, &Ok(query));
                self.answers.of(outcome).increment();
                Vec::from_iter(capabilities.map(|it| learned_of_contact(client, &it)))
            }
            _ => Vec::new(),
        }
    }

    /// Ignores the reply if the session has ended or changed its announcement since the query.
    fn answered(
        &self,
        session: &Jid,
        tag: &str,
        answer: &Result<Option<Element>, StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<Order> {
        let Some(sessions) = account.kept.get::<CapsBySession>() else {
            return Vec::new();
        };
        let announcement = match sessions.get(session) {
            Some(known) if known.announcement.to_string() == tag => &known.announcement,
            _ => return Vec::new(),
        };
        let (outcome, capabilities) = self.learn(announcement, answer);
        self.answers.of(outcome).increment();
        if capabilities.is_none() {
            return Vec::new();
        }
        let learned = learned(session, sessions, capabilities.as_deref());
        let sessions = sessions.with(session, announcement.clone(), capabilities);
        let keep = Order::Keep(StateUpdate::about_sessions(Some(sessions)));
        [keep].into_iter().chain(learned).collect()
    }
}
