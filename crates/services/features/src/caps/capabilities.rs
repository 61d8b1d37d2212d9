//! Per-session client capabilities, for use by other features (XEP-0115 §8.2, XEP-0163 §4.2).

use std::sync::Arc;

use rookery_extension::AccountView;
use rookery_stanza::Jid;

use super::announcement::CapsAnnouncement;

/// The disco features that a client reports.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientCapabilities {
    /// The feature names, sorted and deduplicated for binary search.
    features: Box<[Box<str>]>,
}

/// The XEP-0115 capabilities of an account's sessions. Only available sessions whose presence had a
/// `<c/>` element have an entry.
#[derive(Clone, Debug, Default)]
pub(super) struct CapsBySession {
    list: Vec<Arc<SessionCaps>>,
}

/// The `<c/>` element that one session announced in its presence, and the disco features that it
/// stands for.
#[derive(Debug)]
pub(super) struct SessionCaps {
    pub(super) session: Jid,
    pub(super) announcement: CapsAnnouncement,
    /// The client's capabilities. `None` until it answers the disco#info query, or if its reply was invalid.
    pub(super) capabilities: Option<Arc<ClientCapabilities>>,
    /// The client's capabilities before its caps hash changed. Kept until those for the new hash
    /// are known.
    pub(super) earlier: Option<Arc<ClientCapabilities>>,
}

/// Returns the capabilities of an available session. `None` if the client announced none, has not replied yet, or
/// sent a reply that does not match its announcement.
pub fn of_session<'a>(account: AccountView<'a>, session: &Jid) -> Option<&'a ClientCapabilities> {
    let known = account.feature_state.get::<CapsBySession>()?.get(session)?;
    known.capabilities.as_deref()
}

// === impl ClientCapabilities ===

impl ClientCapabilities {
    /// Whether the client supports this feature.
    pub fn has(&self, feature: &str) -> bool {
        let found = self.features.binary_search_by(|have| (**have).cmp(feature));
        found.is_ok()
    }

    /// Whether the client wants notifications for a node (XEP-0163 §4.2, XEP-0060 §9.2).
    pub fn wants_notifications(&self, node: &str) -> bool {
        let wanted = || node.bytes().chain(*b"+notify");
        let found = self
            .features
            .binary_search_by(|have| have.bytes().cmp(wanted()));
        found.is_ok()
    }

    /// All features, in byte order.
    pub fn features(&self) -> impl Iterator<Item = &str> {
        self.features.iter().map(|feature| &**feature)
    }

    /// Approximate size in memory, in bytes.
    pub(super) fn size(&self) -> usize {
        let each = 2 * size_of::<Box<str>>();
        let texts = self.features.iter().map(|feature| each + feature.len());
        texts.sum()
    }
}

impl<'a> FromIterator<&'a str> for ClientCapabilities {
    fn from_iter<T: IntoIterator<Item = &'a str>>(features: T) -> Self {
        let mut features: Vec<Box<str>> = features.into_iter().map(Into::into).collect();
        features.sort_unstable();
        features.dedup();
        let features = features.into();
        Self { features }
    }
}

// === impl SessionCaps ===

impl SessionCaps {
    /// The most recent capabilities known for the session.
    pub(super) fn latest(&self) -> Option<&Arc<ClientCapabilities>> {
        self.capabilities.as_ref().or(self.earlier.as_ref())
    }
}

// === impl CapsBySession ===

impl CapsBySession {
    pub(super) fn get(&self, session: &Jid) -> Option<&SessionCaps> {
        let mut list = self.list.iter();
        list.find(|known| known.session == *session)
            .map(|known| &**known)
    }

    /// Returns a copy of this list in which `session` has the given caps announcement and capabilities.
    pub(super) fn with(
        &self,
        session: &Jid,
        announcement: CapsAnnouncement,
        capabilities: Option<Arc<ClientCapabilities>>,
    ) -> Self {
        let earlier = self.get(session).and_then(SessionCaps::latest).cloned();
        let mut sessions = self.without(session);
        sessions.list.push(Arc::new(SessionCaps {
            session: session.clone(),
            announcement,
            earlier: earlier.filter(|_| capabilities.is_none()),
            capabilities,
        }));
        sessions
    }

    /// Returns a copy of this list without the capabilities of `session`.
    pub(super) fn without(&self, session: &Jid) -> Self {
        let others = self.list.iter().filter(|known| known.session != *session);
        Self {
            list: others.cloned().collect(),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &SessionCaps> {
        self.list.iter().map(|known| &**known)
    }

    /// Returns `self`, or `None` if no session has announced capabilities.
    pub(super) fn or_none(self) -> Option<Self> {
        (!self.list.is_empty()).then_some(self)
    }
}

impl FromIterator<SessionCaps> for CapsBySession {
    fn from_iter<T: IntoIterator<Item = SessionCaps>>(sessions: T) -> Self {
        let list = sessions.into_iter().map(Arc::new).collect();
        Self { list }
    }
}
