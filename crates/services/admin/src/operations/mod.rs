//! The operations. To add one, implement [`Operation`](crate::Operation) and list the type in `ALL`.

mod absence;
mod abuse;
mod announce;
mod audit_entries;
mod bans;
mod blocking;
mod cluster;
mod devices;
mod directory;
mod exact_sender;
mod export;
mod export_services;
mod failed_logins;
mod files;
mod groups;
mod history;
mod host_details;
mod host_erasure;
mod host_export;
mod host_policy;
mod host_remains;
mod host_removal;
mod host_scram;
mod hosts;
mod links;
mod login_tokens;
mod message_search;
pub(crate) mod messages;
mod motd;
mod presence;
mod pubsub;
mod reserved_names;
mod room_followers;
mod room_options;
mod rooms;
mod roster;
mod sender_limits;
mod server;
mod service_states;
mod sessions;
mod stored_xml;
mod streams;
mod tokens;
mod top;
mod trace;
mod unserved_accounts;
mod unused_users;
mod user_details;
mod user_origins;
mod users;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use self::audit_entries::AuditEntry;
pub use self::cluster::{
    ClusterStatus, DrainNode, Leader, Rebalance, RemoveNode, TransferLeader, UndrainNode,
};
pub use self::host_details::{Hosts, ListHosts};
pub use self::rooms::{CreateRoom, ListRooms, RoomPage, SetAffiliation, ShowRoom};
pub use self::server::{CompareSettings, Health, NodeHealth, SettingsComparison};
pub use self::service_states::ServiceState;
pub use self::streams::{CloseStreams, ClosedStreams, ListStreams, Streams};
pub use self::users::{
    AddUser, DeleteUser, Existence, ImportResult, ImportUsers, ListUsers, MAX_USERS_PER_BATCH,
    NewUser, SetPassword, UserExists, UserPage,
};
use crate::node_queries::AnyNodeQuery;
use crate::operation::AnyOperation;

