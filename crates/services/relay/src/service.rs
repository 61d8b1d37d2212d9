//! The XMPP side of the SOCKS5 file transfer proxy (XEP-0065 §4, §6): tells clients its address and activates streams.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use data_encoding::HEXLOWER;
use rookery_delivery::{
    DomainService, RejectedStanza, RoutedPayload, RoutedStanzas, ServiceStanza, ServiceStanzaSink,
    UnreachableReason,
};
use rookery_lifecycle::{DomainSet, ReloadableSettings, TaskScope};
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

/// For each XMPP domain of the proxy, the SOCKS5 host and port that are advertised to clients.
pub type StreamHosts = ReloadableSettings<BTreeMap<String, (String, u16)>>;

/// The XMPP service through which clients discover the SOCKS5 relay and activate streams. Cheap to clone.
#[derive(Clone)]
pub struct Socks5ProxyXmppService {
    shared: Arc<Socks5ProxyServiceState>,
}

struct Socks5ProxyServiceState {
    relay: Socks5Relay,
    stream_hosts: StreamHosts,
    /// The XMPP domains whose users may use the SOCKS5 proxy.
    hosts: DomainSet,
    running: OnceLock<(Arc<dyn ServiceStanzaSink>, TaskScope)>,
}

// === impl Socks5ProxyXmppService ===

impl Socks5ProxyXmppService {
    /// Creates the service for the users of `hosts`.
    pub fn new(relay: Socks5Relay, stream_hosts: StreamHosts, hosts: DomainSet) -> Self {
        Self {
            shared: Arc::new(Socks5ProxyServiceState {
                relay,
                stream_hosts,
                hosts,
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
            let stream_hosts = self.stream_hosts.get();
            let (host, port) = stream_hosts.get(domain).ok_or(Condition::NotAllowed)?;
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
        self.shared.stream_hosts.get().keys().cloned().collect()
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
            .entries(self.shared.stream_hosts.get().keys())
            .finish()
    }
}
