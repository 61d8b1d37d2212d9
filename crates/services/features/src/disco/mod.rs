//! XEP-0030: Service Discovery.

pub(crate) mod info;
#[cfg(test)]
mod tests;

use rookery_extension::{
    AccountDiscoNodes, DiscoIdentity, Feature, FeatureRegistry, FeatureSpec, IqAddressee, IqAnswer,
    IqContext, IqHandler, IqHandlerScope, IqMethod, IqRequest, OwnerOnlyDiscoNode,
    SenderRelationToAccount, SupportStatus, SupportedStandard,
};
use rookery_stanza::{Condition, StanzaError, ns};
use rookery_xml::Element;

use crate::caps;

/// Service discovery for hosts and accounts.
#[derive(Debug)]
pub struct DiscoFeature;

/// Answers disco#info (§3).
struct DiscoInfoHandler;

/// Answers disco#items (§4).
struct DiscoItemsHandler;

/// A request for disco#info.
struct DiscoInfoRequest(QueriedDiscoNode);

/// A request for disco#items.
struct DiscoItemsRequest(QueriedDiscoNode);

/// The queried node (§3.2, §4.2), or `None` for the entity itself.
struct QueriedDiscoNode(Option<String>);

/// The disco handlers answer any sender, for hosts and accounts.
///
/// Senders without a presence subscription get the same answer whether or not an account exists (XEP-0030 §8):
/// `service-unavailable` for disco#info, and an empty disco#items.
const SCOPE: IqHandlerScope = IqHandlerScope {
    host: true,
    account: Some(SenderRelationToAccount::Stranger),
};

// === impl DiscoFeature ===

impl Feature for DiscoFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "disco",
            source: "crates/services/features/src/disco",
            standards: &[
                SupportedStandard {
                    document: "XEP-0030",
                    title: "Service Discovery",
                    version: "2.5.0",
                    status: SupportStatus::Partial,
                    note: "Resources are not listed among the items of an account.",
                },
                SupportedStandard {
                    document: "XEP-0128",
                    title: "Service Discovery Extensions",
                    version: "1.0.1",
                    status: SupportStatus::Complete,
                    note: "",
                },
            ],
            host_identities: &[DiscoIdentity {
                category: "server",
                kind: "im",
                name: "Rookery",
            }],
            host_features: &[ns::DISCO_INFO, ns::DISCO_ITEMS],
            account_identities: &[DiscoIdentity {
                category: "account",
                kind: "registered",
                name: "",
            }],
            account_features: &[ns::DISCO_INFO, ns::DISCO_ITEMS],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.iq(DiscoInfoHandler);
        registry.iq(DiscoItemsHandler);
    }
}

// === impl DiscoInfoHandler ===

impl IqHandler for DiscoInfoHandler {
    type Request = DiscoInfoRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    fn handle(&self, DiscoInfoRequest(node): DiscoInfoRequest, context: IqContext<'_>) -> IqAnswer {
        if let Some(answer) =
            node.answer_account_node(&context, |nodes, node| nodes.info(node, &context))
        {
            return answer;
        }
        match node.of_account(&context) {
            Ok(None) => {}
            Ok(Some(node)) => return node.info(context),
            Err(refused) => return IqAnswer::Now(Err(refused.into())),
        }
        let (info, caps_node) = match context.addressee {
            IqAddressee::Host => {
                let info = info::of_host(context.host, context.features);
                let caps_node = node.0.as_ref().map(|_| caps::node(&info));
                (info, caps_node)
            }
            IqAddressee::Account(..) => (info::of_account(context.host, context.features), None),
        };
        if let (IqAddressee::Host, Some(node)) = (context.addressee, &node.0)
            && let Some(info) =
                (context.features.nodes_of_hosts()).find_map(|it| it.info(node, &context))
        {
            return IqAnswer::Now(Ok(Some(info)));
        }
        // No feature has handled the query, so it must be for the entity itself or for the server's
        // caps node, `node#ver` (XEP-0115 §6.2). Any other node is unknown.
        IqAnswer::Now(match node.0 {
            None => Ok(Some(info)),
            Some(node) if caps_node.as_ref() == Some(&node) => {
                Ok(Some(info.with_attribute("node", node)))
            }
            Some(_) => Err(Condition::ItemNotFound.into()),
        })
    }
}

