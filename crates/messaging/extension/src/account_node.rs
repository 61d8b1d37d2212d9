//! The extension points for service discovery nodes of accounts and hosts (XEP-0030 §3.2, §4.2).

use rookery_xml::Element;

use crate::iq::{IqAnswer, IqContext};

/// Answers service discovery for a node that every account has. Only the account's own sessions may query it.
pub trait OwnerOnlyDiscoNode: Send + Sync + 'static {
    /// The name of the service discovery node.
    fn node(&self) -> &'static str;

    /// Answers a disco#info request for the node.
    fn info(&self, context: IqContext<'_>) -> IqAnswer;

    /// Answers a disco#items request for the node.
    fn items(&self, context: IqContext<'_>) -> IqAnswer;
}

/// Answers service discovery about per-account nodes, such as PEP nodes, to any sender that has access.
pub trait AccountDiscoNodes: Send + Sync + 'static {
    /// Returns a disco#items `<item/>` for each of the account's nodes that the requester may see.
    fn list(&self, context: &IqContext<'_>) -> Vec<Element>;

    /// Answers disco#info. `None` if there is no such node.
    fn info(&self, node: &str, context: &IqContext<'_>) -> Option<IqAnswer>;

    /// Answers disco#items. `None` if the account has no such node.
    fn items(&self, node: &str, context: &IqContext<'_>) -> Option<IqAnswer>;
}

/// Answers service discovery about nodes of a host.
pub trait HostDiscoNodes: Send + Sync + 'static {
    /// Answers disco#info. `None` if the node is unknown to this handler.
    fn info(&self, node: &str, context: &IqContext<'_>) -> Option<Element>;

    /// Answers disco#items. `None` if the node is unknown to this handler.
    fn items(&self, node: &str, context: &IqContext<'_>) -> Option<Element>;
}
