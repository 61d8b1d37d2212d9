//! The task scopes of a node, and their limits.

use rookery_lifecycle::TaskScope;
use tokio::runtime::Handle;

/// Tasks of the node itself: heartbeat, gates, certificates, HTTP.
const OWN_TASKS: usize = 32;
/// One for each address that clients connect to.
const LISTENERS: usize = 256;
/// Server-to-server connections and dialback verifications.
const SERVER_TASKS: usize = 65_536;
/// Tasks that wait for the store or a feature on behalf of accounts.
const ACCOUNT_TASKS: usize = 65_536;
/// Concurrent administration operations.
const ADMINISTRATORS: usize = 16;
/// Cluster tasks: the listener, voter management, proposals, and two for each of possibly hundreds of peers.
const CLUSTER_TASKS: usize = 4096;

/// The node's task scopes, all on the control runtime.
#[derive(Debug)]
pub(super) struct Scopes {
    pub(super) own: TaskScope,
    pub(super) listeners: TaskScope,
    pub(super) servers: TaskScope,
    pub(super) accounts: TaskScope,
    pub(super) admin: TaskScope,
    pub(super) cluster: TaskScope,
}

// === impl Scopes ===

impl Scopes {
    pub(super) fn new(control: &Handle) -> Self {
        let scope = |name, limit| TaskScope::new(name, control.clone(), limit);
        Self {
            own: scope("node", OWN_TASKS),
            listeners: scope("listeners", LISTENERS),
            servers: scope("servers", SERVER_TASKS),
            accounts: scope("accounts", ACCOUNT_TASKS),
            admin: scope("admin", ADMINISTRATORS),
            cluster: scope("cluster", CLUSTER_TASKS),
        }
    }
}