/// All operations, in the order of the documentation.
pub(crate) const ALL: &[AnyOperation] = &[
    AnyOperation::of::<AddUser>(),
    AnyOperation::of::<DeleteUser>(),
    AnyOperation::of::<SetPassword>(),
    AnyOperation::of::<UserExists>(),
    AnyOperation::of::<ListUsers>(),
    AnyOperation::of::<ImportUsers>(),
    AnyOperation::of::<user_details::SearchUsers>(),
    AnyOperation::of::<user_details::ShowUser>(),
    AnyOperation::of::<absence::ShowLastLogout>(),
    AnyOperation::of::<absence::CountOfflineMessages>(),
    AnyOperation::of::<bans::BanUser>(),
    AnyOperation::of::<bans::UnbanUser>(),
    AnyOperation::of::<abuse::ListReports>(),
    AnyOperation::of::<abuse::ShowReports>(),
    AnyOperation::of::<abuse::DismissReports>(),
    AnyOperation::of::<abuse::BanSenders>(),
    AnyOperation::of::<devices::LogOut>(),
    AnyOperation::of::<login_tokens::CreateLoginToken>(),
    AnyOperation::of::<login_tokens::RevokeLoginToken>(),
    AnyOperation::of::<history::ClearHistory>(),
    AnyOperation::of::<devices::ListDevices>(),
    AnyOperation::of::<devices::RemoveDevice>(),
    AnyOperation::of::<directory::CheckLogin>(),
    AnyOperation::of::<directory::CheckPassword>(),
    AnyOperation::of::<directory::LinkUser>(),
    AnyOperation::of::<export::ExportUser>(),
    AnyOperation::of::<unused_users::RemoveUnusedUsers>(),
    AnyOperation::of::<reserved_names::ListReservedNames>(),
    AnyOperation::of::<reserved_names::ReserveName>(),
    AnyOperation::of::<reserved_names::ReleaseName>(),
    AnyOperation::of::<links::CreateInvitation>(),
    AnyOperation::of::<links::ListInvitations>(),
    AnyOperation::of::<links::RevokeInvitation>(),
    AnyOperation::of::<links::CreateResetLink>(),
    AnyOperation::of::<sessions::ListSessions>(),
    AnyOperation::of::<sessions::Disconnect>(),
    AnyOperation::of::<presence::SetPresence>(),
    AnyOperation::of::<failed_logins::ListFailedLogins>(),
    AnyOperation::of::<trace::StartTrace>(),
    AnyOperation::of::<trace::ShowTrace>(),
    AnyOperation::of::<message_search::FindMessages>(),
    AnyOperation::of::<history::ListMessages>(),
    AnyOperation::of::<top::Top>(),
    AnyOperation::of::<sender_limits::LimitSender>(),
    AnyOperation::of::<sender_limits::BlockSender>(),
    AnyOperation::of::<sender_limits::ReleaseSender>(),
    AnyOperation::of::<sender_limits::ListSenderLimits>(),
    AnyOperation::of::<roster::ListContacts>(),
    AnyOperation::of::<roster::SetContact>(),
    AnyOperation::of::<roster::RemoveContact>(),
    AnyOperation::of::<groups::ListGroups>(),
    AnyOperation::of::<groups::SetGroup>(),
    AnyOperation::of::<groups::ListGroupMembers>(),
    AnyOperation::of::<groups::AddGroupMembers>(),
    AnyOperation::of::<groups::RemoveGroupMembers>(),
    AnyOperation::of::<groups::DeleteGroup>(),
    AnyOperation::of::<blocking::ListBlocked>(),
    AnyOperation::of::<blocking::Block>(),
    AnyOperation::of::<blocking::Unblock>(),
    AnyOperation::of::<stored_xml::ShowVcard>(),
    AnyOperation::of::<stored_xml::SetVcard>(),
    AnyOperation::of::<stored_xml::ShowPrivateXml>(),
    AnyOperation::of::<stored_xml::SetPrivateXml>(),
    AnyOperation::of::<files::ListFiles>(),
    AnyOperation::of::<files::DeleteFile>(),
    AnyOperation::of::<files::AcceptFileLoss>(),
    AnyOperation::of::<messages::SendMessage>(),
    AnyOperation::of::<messages::SendStanza>(),
    AnyOperation::of::<announce::Announce>(),
    AnyOperation::of::<motd::SetMotd>(),
    AnyOperation::of::<motd::ShowMotd>(),
    AnyOperation::of::<motd::DeleteMotd>(),
    AnyOperation::of::<ListRooms>(),
    AnyOperation::of::<rooms::ListUserRooms>(),
    AnyOperation::of::<ShowRoom>(),
    AnyOperation::of::<CreateRoom>(),
    AnyOperation::of::<rooms::DestroyRoom>(),
    AnyOperation::of::<SetAffiliation>(),
    AnyOperation::of::<room_followers::ListRoomFollowers>(),
    AnyOperation::of::<room_followers::AddRoomSubscribers>(),
    AnyOperation::of::<room_followers::RemoveRoomSubscriber>(),
    AnyOperation::of::<rooms::EraseMessages>(),
    AnyOperation::of::<rooms::KickOccupant>(),
    AnyOperation::of::<rooms::LockDownRoom>(),
    AnyOperation::of::<rooms::ClearRoom>(),
    AnyOperation::of::<rooms::PostToRoom>(),
    AnyOperation::of::<room_options::ListRoomOptions>(),
    AnyOperation::of::<room_options::ConfigureRoom>(),
    AnyOperation::of::<export_services::ExportRoom>(),
    AnyOperation::of::<pubsub::ListPubsubNodes>(),
    AnyOperation::of::<pubsub::DeletePubsubNode>(),
    AnyOperation::of::<export_services::ExportPubsub>(),
    AnyOperation::of::<ListHosts>(),
    AnyOperation::of::<host_details::SearchHosts>(),
    AnyOperation::of::<host_details::ShowHost>(),
    AnyOperation::of::<hosts::AddHost>(),
    AnyOperation::of::<hosts::ConfigureHost>(),
    AnyOperation::of::<hosts::SetHostCertificate>(),
    AnyOperation::of::<host_scram::SetHostScram>(),
    AnyOperation::of::<host_details::ShowHostUsage>(),
    AnyOperation::of::<host_policy::SetHostQuotas>(),
    AnyOperation::of::<host_policy::SetHostWebhook>(),
    AnyOperation::of::<host_policy::DeleteHostWebhook>(),
    AnyOperation::of::<host_policy::SuspendHost>(),
    AnyOperation::of::<host_policy::ResumeHost>(),
    AnyOperation::of::<host_export::ExportHost>(),
    AnyOperation::of::<host_removal::RemoveHost>(),
    AnyOperation::of::<tokens::CreateToken>(),
    AnyOperation::of::<tokens::ListTokens>(),
    AnyOperation::of::<tokens::RevokeToken>(),
    AnyOperation::of::<audit_entries::ListAuditEntries>(),
    AnyOperation::of::<NodeHealth>(),
    AnyOperation::of::<CompareSettings>(),
    AnyOperation::of::<ListStreams>(),
    AnyOperation::of::<CloseStreams>(),
    AnyOperation::of::<ClusterStatus>(),
    AnyOperation::of::<DrainNode>(),
    AnyOperation::of::<UndrainNode>(),
    AnyOperation::of::<Rebalance>(),
    AnyOperation::of::<RemoveNode>(),
    AnyOperation::of::<TransferLeader>(),
];

