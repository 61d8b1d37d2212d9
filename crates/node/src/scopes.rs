//! The task scopes of a node: bounded groups of background tasks that are stopped together.

use rookery_lifecycle::TaskScope;
use tokio::runtime::Handle;

/// Limit of the node's own tasks: heartbeat, readiness gates, certificates, HTTP.
const OWN_TASKS: usize = 32;
/// Limit of listener tasks; each address that clients connect to needs one.
const LISTENERS: usize = 256;
/// Limit of tasks for server-to-server connections and dialback verifications.
const SERVER_TASKS: usize = 65_536;
/// Limit of tasks that wait for the store or a feature on behalf of accounts.
const ACCOUNT_TASKS: usize = 65_536;
/// Limit of concurrent administration operations.
const ADMINISTRATORS: usize = 16;
/// Limit of cluster tasks: the listener, voter management, proposals, and two for each of possibly hundreds of peers.
const CLUSTER_TASKS: usize = 4096;

/// The node's bounded groups of background tasks, which all run on the control runtime.
#[derive(Debug)]
pub(crate) struct Scopes {
    pub(crate) own: TaskScope,
    pub(crate) listeners: TaskScope,
    pub(crate) servers: TaskScope,
    pub(crate) accounts: TaskScope,
    pub(crate) admin: TaskScope,
    pub(crate) cluster: TaskScope,
}

// === impl Scopes ===

impl Scopes {
    pub(crate) fn new(control: &Handle) -> Self {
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
