//! Reads and changes block lists (XEP-0191).

use rookery_stanza::IqType;
use rookery_xml::Element;

use super::prelude::*;

const NAMESPACE: &str = "urn:xmpp:blocking";

/// List the addresses that an account has blocked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListBlocked {
    /// The account's JID.
    jid: BareAddress,
}

/// An account's block list.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct BlockList {
    blocked: Vec<String>,
}

impl Operation for ListBlocked {
    type Answer = BlockList;
    const SPEC: OperationSpec = OperationSpec::read("list_blocked", "blocked", SUPPORT)
        .host_field("jid")
        .command("blocklist", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<BlockList> {
        let list = cx
            .ask_as(
                &self.jid.0,
                IqType::Get,
                Element::new("blocklist", NAMESPACE),
            )
            .await?;
        let items = list.iter().flat_map(Element::children);
        let blocked = items
            .filter_map(|it| it.attribute("jid"))
            .map(str::to_owned)
            .collect();
        Ok(BlockList { blocked })
    }
}

/// Add an address to an account's block list.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Block {
    /// The account's JID.
    jid: BareAddress,
    /// The JID or domain to block.
    contact: AnyAddress,
}

impl Operation for Block {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("block", "done", SUPPORT)
        .host_field("jid")
        .command("blocklist", "add")
        .message("{jid} blocks {contact}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        change(cx, self.jid, "block", self.contact).await
    }
}

/// Remove an address from an account's block list.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Unblock {
    /// The account's JID.
    jid: BareAddress,
    /// The JID or domain to unblock.
    contact: AnyAddress,
}

impl Operation for Unblock {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("unblock", "done", SUPPORT)
        .host_field("jid")
        .command("blocklist", "remove")
        .message("{jid} does not block {contact}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        change(cx, self.jid, "unblock", self.contact).await
    }
}

async fn change(
    cx: &OperationContext<'_>,
    account: BareAddress,
    command: &'static str,
    contact: AnyAddress,
) -> AdminResult<Done> {
    let item = Element::new("item", NAMESPACE).with_attribute("jid", String::from(contact));
    let command = Element::new(command, NAMESPACE).with_child(item);
    cx.ask_as(&account.0, IqType::Set, command)
        .await
        .map(|_| Done {})
}
