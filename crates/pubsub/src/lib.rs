//! XEP-0060: Publish-Subscribe.
//!
//! One engine for the nodes of accounts (XEP-0163) and for those of a service beside the hosts. [`Service::handle`] decides about a
//! [`Request`] by what is in memory: the [`Nodes`] with their configuration, and who belongs to them. What is left to do says a
//! [`Work`]: an answer, items to be read, or a [`Change`] that is written before anybody hears of it.
//!
//! Not here: collections (XEP-0248), options of subscriptions (§6.3), and several subscriptions of one address.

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

pub use access::{Asker, Contacts, Strangers};
pub use affiliation::Affiliation;
pub use config::{Config, ConfigError, Create, Most};
pub use configuration::{AccessModel, Configuration, Profile, SendLast};
pub use engine::change::{Change, Changed};
pub use engine::read::Reading;
pub use engine::{Service, Work};
pub use event::{IMPLICIT, Notice, PERSONAL_EVENTING, event};
pub use item::Item;
pub use node::Node;
pub use nodes::Nodes;
pub use request::{OwnerRequest, Request};
pub use store::{INDEX, ITEMS, NODES, all_items};

/// The requests of §5 to §7.
pub const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// The requests of owners (§8).
pub const OWNER: &str = "http://jabber.org/protocol/pubsub#owner";
/// Errors that RFC 6120 does not know.
pub(crate) const ERRORS: &str = "http://jabber.org/protocol/pubsub#errors";
