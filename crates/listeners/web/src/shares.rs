//! Divides the concurrent administration requests among callers, so that none can lock the others out.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_admin::{AdminCaller, AdminError, AdminResult};
use rookery_telemetry::{Counter, Gauge, MetricRegistry};

/// Concurrent requests of all tokens. Each token may take half of what the others leave.
const TOKEN_REQUESTS: usize = 256;
/// Further requests that only tokens for the whole server can use.
const PROVIDER_RESERVE: usize = 32;
const LOCAL_REQUESTS: usize = 128;
const ANONYMOUS_REQUESTS: usize = 32;
/// The most requests that can run for the TCP connections of the operations listener.
pub(crate) const MAX_TCP_REQUESTS: usize = TOKEN_REQUESTS + PROVIDER_RESERVE + ANONYMOUS_REQUESTS;

/// The capacity that a request counts against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    /// The local socket.
    Local,
    /// The console before a login.
    Anonymous,
    /// The pages of invitation and password-reset links.
    Links,
    Token {
        host: Option<String>,
        name: String,
    },
}

/// The running requests. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Shares {
    running: Arc<Mutex<Vec<Share>>>,
    gauge: Gauge,
    refused: Counter,
}

/// Counts a request until it is dropped.
pub(crate) struct RequestPermit {
    shares: Shares,
    share: Share,
}

impl Share {
    /// The share of a caller who has presented a token.
    pub(crate) fn of_token(caller: &AdminCaller) -> Self {
        Self::Token {
            host: caller.host.clone(),
            name: caller.name.clone(),
        }
    }

    fn has_room(&self, running: &[Self]) -> bool {
        let own = running.iter().filter(|it| *it == self).count();
        let tokens = running.iter().filter_map(|it| match it {
            Self::Token { host, .. } => Some(host),
            _ => None,
        });
        let used = tokens.clone().count();
        match self {
            Self::Local => own < LOCAL_REQUESTS,
            Self::Anonymous | Self::Links => own < ANONYMOUS_REQUESTS,
            Self::Token { host: None, .. } => own + used < TOKEN_REQUESTS + PROVIDER_RESERVE,
            // The tokens of one host together get two thirds, so that more tokens do not crowd out other hosts.
            Self::Token { host, .. } => {
                own.max(tokens.filter(|it| *it == host).count() / 2) + used < TOKEN_REQUESTS
            }
        }
    }
}

impl Shares {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
            running: Arc::default(),
            gauge: registry.gauge(
                "admin_running_requests",
                "Administration requests in progress.",
            ),
            refused: registry.counter(
                "admin_throttled_total",
                "Administration requests refused because the caller had used up its share.",
            ),
        }
    }

    pub(crate) fn admit(&self, share: Share) -> AdminResult<RequestPermit> {
        let mut running = self.running.lock();
        if !share.has_room(&running) {
            self.refused.increment();
            let reason = "too many concurrent requests; try again".to_owned();
            return Err(AdminError::Busy { reason });
        }
        running.push(share.clone());
        self.gauge.add(1);
        Ok(RequestPermit {
            shares: self.clone(),
            share,
        })
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        let mut running = self.shares.running.lock();
        if let Some(index) = running.iter().position(|it| *it == self.share) {
            running.swap_remove(index);
        }
        self.shares.gauge.add(-1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_callers_leave_room_for_the_others() {
        let (shares, mut permits) = (Shares::new(&MetricRegistry::new()), Vec::new());
        let token = |host: Option<u32>, name: u32| Share::Token {
            host: host.map(|it| it.to_string()),
            name: name.to_string(),
        };
        let mut take_all = |share: Share| {
            let before = permits.len();
            permits.extend(std::iter::from_fn(|| shares.admit(share.clone()).ok()));
            permits.len() - before
        };
        assert_eq!(
            [0, 1, 2].map(|it| take_all(token(Some(0), it))),
            [128, 43, 0]
        );
        assert_eq!(take_all(token(Some(1), 0)), 43);
        for host in 2..20 {
            take_all(token(Some(host), 0));
        }
        assert_eq!(
            [token(None, 0), Share::Anonymous, Share::Links, Share::Local].map(take_all),
            [16, 32, 32, 128]
        );
        drop(permits);
        assert!(shares.running.lock().is_empty());
    }
}
