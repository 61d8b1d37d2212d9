//! The extension points for protocol features, and the metadata that a feature declares.
//!
//! A [`Feature`] declares its standards and service discovery entries in its [`Spec`], and registers its handlers
//! only in `install`. A protocol built into another crate is a feature that has only a [`Spec`]. The binary lists all
//! features once, in order, and [`Registry::freeze`] builds the [`Features`] that account homes call. Service
//! discovery, the protocol support table and the DOAP file are generated from the specs, so only installed features
//! are advertised.
//!
//! The extension points are a closed set: [`IqHandler`] (requests to a host or account), [`StanzaFilter`] (inbound
//! and outbound stanzas), [`SessionEvents`] (presence of sessions), [`HostHandler`] (messages to a host),
//! [`AccountData`] (in-memory state of an account), [`Archiving`] (which conversations are archived),
//! [`WaitingMessageHandler`] (push notifications), [`AccountNode`], [`AccountNodes`] and
//! [`HostNodes`] (service discovery nodes), [`StreamFeature`], [`AdHocCommand`] and
//! [`BeforeLogin`] (requests before authentication). A feature acts on an account by returning
//! [`Order`]s. A new kind of extension point needs a decision record.
//!
//! This crate does not depend on any concrete feature.

mod account;
mod account_node;
mod archiving;
mod before_login;
mod command;
mod features;
mod filter;
mod host;
mod host_handler;
mod iq;
mod order;
mod privileges;
mod registry;
mod results;
mod session_data;
mod session_events;
mod sessions;
mod spec;
mod stream_feature;
mod waiting;

pub use account::{AccountData, AccountView, EmptyRoster, FeatureState, Roster, StateUpdate};
pub use account_node::{AccountNode, AccountNodes, HostNodes};
pub use archiving::Archiving;
pub use before_login::BeforeLogin;
pub use command::AdHocCommand;
pub use features::Features;
pub use filter::{StanzaFilter, Verdict};
pub use host::{ContactKind, Contacts, Host, Hosts, Uploads};
pub use host_handler::HostHandler;
pub use iq::{
    Addressee, Answer, IqContext, IqHandler, IqMethod, IqRequest, OfflineHandler, PlainRequest,
    Relation, Scope,
};
pub use order::{ClientQuery, Order, Outcome};
pub use privileges::{PRIVILEGE, Privileges};
pub use registry::{Registry, RegistryError};
pub use results::{ResultSink, ResultStream};
pub use session_data::{SerializedState, SessionData};
pub use session_events::{PresenceEvent, SessionEvents};
pub use sessions::{NoSessions, SessionView, Sessions};
pub use spec::{HostForm, Identity, Spec, Standard, Status};
pub use stream_feature::{Stage, StreamFeature};
pub use waiting::{WaitingMessage, WaitingMessageHandler};

/// A protocol feature of the server.
pub trait Feature: Send + Sync {
    /// The standards and service discovery entries of the feature.
    fn spec(&self) -> Spec;

    /// Registers the feature's handlers. They are registered nowhere else.
    fn install(self: Box<Self>, registry: &mut Registry);
}
