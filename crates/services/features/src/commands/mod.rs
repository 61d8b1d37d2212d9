//! XEP-0050: Ad-Hoc Commands, which a host offers to its accounts.
//!
//! Any feature can add a command by implementing `AdHocCommand`. This module dispatches them, and
//! holds the commands that belong to no other feature.

mod ping;
mod sessions;
#[cfg(test)]
mod tests;

use rookery_extension::{
    AccountDiscoNodes, Feature, FeatureRegistry, FeatureSpec, HostDiscoNodes, IqAnswer, IqContext,
    IqHandler, IqHandlerScope, IqMethod, IqRequest, SenderRelationToAccount, SupportStatus,
    SupportedStandard,
};
use rookery_stanza::payload::command::{AdHocCommandPayload, AdHocCommandStatus};
use rookery_stanza::{Condition, StanzaError, ns};
use rookery_xml::Element;

/// Dispatches ad-hoc commands by node.
#[derive(Debug)]
pub struct AdHocCommandsFeature;

/// A `<command/>` request.
pub struct AdHocCommandRequest(AdHocCommandPayload);

impl Feature for AdHocCommandsFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "commands",
            source: "crates/services/features/src/commands",
            standards: &[SupportedStandard {
                document: "XEP-0050",
                title: "Ad-Hoc Commands",
                version: "1.3.0",
                status: SupportStatus::Complete,
                note: "",
            }],
            host_features: &[ns::COMMANDS],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.command(sessions::EndSessionsCommand);
        registry.command(ping::PingCommand);
        registry.host_nodes(AdHocCommandsFeature);
        registry.account_nodes(AdHocCommandsFeature);
        registry.iq(*self);
    }
}

/// Whether the requester is an account of this host. Only those may run commands.
fn is_own(context: &IqContext<'_>) -> bool {
    let account = context.account.jid;
    account.domain() == context.host.name() && account.local().is_some()
}

/// The name of a command. One that the provider's backend answers is named after its node.
fn name_of(node: &str, context: &IqContext<'_>) -> Option<String> {
    let own = context
        .features
        .command(node)
        .map(|it| it.name().to_owned());
    own.or_else(|| {
        context
            .features
            .app_request_kinds(context.host)
            .commands
            .take(node)
    })
}

impl IqHandler for AdHocCommandsFeature {
    type Request = AdHocCommandRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: true,
        // Some clients, such as the XMPP Interop Testing suite, send commands to their own bare JID.
        account: Some(SenderRelationToAccount::Own),
    };

    fn handle(
        &self,
        AdHocCommandRequest(command): AdHocCommandRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let known = context.features.command(&command.node);
        // §3.4. To the accounts of other hosts, the commands do not exist.
        let Some(known) = known.filter(|_| is_own(&context)) else {
            return IqAnswer::Now(Err(Condition::ItemNotFound.into()));
        };
        if !known.is_allowed(&context) {
            return IqAnswer::Now(Err(Condition::Forbidden.into()));
        }
        if command.is_canceled {
            return command_reply(&command, AdHocCommandStatus::Canceled, None);
        }
        known.execute(command, &context)
    }
}

/// Builds the reply to a command.
pub(crate) fn command_reply(
    command: &AdHocCommandPayload,
    status: AdHocCommandStatus,
    payload: impl IntoIterator<Item = Element>,
) -> IqAnswer {
    IqAnswer::Now(Ok(Some(command.answer(status, "1", payload))))
}

impl IqRequest for AdHocCommandRequest {
    const NAME: &'static str = AdHocCommandPayload::NAME;
    const NAMESPACE: &'static str = ns::COMMANDS;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Set)?;
        Ok(Self(AdHocCommandPayload::parse(payload)?))
    }
}

/// A user's own bare JID lists the commands of the host.
impl AccountDiscoNodes for AdHocCommandsFeature {
    fn list(&self, _: &IqContext<'_>) -> Vec<Element> {
        Vec::new()
    }

    fn info(&self, _: &str, _: &IqContext<'_>) -> Option<IqAnswer> {
        None
    }

    fn items(&self, node: &str, context: &IqContext<'_>) -> Option<IqAnswer> {
        let is_own_list =
            node == ns::COMMANDS && context.from.bare_str() == context.account.jid.as_str();
        is_own_list.then(|| IqAnswer::Now(Ok(HostDiscoNodes::items(self, node, context))))
    }
}

impl HostDiscoNodes for AdHocCommandsFeature {
    /// Answers disco#info for the command list node and for the node of each command (§2.2).
    fn info(&self, node: &str, context: &IqContext<'_>) -> Option<Element> {
        let (kind, name) = if node == ns::COMMANDS {
            ("command-list", "Commands".to_owned())
        } else {
            ("command-node", name_of(node, context)?)
        };
        let identity = Element::new("identity", ns::DISCO_INFO)
            .with_attribute("category", "automation")
            .with_attribute("type", kind)
            .with_attribute("name", name);
        let info = Element::new("query", ns::DISCO_INFO).with_attribute("node", node.to_owned());
        let features = [ns::COMMANDS, ns::DATA_FORMS]
            .map(|feature| Element::new("feature", ns::DISCO_INFO).with_attribute("var", feature));
        let info = info.with_child(identity);
        Some(features.into_iter().fold(info, Element::with_child))
    }

    fn items(&self, node: &str, context: &IqContext<'_>) -> Option<Element> {
        let items = Element::new("query", ns::DISCO_ITEMS).with_attribute("node", node.to_owned());
        if node != ns::COMMANDS {
            // disco#items on the node of a single command returns an empty list.
            return name_of(node, context).map(|_| items);
        }
        if !is_own(context) {
            return Some(items);
        }

        let commands = context
            .features
            .commands()
            .filter(|it| it.is_allowed(context));
        let commands = commands.map(|it| (it.node().to_owned(), it.name().to_owned()));
        let of_app = context.features.app_request_kinds(context.host).commands;
        let commands = commands.chain(of_app.into_iter().map(|node| (node.clone(), node)));
        Some(commands.fold(items, |items, (node, name)| {
            let item = Element::new("item", ns::DISCO_ITEMS)
                .with_attribute("jid", context.host.name().to_owned())
                .with_attribute("node", node)
                .with_attribute("name", name);
            items.with_child(item)
        }))
    }
}
