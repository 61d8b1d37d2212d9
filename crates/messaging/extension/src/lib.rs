//! The extension points for protocol features, and the metadata that a feature declares.
//!
//! A [`Feature`] declares its standards and service discovery entries in its [`FeatureSpec`], and
//! registers its handlers only in `install`. A protocol built into another crate is a feature that
//! has only a [`FeatureSpec`]. The binary lists all features once, in order, and
//! [`FeatureRegistry::freeze`] builds the [`InstalledFeatures`] that each account's actor calls.
//! Service discovery, the protocol support table and the DOAP file are generated from the specs, so
//! only installed features are advertised.
//!
//! The extension points are a closed set: [`IqHandler`] (requests to a host or account), [`StanzaFilter`] (inbound
//! and outbound stanzas), [`SessionEventHandler`] (presence of sessions), [`HostStanzaHandler`] (messages to a host),
//! [`AccountData`] (in-memory state of an account), [`ArchivingPolicy`] (which conversations are archived),
//! [`StrangerPolicy`] (first contacts), [`UndeliveredMessageHandler`] (push notifications), [`OwnerOnlyDiscoNode`], [`AccountDiscoNodes`] and
//! [`HostDiscoNodes`] (service discovery nodes), [`StreamFeature`], [`AdHocCommand`] and
//! [`PreLoginIqHandler`] (requests before authentication). A feature acts on an account by returning
//! [`FeatureAction`]s. A new kind of extension point needs a decision record.
//!
//! This crate does not depend on any concrete feature.

mod account;
mod account_node;
mod action;
mod archiving;
mod before_login;
mod command;
mod features;
mod filter;
mod host;
mod host_handler;
mod iq;
mod privileges;
mod registry;
mod results;
mod room_services;
mod session_data;
mod session_events;
mod sessions;
mod spec;
mod strangers;
mod stream_feature;
mod undelivered;

pub use account::{
    AccountData, AccountView, EmptyRoster, FeatureStateMap, FeatureStateUpdate, RosterView,
};
pub use account_node::{AccountDiscoNodes, HostDiscoNodes, OwnerOnlyDiscoNode};
pub use action::{FeatureAction, IqAnswerWithActions, IqToClient};
pub use archiving::ArchivingPolicy;
pub use before_login::PreLoginIqHandler;
pub use command::AdHocCommand;
pub use features::InstalledFeatures;
pub use filter::{FilterVerdict, StanzaFilter};
pub use host::{
    ContactAddressKind, HostContactAddresses, HostUploadSettings, VirtualHost, VirtualHosts,
};
pub use host_handler::HostStanzaHandler;
pub use iq::{
    EmptyPayloadIqSpec, IqAddressee, IqAnswer, IqContext, IqHandler, IqHandlerScope, IqMethod,
    IqRequest, OfflineMessagesCallback, SenderRelationToAccount,
};
pub use privileges::{
    ComponentPrivileges, PRIVILEGE, address_to_home, unwrap_privileged, wrap_privileged,
};
pub use registry::{FeatureConflictError, FeatureRegistry};
pub use results::{ResultMessageSink, ResultMessageStream};
pub use room_services::RoomServices;
pub use session_data::{SerializedSessionData, SessionData};
pub use session_events::{PresenceEvent, SessionEventHandler};
pub use sessions::{AccountSessionsView, EmptySessionsView, SessionView};
pub use spec::{
    DiscoIdentity, FeatureSpec, HostDiscoFormBuilder, SupportStatus, SupportedStandard,
};
pub use strangers::{StrangerPolicy, StrangerRefusal};
pub use stream_feature::{StreamFeature, StreamFeatureStage};
pub use undelivered::{
    NOTIFICATION_ID_PREFIX, UndeliveredMessage, UndeliveredMessageHandler, WakeableDevice,
};

/// A protocol feature of the server.
pub trait Feature: Send + Sync {
    /// The standards and service discovery entries of the feature.
    fn spec(&self) -> FeatureSpec;

    /// Adds all of the feature's handlers, such as IQ handlers and stanza filters, to `registry`.
    fn install(self: Box<Self>, registry: &mut FeatureRegistry);
}
