//! XEP-0030: Service Discovery.

pub(crate) mod info;
#[cfg(test)]
mod tests;

use rookery_extension::{
    AccountNode, AccountNodes, Addressee, Answer, Feature, Identity, IqContext, IqHandler,
    IqMethod, IqRequest, Registry, Relation, Scope, Spec, Standard, Status,
};
use rookery_stanza::{Condition, StanzaError, ns};
use rookery_xml::Element;

use crate::caps;

/// Service discovery for hosts and accounts.
#[derive(Debug)]
pub struct Disco;

/// Answers disco#info (§3).
struct InfoHandler;

/// Answers disco#items (§4).
struct ItemsHandler;

/// A request for disco#info.
struct InfoRequest(Node);

/// A request for disco#items.
struct ItemsRequest(Node);

/// The queried node (§3.2, §4.2), or `None` for the entity itself.
struct Node(Option<String>);

/// The disco handlers answer any sender, for hosts and accounts. A sender who may not see an account's presence must
/// not learn whether it exists (§8), so disco#info gets `service-unavailable` and disco#items is empty either way.
const SCOPE: Scope = Scope {
    host: true,
    account: Some(Relation::Stranger),
};

// === impl Disco ===

impl Feature for Disco {
    fn spec(&self) -> Spec {
        Spec {
            name: "disco",
            source: "crates/features/src/disco",
            standards: &[
                Standard {
                    document: "XEP-0030",
                    title: "Service Discovery",
                    version: "2.5.0",
                    status: Status::Partial,
                    note: "Resources are not listed among the items of an account.",
                },
                Standard {
                    document: "XEP-0128",
                    title: "Service Discovery Extensions",
                    version: "1.0.1",
                    status: Status::Complete,
                    note: "",
                },
            ],
            host_identities: &[Identity {
                category: "server",
                kind: "im",
                name: "Rookery",
            }],
            host_features: &[ns::DISCO_INFO, ns::DISCO_ITEMS],
            account_identities: &[Identity {
                category: "account",
                kind: "registered",
                name: "",
            }],
            account_features: &[ns::DISCO_INFO, ns::DISCO_ITEMS],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.iq(InfoHandler);
        registry.iq(ItemsHandler);
    }
}

// === impl InfoHandler ===

impl IqHandler for InfoHandler {
    type Request = InfoRequest;
    const SCOPE: Scope = SCOPE;

    fn handle(&self, InfoRequest(node): InfoRequest, context: IqContext<'_>) -> Answer {
        if let Some(answer) = node.own(&context, |nodes, node| nodes.info(node, &context)) {
            return answer;
        }
        match node.of_account(&context) {
            Ok(None) => {}
            Ok(Some(node)) => return node.info(context),
            Err(refused) => return Answer::Now(Err(refused.into())),
        }
        let (info, caps_node) = match context.addressee {
            Addressee::Host => {
                let info = info::of_host(context.host, context.features);
                let caps_node = node.0.as_ref().map(|_| caps::node(&info));
                (info, caps_node)
            }
            Addressee::Account(..) => (info::of_account(context.host, context.features), None),
        };
        if let (Addressee::Host, Some(node)) = (context.addressee, &node.0)
            && let Some(info) =
                (context.features.nodes_of_hosts()).find_map(|it| it.info(node, &context))
        {
            return Answer::Now(Ok(Some(info)));
        }
        // No feature provides this node, so it is valid only as the virtual caps node of XEP-0115 §6.2.
        Answer::Now(match node.0 {
            None => Ok(Some(info)),
            Some(node) if caps_node.as_ref() == Some(&node) => {
                Ok(Some(info.with_attribute("node", node)))
            }
            Some(_) => Err(Condition::ItemNotFound.into()),
        })
    }
}

impl IqHandler for ItemsHandler {
    type Request = ItemsRequest;
    const SCOPE: Scope = SCOPE;

    fn handle(&self, ItemsRequest(node): ItemsRequest, context: IqContext<'_>) -> Answer {
        if let Some(answer) = node.own(&context, |nodes, node| nodes.items(node, &context)) {
            return answer;
        }
        match node.of_account(&context) {
            Ok(None) => {}
            Ok(Some(node)) => return node.items(context),
            // Strangers get an empty list, so that they cannot tell whether the account exists (§8, rule 2).
            Err(Condition::ServiceUnavailable) => {
                return Answer::Now(Ok(Some(match node.0 {
                    None => items(&context),
                    Some(_) => node.without_items(),
                })));
            }
            Err(refused) => return Answer::Now(Err(refused.into())),
        }
        Answer::Now(match node.0 {
            // §4.1: without items the answer is empty, not an error.
            None => Ok(Some(items(&context))),
            Some(node) if matches!(context.addressee, Addressee::Host) => {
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
    if let Addressee::Account(..) = context.addressee {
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

// === impl InfoRequest ===

impl IqRequest for InfoRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = ns::DISCO_INFO;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self(Node::of(payload)))
    }
}

impl IqRequest for ItemsRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = ns::DISCO_ITEMS;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self(Node::of(payload)))
    }
}

// === impl Node ===

impl Node {
    /// Reads the `node` attribute. COMPAT: some clients send an empty attribute when they mean no node.
    fn of(payload: &Element) -> Self {
        let node = payload.attribute("node").filter(|node| !node.is_empty());
        Self(node.map(str::to_owned))
    }

    /// Returns the reply for a node that this account has, such as a PEP node.
    fn own(
        &self,
        context: &IqContext<'_>,
        answer: impl Fn(&dyn AccountNodes, &str) -> Option<Answer>,
    ) -> Option<Answer> {
        let Addressee::Account(..) = context.addressee else {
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

    /// Finds the feature that provides this account node. Other users get `forbidden` for such a node, and
    /// strangers get `service-unavailable` for any other.
    fn of_account<'a>(
        &self,
        context: &IqContext<'a>,
    ) -> Result<Option<&'a dyn AccountNode>, Condition> {
        let Addressee::Account(_, relation) = context.addressee else {
            return Ok(None);
        };
        let node = self.0.as_deref();
        let node = node.and_then(|node| context.features.account_node(node));
        match relation {
            Relation::Own => Ok(node),
            // Other users may not query an owner-only node, whether or not the account exists (XEP-0013 §2.3).
            _ if node.is_some() => Err(Condition::Forbidden),
            Relation::Stranger => Err(Condition::ServiceUnavailable),
            Relation::Subscriber => Ok(None),
        }
    }
}
