//! Administration metrics.

use rookery_telemetry::{CounterFamily2, MetricRegistry, label};

use crate::request::{Request, Response};

label! {
    /// An administration operation, as a metric label. These names are also used in request paths.
    pub(crate) enum AdminOperationKind("method") {
        /// Create an account.
        AddUser = "add_user",
        /// Delete an account.
        DeleteUser = "delete_user",
        /// Change a password.
        SetPassword = "set_password",
        /// Check whether an account exists.
        UserExists = "user_exists",
        /// List the served hosts.
        ListHosts = "list_hosts",
        /// List the accounts of a host.
        ListUsers = "list_users",
        /// Create many accounts.
        ImportUsers = "import_users",
        /// List the rooms.
        ListRooms = "list_rooms",
        /// Show a room.
        ShowRoom = "show_room",
        /// Create a room.
        CreateRoom = "create_room",
        /// Destroy a room.
        DestroyRoom = "destroy_room",
        /// Change a room affiliation.
        SetAffiliation = "set_affiliation",
        /// Erase a user's messages in a room.
        EraseMessages = "erase_messages",
        /// List server-to-server streams.
        ListStreams = "list_streams",
        /// Close server-to-server streams.
        CloseStreams = "close_streams",
        /// Compare the running settings with the file.
        CompareSettings = "compare_settings",
        /// Show the cluster status.
        ClusterStatus = "cluster_status",
        /// Drain a node.
        DrainNode = "drain_node",
        /// Undrain a node.
        UndrainNode = "undrain_node",
        /// Rebalance sessions.
        Rebalance = "rebalance",
        /// Remove a node.
        RemoveNode = "remove_node",
        /// Transfer leadership.
        TransferLeader = "transfer_leader",
    }
}

label! {
    /// The outcome of a request.
    pub(crate) enum AdminOutcomeLabel("code") {
        /// The operation succeeded.
        Ok = "ok",
        /// The operation was refused, forbidden or not confirmed.
        Refused = "refused",
        /// The operation failed; a retry may succeed.
        Failed = "failed",
    }
}

/// The metrics of administration requests.
#[derive(Clone, Debug)]
pub(crate) struct AdminMetrics {
    requests: CounterFamily2<AdminOperationKind, AdminOutcomeLabel>,
}

// === impl AdminMetrics ===

impl AdminMetrics {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        let requests = registry.counters2(
            "admin_requests_total",
            "Administration requests, by operation and outcome. `refused`: invalid, forbidden or \
             not confirmed. `failed`: an error that a retry may overcome.",
        );
        Self { requests }
    }

    pub(crate) fn count(&self, method: AdminOperationKind, response: &Response) {
        let code = match response {
            Response::Refused { .. }
            | Response::Forbidden { .. }
            | Response::Unconfirmed { .. } => AdminOutcomeLabel::Refused,
            Response::Failed { .. } => AdminOutcomeLabel::Failed,
            _ => AdminOutcomeLabel::Ok,
        };
        self.requests.of(method, code).increment();
    }
}

// === impl AdminOperationKind ===

impl AdminOperationKind {
    pub(crate) fn of(request: &Request) -> Self {
        match request {
            Request::AddUser(_) => Self::AddUser,
            Request::DeleteUser { .. } => Self::DeleteUser,
            Request::SetPassword(_) => Self::SetPassword,
            Request::UserExists { .. } => Self::UserExists,
            Request::ListHosts => Self::ListHosts,
            Request::ListUsers { .. } => Self::ListUsers,
            Request::ImportUsers { .. } => Self::ImportUsers,
            Request::ListRooms { .. } => Self::ListRooms,
            Request::ShowRoom { .. } => Self::ShowRoom,
            Request::CreateRoom { .. } => Self::CreateRoom,
            Request::DestroyRoom { .. } => Self::DestroyRoom,
            Request::SetAffiliation { .. } => Self::SetAffiliation,
            Request::EraseMessages { .. } => Self::EraseMessages,
            Request::ListStreams { .. } => Self::ListStreams,
            Request::CloseStreams { .. } => Self::CloseStreams,
            Request::CompareSettings => Self::CompareSettings,
            Request::ClusterStatus => Self::ClusterStatus,
            Request::DrainNode { .. } => Self::DrainNode,
            Request::UndrainNode { .. } => Self::UndrainNode,
            Request::Rebalance { .. } => Self::Rebalance,
            Request::RemoveNode { .. } => Self::RemoveNode,
            Request::TransferLeader { .. } => Self::TransferLeader,
        }
    }
}