impl IqHandler for DiscoItemsHandler {
    type Request = DiscoItemsRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    fn handle(
        &self,
        DiscoItemsRequest(node): DiscoItemsRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        if let Some(answer) =
            node.answer_account_node(&context, |nodes, node| nodes.items(node, &context))
        {
            return answer;
        }
        match node.of_account(&context) {
            Ok(None) => {}
            Ok(Some(node)) => return node.items(context),
            // A sender without a presence subscription gets an empty list, so that it cannot tell
            // whether the account exists (XEP-0030 §8, rule 2).
            Err(Condition::ServiceUnavailable) => {
                return IqAnswer::Now(Ok(Some(match node.0 {
                    None => items(&context),
                    Some(_) => node.without_items(),
                })));
            }
            Err(refused) => return IqAnswer::Now(Err(refused.into())),
        }
        IqAnswer::Now(match node.0 {
            // §4.1: without items the answer is empty, not an error.
            None => Ok(Some(items(&context))),
            Some(node) if matches!(context.addressee, IqAddressee::Host) => {
                let mut nodes = context.features.nodes_of_hosts();
                let found = nodes.find_map(|nodes| nodes.items(&node, &context));
                found.map(Some).ok_or(Condition::ItemNotFound.into())
            }
            Some(_) => Err(Condition::ItemNotFound.into()),
        })
    }
}

/// Lists a host's components, or the nodes of an account that the sender may see.
fn items(context: &IqContext<'_>) -> Element {
    if let IqAddressee::Account(..) = context.addressee {
        let nodes = context.features.nodes_of_accounts();
        let items = nodes.flat_map(|nodes| nodes.list(context));
        return items.fold(Element::new("query", ns::DISCO_ITEMS), Element::with_child);
    }
    let components = context.host.components.as_slice();
    let item = |component: &String| {
        Element::new("item", ns::DISCO_ITEMS).with_attribute("jid", component.clone())
    };
    let items = components.iter().map(item);
    items.fold(Element::new("query", ns::DISCO_ITEMS), Element::with_child)
}

// === impl DiscoInfoRequest ===

impl IqRequest for DiscoInfoRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = ns::DISCO_INFO;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self(QueriedDiscoNode::of(payload)))
    }
}

impl IqRequest for DiscoItemsRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = ns::DISCO_ITEMS;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self(QueriedDiscoNode::of(payload)))
    }
}

// === impl QueriedDiscoNode ===

impl QueriedDiscoNode {
    /// Reads the `node` attribute. COMPAT: some clients send an empty attribute when they mean no node.
    fn of(payload: &Element) -> Self {
        let node = payload.attribute("node").filter(|node| !node.is_empty());
        Self(node.map(str::to_owned))
    }

    /// Returns the reply for a node that this account has, such as a PEP node.
    fn answer_account_node(
        &self,
        context: &IqContext<'_>,
        answer: impl Fn(&dyn AccountDiscoNodes, &str) -> Option<IqAnswer>,
    ) -> Option<IqAnswer> {
        let IqAddressee::Account(..) = context.addressee else {
            return None;
        };
        let node = self.0.as_deref()?;
        let mut nodes = context.features.nodes_of_accounts();
        nodes.find_map(|nodes| answer(nodes, node))
    }

    /// Builds an empty items reply, which echoes the queried node (§4.2).
    fn without_items(self) -> Element {
        let items = Element::new("query", ns::DISCO_ITEMS);
        match self.0 {
            None => items,
            Some(node) => items.with_attribute("node", node),
        }
    }

    /// Checks the sender's access to an account's disco node. Returns the node's handler if the
    /// node is one that only the owner may query.
    ///
    /// Other users get `forbidden` for an owner-only node. For any other node, senders without a
    /// presence subscription get `service-unavailable`.
    fn of_account<'a>(
        &self,
        context: &IqContext<'a>,
    ) -> Result<Option<&'a dyn OwnerOnlyDiscoNode>, Condition> {
        let IqAddressee::Account(_, relation) = context.addressee else {
            return Ok(None);
        };
        let node = self.0.as_deref();
        let node = node.and_then(|node| context.features.account_node(node));
        match relation {
            SenderRelationToAccount::Own => Ok(node),
            // Other users may not query an owner-only node, whether or not the account exists (XEP-0013 §2.3).
            _ if node.is_some() => Err(Condition::Forbidden),
            SenderRelationToAccount::Stranger => Err(Condition::ServiceUnavailable),
            SenderRelationToAccount::Subscriber => Ok(None),
        }
    }
}
