//! Serialises session capabilities for handover to another node.

use std::sync::Arc;

use prost::Message;
use rookery_extension::SessionData;
use rookery_stanza::Jid;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use super::announcement::CapsAnnouncement;
use super::cache::CapsCache;
use super::capabilities::{CapsBySession, ClientCapabilities, SessionCaps};

#[derive(Clone, PartialEq, Message)]
struct CapsBySessionProto {
    #[prost(message, repeated, tag = "1")]
    sessions: Vec<SessionCapsProto>,
}

#[derive(Clone, PartialEq, Message)]
struct SessionCapsProto {
    #[prost(string, tag = "1")]
    session: String,
    #[prost(string, optional, tag = "2")]
    hash: Option<String>,
    #[prost(string, tag = "3")]
    node: String,
    #[prost(string, tag = "4")]
    ver: String,
    #[prost(string, tag = "5")]
    ext: String,
    /// Whether the client's capabilities are known. If not, `features` is meaningless.
    #[prost(bool, tag = "6")]
    is_known: bool,
    #[prost(string, repeated, tag = "7")]
    features: Vec<String>,
}

// === impl CapsBySession ===

impl VersionedRecord for CapsBySession {
    const NAME: &'static str = "capabilities of clients";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let sessions = self.iter().map(SessionCapsProto::from).collect();
        CapsBySessionProto { sessions }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let sessions = CapsBySessionProto::decode(body)?.sessions.into_iter();
        sessions.map(SessionCaps::try_from).collect()
    }
}

impl SessionData for CapsBySession {}

impl CapsBySession {
    /// Saves memory after deserialisation: if the cache already holds a session's capabilities, the
    /// session shares the cached `Arc` instead of keeping its own copy.
    pub(super) fn shared_with(self, cache: &CapsCache) -> Self {
        let known = self.iter().map(|known| {
            let cached = known.announcement.key().and_then(|key| cache.get(&key));
            let is_same =
                |cached: &Arc<ClientCapabilities>| known.capabilities.as_ref() == Some(cached);
            SessionCaps {
                session: known.session.clone(),
                announcement: known.announcement.clone(),
                capabilities: cached
                    .filter(is_same)
                    .or_else(|| known.capabilities.clone()),
                earlier: known.earlier.clone(),
            }
        });
        known.collect()
    }
}

impl From<&SessionCaps> for SessionCapsProto {
    fn from(known: &SessionCaps) -> Self {
        let CapsAnnouncement {
            hash,
            node,
            ver,
            ext,
        } = &known.announcement;
        let features = known.capabilities.iter().flat_map(|it| it.features());
        Self {
            session: known.session.to_string(),
            hash: hash.as_deref().map(str::to_owned),
            node: node.to_string(),
            ver: ver.to_string(),
            ext: ext.to_string(),
            is_known: known.capabilities.is_some(),
            features: features.map(str::to_owned).collect(),
        }
    }
}

impl TryFrom<SessionCapsProto> for SessionCaps {
    type Error = RecordDecodeError;

    fn try_from(message: SessionCapsProto) -> Result<Self, RecordDecodeError> {
        let features = message.features.iter().map(String::as_str);
        let capabilities = message.is_known.then(|| Arc::new(features.collect()));
        Ok(Self {
            session: Jid::parse(&message.session)
                .map_err(|_| RecordDecodeError::Field("invalid session JID"))?,
            announcement: CapsAnnouncement {
                hash: message.hash.map(Into::into),
                node: message.node.into(),
                ver: message.ver.into(),
                ext: message.ext.into(),
            },
            capabilities,
            earlier: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;

    use super::*;

    const GOLDEN: &[u8] = b"\x08\x01\x12\x2d\
        \x0a\x1c\x0a\x05a@b/c\x12\x05sha-1\x1a\x01n\x22\x01v\x30\x01\x3a\x01x\x3a\x01y\
        \x0a\x0d\x0a\x05a@b/d\x1a\x01n\x22\x01v";

    fn sessions() -> CapsBySession {
        let announcement = |hash: Option<&str>| CapsAnnouncement {
            hash: hash.map(Into::into),
            node: "n".into(),
            ver: "v".into(),
            ext: "".into(),
        };
        let can = Arc::new(["y", "x"].into_iter().collect());
        CapsBySession::default()
            .with(
                &Jid::parse("a@b/c").unwrap(),
                announcement(Some("sha-1")),
                Some(can),
            )
            .with(&Jid::parse("a@b/d").unwrap(), announcement(None), None)
    }

    #[test]
    fn golden_bytes_are_written_and_read() {
        assert_eq!(sessions().to_record(), GOLDEN);
        let read = CapsBySession::from_record(GOLDEN).unwrap();
        assert_eq!(read.to_record(), GOLDEN);
        let known = read.get(&Jid::parse("a@b/c").unwrap()).unwrap();
        assert!(known.capabilities.as_ref().unwrap().has("x"));
    }

    #[test]
    fn decoded_capabilities_are_shared_with_the_cache() {
        let cache = CapsCache::new(1_000_000, &MetricRegistry::default());
        let read = || CapsBySession::from_record(GOLDEN).unwrap();
        let capabilities = |sessions: CapsBySession| {
            let known = sessions.get(&Jid::parse("a@b/c").unwrap()).unwrap();
            known.capabilities.clone().unwrap()
        };
        let key = sessions().iter().next().unwrap().announcement.key();
        let shared = cache.insert(key.unwrap(), ["x", "y"].into_iter().collect());
        let one = capabilities(read().shared_with(&cache));
        assert!(Arc::ptr_eq(&one, &shared));
        let key = sessions().iter().next().unwrap().announcement.key();
        let other = CapsCache::new(1_000_000, &MetricRegistry::default());
        other.insert(key.unwrap(), ["z"].into_iter().collect());
        assert!(capabilities(read().shared_with(&other)).has("y"));
    }
}
