//! The task scopes of a node: bounded groups of background tasks that are stopped together.

use rookery_lifecycle::TaskScope;
use tokio::runtime::Handle;

/// Maximum number of the node's housekeeping tasks: heartbeat, readiness checks, certificates,
/// HTTP.
const MAX_NODE_TASKS: usize = 64;
/// Limit of listener tasks; each address that clients connect to needs one.
const MAX_LISTENER_TASKS: usize = 256;
/// Limit of tasks for server-to-server connections and dialback verifications.
const MAX_FEDERATION_TASKS: usize = 65_536;
/// Maximum number of concurrent tasks for accounts. Each waits for the store or runs an XMPP feature's handler.
const MAX_ACCOUNT_TASKS: usize = 65_536;
/// Limit of concurrent administration operations. It is above the sum of the callers' shares in `rookery_web`.
const MAX_ADMIN_TASKS: usize = 1024;
/// Maximum number of tasks of the PASS proxy (XEP-0003), which serve its ports and send its
/// replies.
const MAX_PASS_TASKS: usize = 65_536;
/// Maximum number of cluster tasks. A few run the listener, voter management and Raft proposals;
/// each peer needs two more, and there may be hundreds of peers.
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
