//! XEP-0115 §5.4: queries clients that announce an unknown hash, and verifies their replies.
//!
//! Stanza delivery never waits for a reply. Capabilities are kept per session while it is available. Verified,
//! unambiguous ones are cached for all clients that announce the same hash.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use rookery_extension::{
    AccountView, FeatureAction, FeatureStateUpdate, IqToClient, PresenceEvent, SessionEventHandler,
};
use rookery_stanza::{IqType, Jid, PresenceType, Stanza, StanzaError, StanzaType, ns};
use rookery_telemetry::{CounterFamily, MetricRegistry, label};
use rookery_xml::Element;

use super::announcement::CapsAnnouncement;
use super::cache::CapsCache;
use super::capabilities::{CapsBySession, ClientCapabilities, SessionCaps};
use super::contacts::RemoteContactClients;
use super::verification::{CapsVerificationError, SortedDiscoInfo};

/// The IQ id of disco#info requests to the clients of contacts on other servers.
const CONTACT_REQUEST: &str = "caps";

/// Discovers client capabilities.
#[derive(Debug)]
pub(super) struct CapsDiscovery {
    cache: Arc<CapsCache>,
    answers: CounterFamily<CapsQueryOutcome>,
}

label! {
    /// Outcome of a disco#info query to a client.
    enum CapsQueryOutcome("outcome") {
        /// The reply matches the hash and is cached for all clients.
        Verified = "verified",
        /// The reply matches the hash, but a reply with different features could have the same
        /// hash. It is therefore used only for this session, and not cached.
        Ambiguous = "ambiguous",
        /// The client announced no verifiable hash. Its reply is used for this session, not cached.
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

// === impl CapsDiscovery ===

impl CapsDiscovery {
    /// Starts with an empty cache of at most `max_bytes`.
    pub(super) fn new(max_bytes: usize, metrics: &MetricRegistry) -> Self {
        Self {
            cache: Arc::new(CapsCache::new(max_bytes, metrics)),
            answers: metrics.counters(
                "capabilities_answers_total",
                "Client replies to capabilities queries (XEP-0115). `verified`: matches the \
                 announced hash; cached. `ambiguous`: matches, but other features could too; not \
                 cached. `unverifiable`: no usable hash. `mismatched`: wrong hash. `ill_formed`: \
                 duplicate entries. `refused`: an error reply.",
            ),
        }
    }

    /// The cache of verified capabilities.
    pub(super) fn cache(&self) -> Arc<CapsCache> {
        Arc::clone(&self.cache)
    }

    /// Handles a new caps hash in a session's presence: takes the capabilities from the cache, or
    /// sends the client a disco#info query.
    fn on_session_announcement(
        &self,
        announcement: CapsAnnouncement,
        session: &Jid,
        sessions: Option<&CapsBySession>,
    ) -> Vec<FeatureAction> {
        let capabilities = announcement.key().and_then(|key| self.cache.get(&key));
        let question = capabilities.is_none().then(|| {
            FeatureAction::QueryClient(IqToClient {
                session: session.clone(),
                payload: announcement.disco_query(),
                tag: announcement.to_string(),
            })
        });
        let sessions = sessions.cloned().unwrap_or_default();
        let learned = learned(session, &sessions, capabilities.as_deref());
        let sessions = sessions.with(session, announcement, capabilities);
        let keep = FeatureAction::UpdateState(FeatureStateUpdate::for_session_data(Some(sessions)));
        [keep].into_iter().chain(question).chain(learned).collect()
    }

    /// Handles a new caps hash in a remote contact's presence: takes the capabilities from the
    /// cache, or sends that client a disco#info query.
    fn on_contact_announcement(
        &self,
        announcement: CapsAnnouncement,
        client: &Jid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let order = match announcement.key().and_then(|key| self.cache.get(&key)) {
            Some(capabilities) => report_contact_features(client, &capabilities),
            None => FeatureAction::Send(
                Stanza::iq(IqType::Get, CONTACT_REQUEST)
                    .with_from(account.jid.to_jid())
                    .with_to(client.clone())
                    .with_payload(announcement.disco_query()),
            ),
        };
        let clients = RemoteContactClients::updated(account, client, Some(announcement));
        vec![
            FeatureAction::UpdateState(FeatureStateUpdate::for_session_data(clients)),
            order,
        ]
    }

    /// Extracts the capabilities from a reply, and caches them if they are verified and unambiguous.
    fn verify_reply(
        &self,
        announcement: &CapsAnnouncement,
        answer: &Result<Option<Element>, StanzaError>,
    ) -> (CapsQueryOutcome, Option<Arc<ClientCapabilities>>) {
        let query = match answer {
            Ok(Some(query)) if query.is("query", ns::DISCO_INFO) => query,
            _ => return (CapsQueryOutcome::Refused, None),
        };
        let info = match SortedDiscoInfo::of_client(query) {
            Ok(info) => info,
            Err(flaw) => return (flaw.into(), None),
        };
        let capabilities = info.features().iter().copied().collect();
        let Some(key) = announcement.key() else {
            return (CapsQueryOutcome::Unverifiable, Some(Arc::new(capabilities)));
        };
        match info.verify(key.algorithm, &key.ver) {
            Err(flaw) => (flaw.into(), None),
            Ok(()) if info.is_unambiguous() => {
                let known = self.cache.insert(key, capabilities);
                (CapsQueryOutcome::Verified, Some(known))
            }
            Ok(()) => (CapsQueryOutcome::Ambiguous, Some(Arc::new(capabilities))),
        }
    }
}

/// Builds the action that reports a client's newly supported disco features to other modules, such
/// as PEP. `None` if the client supports nothing new.
fn learned(
    session: &Jid,
    sessions: &CapsBySession,
    now: Option<&ClientCapabilities>,
) -> Option<FeatureAction> {
    let earlier = sessions.get(session).and_then(SessionCaps::latest);
    let is_new = |feature: &&str| earlier.is_none_or(|earlier| !earlier.has(feature));
    let new: Vec<Box<str>> = (now?.features()).filter(is_new).map(Into::into).collect();
    (!new.is_empty()).then(|| FeatureAction::FeaturesDiscovered(session.clone(), new))
}

fn report_contact_features(client: &Jid, capabilities: &ClientCapabilities) -> FeatureAction {
    FeatureAction::FeaturesDiscovered(
        client.clone(),
        capabilities.features().map(Into::into).collect(),
    )
}

impl From<CapsVerificationError> for CapsQueryOutcome {
    fn from(flaw: CapsVerificationError) -> Self {
        match flaw {
            CapsVerificationError::TooLarge => Self::TooLarge,
            CapsVerificationError::IllFormed => Self::IllFormed,
            CapsVerificationError::Mismatched => Self::Mismatched,
        }
    }
}

// === impl CapsDiscovery ===

impl SessionEventHandler for CapsDiscovery {
    /// Looks up or queries a client's capabilities when the `<c/>` element in its presence changes. Presence that
    /// omits (XEP-0115 §8.4) or repeats the element changes nothing.
    fn on_presence(
        &self,
        event: PresenceEvent<'_>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let sessions = account.feature_state.get::<CapsBySession>();
        let known = sessions.and_then(|sessions| sessions.get(event.session));
        if event.stanza.kind == StanzaType::Presence(PresenceType::Available) {
            let announced = CapsAnnouncement::of(event.stanza);
            let is_new =
                |new: &CapsAnnouncement| known.is_none_or(|known| known.announcement != *new);
            return match announced.filter(is_new) {
                Some(new) => self.on_session_announcement(new, event.session, sessions),
                None => Vec::new(),
            };
        }
        match (known, sessions) {
            (Some(_), Some(sessions)) => {
                let others = sessions.without(event.session).or_none();
                vec![FeatureAction::UpdateState(
                    FeatureStateUpdate::for_session_data(others),
                )]
            }
            _ => Vec::new(),
        }
    }

    fn on_remote_contact_stanza(
        &self,
        stanza: &Stanza,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let Some(client) = &stanza.from else {
            return Vec::new();
        };
        match (
            stanza.kind,
            RemoteContactClients::announcement(account, client),
        ) {
            (StanzaType::Presence(PresenceType::Available), known) => CapsAnnouncement::of(stanza)
                .filter(|new| known != Some(new))
                .map(|new| self.on_contact_announcement(new, client, account))
                .unwrap_or_default(),
            (StanzaType::Presence(PresenceType::Unavailable), Some(_)) => {
                let clients = RemoteContactClients::updated(account, client, None);
                vec![FeatureAction::UpdateState(
                    FeatureStateUpdate::for_session_data(clients),
                )]
            }
            (StanzaType::Iq(IqType::Result), Some(announcement))
                if stanza.id.as_deref() == Some(CONTACT_REQUEST) =>
            {
                let query = stanza.child("query", ns::DISCO_INFO).ok().flatten();
                let (outcome, capabilities) = self.verify_reply(announcement, &Ok(query));
                self.answers.of(outcome).increment();
                Vec::from_iter(capabilities.map(|it| report_contact_features(client, &it)))
            }
            _ => Vec::new(),
        }
    }

    /// Handles a client's reply to the disco#info query for its capabilities. Ignores it if the
    /// session has since ended or announced different capabilities.
    fn on_client_reply(
        &self,
        session: &Jid,
        tag: &str,
        answer: &Result<Option<Element>, StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let Some(sessions) = account.feature_state.get::<CapsBySession>() else {
            return Vec::new();
        };
        let announcement = match sessions.get(session) {
            Some(known) if known.announcement.to_string() == tag => &known.announcement,
            _ => return Vec::new(),
        };
        let (outcome, capabilities) = self.verify_reply(announcement, answer);
        self.answers.of(outcome).increment();
        if capabilities.is_none() {
            return Vec::new();
        }
        let learned = learned(session, sessions, capabilities.as_deref());
        let sessions = sessions.with(session, announcement.clone(), capabilities);
        let keep = FeatureAction::UpdateState(FeatureStateUpdate::for_session_data(Some(sessions)));
        [keep].into_iter().chain(learned).collect()
    }
}
