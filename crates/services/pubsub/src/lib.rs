//! XEP-0060: Publish-Subscribe.
//!
//! One engine for PEP (XEP-0163) and for the standalone pubsub service. [`PubsubRequestProcessor::handle`] evaluates a [`ParsedPubsubRequest`]
//! against the [`PubsubNodeMap`] in memory, with their configuration and affiliations. It returns the remaining [`PubsubAction`]: a
//! response, a read of items, or a [`PubsubNodeChange`] that must be stored before any notification is sent.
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
mod export;
mod import;
mod item;
mod node;
mod nodes;
mod request;
mod setting;
mod snapshot;
mod store;
mod subscription;
#[cfg(test)]
mod tests;

pub use access::{EmptyPepOwnerRoster, PepOwnerRoster, PubsubRequester};
pub use affiliation::PubsubAffiliation;
pub use config::{NodeCreationPolicy, PubsubConfig, PubsubConfigError, PubsubLimits};
pub use configuration::{AccessModel, PubsubNodeConfig, PubsubServiceKind, SendLastItemPolicy};
pub use engine::change::{PubsubChangeResult, PubsubNodeChange};
pub use engine::read::PubsubItemQuery;
pub use engine::{PubsubAction, PubsubRequestProcessor};
pub use event::{IMPLICIT, PERSONAL_EVENTING, PubsubNotification, event};
pub use export::{item_page, nodes_of, record_to_xml};
pub use item::PubsubItem;
pub use node::PubsubNode;
pub use nodes::PubsubNodeMap;
pub use request::{ParsedPubsubOwnerRequest, ParsedPubsubRequest};
pub use snapshot::PubsubSnapshot;
pub use store::{INDEX, ITEMS, NODES, all_items, item_ids};

/// The namespace of the requests in §5 to §7.
pub const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// The namespace of owner requests (§8).
pub const OWNER: &str = "http://jabber.org/protocol/pubsub#owner";
/// The namespace of pubsub-specific error conditions.
pub(crate) const ERRORS: &str = "http://jabber.org/protocol/pubsub#errors";