/// The parts of operations that run on every node.
pub(crate) const NODE_QUERIES: &[AnyNodeQuery] = &[
    AnyNodeQuery::of::<crate::console::CountSessions>(),
    AnyNodeQuery::of::<crate::console::FindJobs>(),
    AnyNodeQuery::of::<crate::console::ReadHistory>(),
    AnyNodeQuery::of::<sessions::ListSessions>(),
    AnyNodeQuery::of::<sessions::Disconnect>(),
    AnyNodeQuery::of::<presence::SetPresence>(),
    AnyNodeQuery::of::<host_removal::CloseHostSessions>(),
    AnyNodeQuery::of::<host_removal::HasHostSessions>(),
    AnyNodeQuery::of::<host_erasure::ForgetHost>(),
    AnyNodeQuery::of::<host_erasure::HasQueuedStanzas>(),
    AnyNodeQuery::of::<host_policy::KnowsHostPolicies>(),
    AnyNodeQuery::of::<failed_logins::ListFailedLogins>(),
    AnyNodeQuery::of::<failed_logins::DiscardFailedLogins>(),
    AnyNodeQuery::of::<motd::ReloadMessages>(),
    AnyNodeQuery::of::<ListStreams>(),
    AnyNodeQuery::of::<CloseStreams>(),
    AnyNodeQuery::of::<trace::StartTrace>(),
    AnyNodeQuery::of::<trace::ShowTrace>(),
    AnyNodeQuery::of::<trace::DiscardTrace>(),
    AnyNodeQuery::of::<NodeHealth>(),
    AnyNodeQuery::of::<top::NodeTop>(),
    AnyNodeQuery::of::<sender_limits::KnowsSenderLimits>(),
    AnyNodeQuery::of::<audit_entries::ListAuditEntries>(),
];

/// The operation succeeded.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(
    clippy::empty_structs_with_brackets,
    reason = "serde writes a JSON object only for braces"
)]
pub struct Done {}

/// Common imports of the operations.
mod prelude {
    pub(super) use schemars::JsonSchema;
    pub(super) use serde::{Deserialize, Serialize};

    pub(super) use super::Done;
    pub(super) use crate::access::AdminRole;
    pub(super) use crate::error::{AdminError, AdminResult};
    pub(super) use crate::node_queries::{NodeQuery, NodeRows};
    pub(super) use crate::operation::{Operation, OperationSpec};
    pub(super) use crate::services::{LocalNode, OperationContext};
    pub(super) use crate::values::{
        AnyAddress, BareAddress, Bounded, PageLimit, Timestamp, cut_page,
    };

    pub(super) const EVERYONE: &[AdminRole] = &[
        AdminRole::Read,
        AdminRole::Operate,
        AdminRole::Viewer,
        AdminRole::Support,
    ];
    pub(super) const OPERATORS: &[AdminRole] = &[AdminRole::Operate];
    pub(super) const VIEWERS: &[AdminRole] = &[AdminRole::Viewer, AdminRole::Support];
    pub(super) const SUPPORT: &[AdminRole] = &[AdminRole::Support];
    pub(super) const ADMINS: &[AdminRole] = &[];
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::AdminRole;

    #[test]
    fn every_definition_is_complete_and_names_only_its_own_fields() {
        let names: BTreeSet<_> = ALL.iter().map(|it| it.spec.name).collect();
        assert_eq!(names.len(), ALL.len());
        for operation in ALL {
            let (spec, request) = (operation.spec, operation.describe());
            assert!(request.summary.ends_with('.'), "{}", spec.name);
            assert!(
                request.fields.iter().all(|it| !it.description.is_empty()),
                "{}",
                spec.name
            );
            let is_field = |name| request.fields.iter().any(|it| it.name == name);
            assert!(spec.host_field.is_none_or(is_field), "{}", spec.name);
            let only_views = |role| matches!(role, &AdminRole::Read | &AdminRole::Viewer);
            assert!(
                !(spec.is_mutating && spec.roles.iter().any(only_views)),
                "{}",
                spec.name
            );
            assert_eq!(
                operation.inline_request_schema()["additionalProperties"],
                false,
                "{}",
                spec.name
            );
        }
    }
}
