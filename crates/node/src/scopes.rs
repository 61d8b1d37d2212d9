//! The task scopes of a node: bounded groups of background tasks that are stopped together.

use rookery_lifecycle::TaskScope;
use tokio::runtime::Handle;

/// Limit of the node's own tasks: heartbeat, readiness gates, certificates, HTTP.
const MAX_NODE_TASKS: usize = 32;
/// Limit of listener tasks; each address that clients connect to needs one.
const MAX_LISTENER_TASKS: usize = 256;
/// Limit of tasks for server-to-server connections and dialback verifications.
const MAX_FEDERATION_TASKS: usize = 65_536;
/// Maximum number of concurrent tasks for accounts. Each waits for the store or runs an XMPP feature's handler.
const MAX_ACCOUNT_TASKS: usize = 65_536;
/// Limit of concurrent administration operations.
const MAX_ADMIN_TASKS: usize = 16;
/// Limit of tasks for the ports and replies of the PASS service.
const MAX_PASS_TASKS: usize = 65_536;
/// Limit of cluster tasks: the listener, voter management, proposals, and two for each of possibly hundreds of peers.
const MAX_CLUSTER_TASKS: usize = 4096;

/// The node's bounded groups of background tasks, which all run on the control runtime.
#[derive(Debug)]
pub(crate) struct NodeTaskScopes {
    pub(crate) node: TaskScope,
    pub(crate) listeners: TaskScope,
    pub(crate) federation: TaskScope,
    pub(crate) accounts: TaskScope,
    pub(crate) admin: TaskScope,
    pub(crate) pass: TaskScope,
    pub(crate) cluster: TaskScope,
}

// === impl NodeTaskScopes ===

impl NodeTaskScopes {
    pub(crate) fn new(control: &Handle) -> Self {
        let scope = |name, limit| TaskScope::new(name, control.clone(), limit);
        Self {
            node: scope("node", MAX_NODE_TASKS),
            listeners: scope("listeners", MAX_LISTENER_TASKS),
            federation: scope("servers", MAX_FEDERATION_TASKS),
            accounts: scope("accounts", MAX_ACCOUNT_TASKS),
            admin: scope("admin", MAX_ADMIN_TASKS),
            pass: scope("pass", MAX_PASS_TASKS),
            cluster: scope("cluster", MAX_CLUSTER_TASKS),
        }
    }
}
