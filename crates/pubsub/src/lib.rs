//! XEP-0060: Publish-Subscribe.
//!
//! One engine for PEP (XEP-0163) and for the standalone pubsub service. [`Service::handle`] evaluates a [`Request`]
//! against the [`Nodes`] in memory, with their configuration and affiliations. It returns the remaining [`Work`]: a
//! response, a read of items, or a [`Change`] that must be stored before any notification is sent.
//!
//! Not supported: collections (XEP-0248), subscription options (§6.3), and multiple subscriptions of one JID.

use rookery_stanza::ns::PUBSUB_EVENT as EVENT;

mod access;
mod affiliation;
mod config;
mod configuration;
mod engine;
mod error;
mod event;
mod item;
mod node;
mod nodes;
mod request;
mod setting;
mod store;
mod subscription;
#[cfg(test)]
mod tests;

pub use access::{Contacts, NoContacts, Requester};
pub use affiliation::Affiliation;
pub use config::{Config, ConfigError, Create, NodeLimits};
pub use configuration::{AccessModel, Configuration, Profile, SendLast};
pub use engine::change::{Change, ChangeResult};
pub use engine::read::ItemRead;
pub use engine::{Service, Work};
pub use event::{IMPLICIT, Notice, PERSONAL_EVENTING, event};
pub use item::Item;
pub use node::Node;
pub use nodes::Nodes;
pub use request::{OwnerRequest, Request};
pub use store::{INDEX, ITEMS, NODES, all_items};

/// The namespace of the requests in §5 to §7.
pub const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// The namespace of owner requests (§8).
pub const OWNER: &str = "http://jabber.org/protocol/pubsub#owner";
/// The namespace of pubsub-specific error conditions.
pub(crate) const ERRORS: &str = "http://jabber.org/protocol/pubsub#errors";
