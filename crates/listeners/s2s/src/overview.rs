//! Lists and closes s2s streams for the admin API.

use std::net::SocketAddr;

use crate::header;
use crate::pair::DomainPair;
use crate::servers::FederationService;

/// Summary of one s2s stream, for the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S2sStreamSummary {
    /// The remote and the local domain, once the peer has authenticated.
    pub domains: Option<(String, String)>,
    /// Whether the stream is outbound.
    pub is_outbound: bool,
    /// The peer's address, if connected.
    pub peer: Option<SocketAddr>,
    /// Number of undelivered stanzas.
    pub waiting: usize,
}

// === impl FederationService ===

impl FederationService {
    /// All streams of this node, in no order.
    pub fn streams(&self) -> Vec<S2sStreamSummary> {
        let mut streams = Vec::new();
        for (route, link) in self.shared().queues.lock().all() {
            for (local, waiting) in link.local_domains() {
                let ours = S2sStreamSummary {
                    domains: Some((route.remote.clone(), local.to_owned())),
                    is_outbound: true,
                    peer: link.peer,
                    waiting,
                };
                let theirs = link.is_bidirectional.then(|| S2sStreamSummary {
                    is_outbound: false,
                    waiting: 0,
                    ..ours.clone()
                });
                streams.extend([Some(ours), theirs].into_iter().flatten());
            }
        }
        let Some(context) = self.shared().context.get() else {
            return streams;
        };
        let domains = |pair: &DomainPair| Some((pair.remote.clone(), pair.local.clone()));
        for visitor in context.admission.inbound_connections() {
            let inward = |domains| S2sStreamSummary {
                domains,
                is_outbound: false,
                peer: Some(visitor.peer),
                waiting: 0,
            };
            streams.extend(visitor.pairs.iter().map(|pair| inward(domains(pair))));
            streams.extend(visitor.pairs.is_empty().then(|| inward(None)));
        }
        streams
    }

    /// Closes all streams with a domain once their queues are empty. Returns the number of streams.
    ///
    /// Also ends the domain's back-off and clears the DNS cache.
    pub fn end_streams(&self, domain: &str) -> usize {
        let Ok(domain) = header::normalise_domain(domain) else {
            return 0;
        };
        if let Some(context) = self.shared().context.get() {
            // Clear the whole DNS cache, because it cannot be searched for the SRV targets of one domain.
            context.connector.resolver.clear_cache();
        }
        let mut queues = self.shared().queues.lock();
        let ended = queues.each(|route, link| {
            let is_meant = route.remote == domain;
            if is_meant {
                link.backoff_reason = None;
                link.request_close();
            }
            usize::from(is_meant)
        });
        drop(queues);
        let inbound_connections = self.shared().context.get();
        let inbound_connections =
            inbound_connections.map(|context| context.admission.inbound_connections());
        let mut inbound_connections = inbound_connections.unwrap_or_default();
        inbound_connections.retain(|it| it.pairs.iter().any(|pair| pair.remote == domain));
        for visitor in &inbound_connections {
            visitor.close_signal.notify_one();
        }
        ended.into_iter().sum::<usize>() + inbound_connections.len()
    }
}
