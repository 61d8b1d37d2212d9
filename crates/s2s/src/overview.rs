//! Lists and closes s2s streams for the admin API.

use std::net::SocketAddr;

use crate::header;
use crate::pair::Pair;
use crate::servers::Servers;

/// Summary of one s2s stream, for the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamOverview {
    /// The remote and the local domain, once the peer has authenticated.
    pub domains: Option<(String, String)>,
    /// Whether the stream is outbound.
    pub is_ours: bool,
    /// The peer's address, if connected.
    pub peer: Option<SocketAddr>,
    /// Number of undelivered stanzas.
    pub waiting: usize,
}

// === impl Servers ===

impl Servers {
    /// All streams of this node, in no order.
    pub fn streams(&self) -> Vec<StreamOverview> {
        let mut streams = Vec::new();
        for (route, link) in self.shared().queues.lock().all() {
            for (local, waiting) in link.local_domains() {
                let ours = StreamOverview {
                    domains: Some((route.remote.clone(), local.to_owned())),
                    is_ours: true,
                    peer: link.peer,
                    waiting,
                };
                let theirs = link.is_bidirectional.then(|| StreamOverview {
                    is_ours: false,
                    waiting: 0,
                    ..ours.clone()
                });
                streams.extend([Some(ours), theirs].into_iter().flatten());
            }
        }
        let Some(context) = self.shared().running.get() else {
            return streams;
        };
        let domains = |pair: &Pair| Some((pair.remote.clone(), pair.local.clone()));
        for visitor in context.admission.inbound_connections() {
            let inward = |domains| StreamOverview {
                domains,
                is_ours: false,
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
        let Ok(domain) = header::prepared(domain) else {
            return 0;
        };
        if let Some(context) = self.shared().running.get() {
            // Clear the whole DNS cache, because it cannot be searched for the SRV targets of one domain.
            context.connector.resolver.clear_cache();
        }
        let mut queues = self.shared().queues.lock();
        let ended = queues.each(|route, link| {
            let is_meant = route.remote == domain;
            if is_meant {
                link.refused = None;
                link.dismiss();
            }
            usize::from(is_meant)
        });
        drop(queues);
        let inbound_connections = self.shared().running.get();
        let inbound_connections =
            inbound_connections.map(|context| context.admission.inbound_connections());
        let mut inbound_connections = inbound_connections.unwrap_or_default();
        inbound_connections.retain(|it| it.pairs.iter().any(|pair| pair.remote == domain));
        for visitor in &inbound_connections {
            visitor.leave.notify_one();
        }
        ended.into_iter().sum::<usize>() + inbound_connections.len()
    }
}
