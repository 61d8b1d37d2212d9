//! Which streams there are, for whoever runs the server.

use std::net::SocketAddr;

use crate::header;
use crate::pair::Pair;
use crate::servers::Servers;

/// A stream with another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamOverview {
    /// The other server's domain and ours, once it has proved the former.
    pub domains: Option<(String, String)>,
    /// Whether it carries our stanzas, and not those of the other server.
    pub is_ours: bool,
    /// Where the other server is, if there is a connection.
    pub peer: Option<SocketAddr>,
    /// How many stanzas are not through.
    pub waiting: usize,
}

// === impl Servers ===

impl Servers {
    /// All streams of this node, in no order.
    pub fn streams(&self) -> Vec<StreamOverview> {
        let mut streams = Vec::new();
        for (way, link) in self.shared().queues.lock().all() {
            for (local, waiting) in link.speakers() {
                let ours = StreamOverview {
                    domains: Some((way.remote.clone(), local.to_owned())),
                    is_ours: true,
                    peer: link.peer,
                    waiting,
                };
                let theirs = link.is_two_way.then(|| StreamOverview {
                    is_ours: false,
                    waiting: 0,
                    ..ours.clone()
                });
                streams.extend([Some(ours), theirs].into_iter().flatten());
            }
        }
        let Some(world) = self.shared().running.get() else {
            return streams;
        };
        let domains = |pair: &Pair| Some((pair.remote.clone(), pair.local.clone()));
        for visitor in world.admission.visitors() {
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

    /// Ends all streams with a domain as soon as nothing is left to say, and forgets that it could not be reached and all DNS
    /// answers. Returns the number of streams.
    pub fn end_streams(&self, domain: &str) -> usize {
        let Ok(domain) = header::prepared(domain) else {
            return 0;
        };
        if let Some(world) = self.shared().running.get() {
            // The cache cannot be searched for the SRV targets of one domain.
            world.reach.resolver.clear_cache();
        }
        let mut queues = self.shared().queues.lock();
        let ended = queues.each(|way, link| {
            let is_meant = way.remote == domain;
            if is_meant {
                link.refused = None;
                link.dismiss();
            }
            usize::from(is_meant)
        });
        drop(queues);
        let visitors = self.shared().running.get();
        let visitors = visitors.map(|world| world.admission.visitors());
        let mut visitors = visitors.unwrap_or_default();
        visitors.retain(|it| it.pairs.iter().any(|pair| pair.remote == domain));
        for visitor in &visitors {
            visitor.leave.notify_one();
        }
        ended.into_iter().sum::<usize>() + visitors.len()
    }
}
