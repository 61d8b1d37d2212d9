//! The XMPP side of the SOCKS5 file transfer proxy (XEP-0065 §4, §6): tells clients its address and activates streams.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use data_encoding::HEXLOWER;
use rookery_delivery::{
    DomainService, RejectedStanza, RoutedPayload, RoutedStanzas, ServiceStanza, ServiceStanzaSink,
    UnreachableReason,
};
use rookery_lifecycle::TaskScope;
use rookery_stanza::{Condition, IqType, Jid, Stanza, StanzaError, StanzaType};
use rookery_xml::Element;
use sha1::{Digest, Sha1};

use crate::discovery::ProxyDiscoIdentity;
use crate::relay::{Socks5ActivationError, Socks5Relay};

const NAMESPACE: &str = "http://jabber.org/protocol/bytestreams";

/// The proxy's identity in service discovery (XEP-0065 §4).
const IDENTITY: ProxyDiscoIdentity = ProxyDiscoIdentity {
    kind: "bytestreams",
    name: "File transfer relay",
    feature: NAMESPACE,
};

/// The XMPP service through which clients discover the SOCKS5 relay and activate streams. Cheap to clone.
#[derive(Clone)]
pub struct Socks5ProxyXmppService {
    shared: Arc<Socks5ProxyServiceState>,
}

struct Socks5ProxyServiceState {
    relay: Socks5Relay,
    /// For each XMPP domain of the proxy, the SOCKS5 host and port that are advertised to clients.
    stream_hosts: BTreeMap<String, (String, u16)>,
    /// The XMPP domains whose users may use the SOCKS5 proxy.
    hosts: BTreeSet<String>,
    running: OnceLock<(Arc<dyn ServiceStanzaSink>, TaskScope)>,
}

// === impl Socks5ProxyXmppService ===

impl Socks5ProxyXmppService {
    /// Creates the service for the users of `hosts`. `places` maps each service domain to the relay's host and port.
    pub fn new(
        relay: Socks5Relay,
        places: impl IntoIterator<Item = (String, (String, u16))>,
        hosts: impl IntoIterator<Item = String>,
    ) -> Self {
        Self {
            shared: Arc::new(Socks5ProxyServiceState {
                relay,
                stream_hosts: places.into_iter().collect(),
                hosts: hosts.into_iter().collect(),
                running: OnceLock::new(),
            }),
        }
    }

    /// The SOCKS5 relay whose streams this service activates.
    pub fn relay(&self) -> &Socks5Relay {
        &self.shared.relay
    }

    /// Starts to accept stanzas.
    pub fn open(&self, inlet: Arc<dyn ServiceStanzaSink>, scope: TaskScope) {
        if self.shared.running.set((inlet, scope)).is_err() {
            tracing::error!(
                "bug: the file transfer proxy was started twice; the second start is ignored"
            );
        }
    }
}

// === impl Socks5ProxyServiceState ===

impl Socks5ProxyServiceState {
    /// Handles a request, and returns the payload of the response.
    fn answer(
        &self,
        request: &Stanza,
        from: &Jid,
        domain: &str,
    ) -> Result<Option<Element>, StanzaError> {
        let is_get = request.kind == StanzaType::Iq(IqType::Get);
        let query = request.child("query", NAMESPACE).ok().flatten();
        let query = query.ok_or(Condition::ServiceUnavailable)?;
        if !self.hosts.contains(from.domain()) {
            return Err(Condition::Forbidden.into());
        }
        if is_get {
            let (host, port) = self.stream_hosts.get(domain).ok_or(Condition::NotAllowed)?;
            let streamhost = Element::new("streamhost", NAMESPACE)
                .with_attribute("host", host.clone())
                .with_attribute("jid", domain.to_owned())
                .with_attribute("port", port.to_string());
            return Ok(Some(
                Element::new("query", NAMESPACE).with_child(streamhost),
            ));
        }
        let sid = query.attribute("sid").ok_or(Condition::BadRequest)?;
        let target = query
            .child("activate", NAMESPACE)
            .ok_or(Condition::BadRequest)?;
        let target = Jid::parse(target.text().trim()).map_err(|_| Condition::JidMalformed)?;
        let hash = Sha1::digest(format!("{sid}{from}{target}"));
        match self.relay.activate(&HEXLOWER.encode(&hash)) {
            Ok(()) => Ok(None),
            Err(Socks5ActivationError) => Err(Condition::ItemNotFound.into()),
        }
    }
}

impl DomainService for Socks5ProxyXmppService {
    fn domains(&self) -> Vec<String> {
        self.shared.stream_hosts.keys().cloned().collect()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let Some((inlet, scope)) = self.shared.running.get() else {
            let why = UnreachableReason::NotConnected;
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }));
        };
        let ServiceStanza { stanza, permit, .. } = outward;
        let reply = match (&stanza.from, &stanza.to) {
            _ if !stanza.is_request() => None,
            (Some(from), Some(to)) if to.local().is_none() => {
                IDENTITY.answer(&stanza).or_else(|| {
                    match self.shared.answer(&stanza, from, to.domain()) {
                        Ok(payload) => Some(stanza.result_reply(payload)),
                        Err(error) => stanza.error_reply(&error),
                    }
                })
            }
            _ => stanza.error_reply(&Condition::ServiceUnavailable.into()),
        };
        inlet.written(stanza.kind);
        let routed = reply.map(|reply| RoutedStanzas {
            content: RoutedPayload::One(reply, None),
            permit,
        });
        if let Some(passed) = inlet.submit_with_backpressure(routed.into_iter().collect())
            && scope.spawn("answer of the relay", passed).is_err()
        {
            tracing::debug!("file transfer proxy IQ response not sent: the node is stopping");
        }
        Ok(())
    }
}

impl fmt::Debug for Socks5ProxyXmppService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(self.shared.stream_hosts.keys())
            .finish()
    }
}
