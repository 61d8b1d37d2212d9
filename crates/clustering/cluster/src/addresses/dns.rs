//! DNS lookups through the system's resolver, with a timeout.
//!
//! `getaddrinfo` blocks a thread and cannot be cancelled. At most one call per name runs at a time,
//! so an unresponsive name server blocks only one thread per name. A late answer is kept for the
//! next lookup.

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// Resolves `host:port` names through the system's resolver. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct DnsResolver {
    names: Arc<Mutex<HashMap<String, watch::Sender<DnsLookupState>>>>,
}

/// The DNS lookup state of one name: whether a lookup is running, and the previous result.
#[derive(Debug, Default)]
struct DnsLookupState {
    is_running: bool,
    last_result: Option<Result<Vec<SocketAddr>, String>>,
}

// === impl DnsResolver ===

impl DnsResolver {
    /// Resolves `name`. If the lookup takes longer than `limit`, returns the previous result.
    ///
    /// # Errors
    /// When the resolver fails, or has not answered yet.
    pub(crate) async fn look_up(
        &self,
        name: &str,
        limit: Duration,
    ) -> Result<Vec<SocketAddr>, String> {
        if let Ok(literal) = name.parse() {
            return Ok(vec![literal]);
        }
        let state = self
            .names
            .lock()
            .entry(name.to_owned())
            .or_default()
            .clone();
        if state.send_if_modified(|lookup| !std::mem::replace(&mut lookup.is_running, true)) {
            let (state, name) = (state.clone(), name.to_owned());
            tokio::task::spawn_blocking(move || {
                let found = name.to_socket_addrs().map(Iterator::collect);
                state.send_replace(DnsLookupState {
                    is_running: false,
                    last_result: Some(found.map_err(|error| error.to_string())),
                });
            });
        }
        let mut changes = state.subscribe();
        drop(timeout(limit, changes.wait_for(|lookup| !lookup.is_running)).await);
        let last = state.borrow().last_result.clone();
        last.unwrap_or_else(|| Err("the name server has not answered yet".to_owned()))
    }

    /// Discards the cached DNS results of names that are no longer in use.
    pub(super) fn retain(&self, is_in_use: impl Fn(&str) -> bool) {
        let mut names = self.names.lock();
        names.retain(|name, state| is_in_use(name) || state.borrow().is_running);
    }
}
