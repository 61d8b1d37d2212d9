//! XEP-0115 §4: the capabilities that a client announces in its presence.

use std::fmt;

use rookery_stanza::{Stanza, ns};
use rookery_xml::Element;

use super::verification::CapsHashAlgorithm;

/// Maximum attribute length. An announcement with a longer attribute is ignored.
const MAX_ATTRIBUTE_BYTES: usize = 1024;

/// A valid XEP-0115 `<c/>` element from a client's presence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CapsAnnouncement {
    /// The name of the hash function. `None` means the legacy caps format (XEP-0115 §13).
    pub(super) hash: Option<Box<str>>,
    pub(super) node: Box<str>,
    pub(super) ver: Box<str>,
    /// The `ext` attribute, which names additional feature sets. Only the legacy format has it.
    pub(super) ext: Box<str>,
}

/// Key of the entity capabilities cache: a XEP-0115 hash (`ver`) and its algorithm. Clients that announce the same key
/// have the same features.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct CapsKey {
    pub(super) algorithm: CapsHashAlgorithm,
    pub(super) ver: Box<str>,
}

// === impl CapsAnnouncement ===

impl CapsAnnouncement {
    /// Parses the `<c/>` element in a presence. Returns `None` if it is missing or invalid; the client's earlier
    /// announcement then stays in effect (§8.4).
    pub(super) fn of(presence: &Stanza) -> Option<Self> {
        let caps = presence.child("c", ns::CAPS).ok()??;
        let attribute = |name| caps.attribute(name).filter(|value| !value.is_empty());
        let hash = attribute("hash");
        let ext = attribute("ext").filter(|_| hash.is_none());
        let announcement = Self {
            hash: hash.map(Into::into),
            node: attribute("node")?.into(),
            ver: attribute("ver")?.into(),
            ext: ext.unwrap_or_default().into(),
        };
        announcement.is_short().then_some(announcement)
    }

    fn is_short(&self) -> bool {
        let hash = self.hash.as_deref().unwrap_or_default();
        let attributes = [hash, &self.node, &self.ver, &self.ext];
        attributes
            .iter()
            .all(|value| value.len() <= MAX_ATTRIBUTE_BYTES)
    }

    /// Returns the cache key: the announced hash and its algorithm. `None` if the hash cannot be
    /// verified, because the algorithm is unknown (XEP-0115 §5.4, step 2) or the format is legacy.
    pub(super) fn key(&self) -> Option<CapsKey> {
        let algorithm = CapsHashAlgorithm::named(self.hash.as_deref()?)?;
        let ver = self.ver.clone();
        Some(CapsKey { algorithm, ver })
    }

    /// Builds the disco#info query that asks the client for its features (XEP-0115 §6.2). For a
    /// legacy announcement, whose `ver` is not a verifiable hash, the query names no `node`
    /// (XEP-0030 §3.1).
    pub(super) fn disco_query(&self) -> Element {
        let query = Element::new("query", ns::DISCO_INFO);
        match self.hash {
            Some(_) => query.with_attribute("node", format!("{}#{}", self.node, self.ver)),
            None => query,
        }
    }
}

/// Formats the `<c/>` attributes as a string. The server tags its disco#info query with this string, to find out later
/// which `<c/>` element a reply belongs to.
impl fmt::Display for CapsAnnouncement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            hash,
            node,
            ver,
            ext,
        } = self;
        let hash = hash.as_deref().unwrap_or_default();
        write!(f, "caps {hash} {ver} {node} {ext}")
    }
}
