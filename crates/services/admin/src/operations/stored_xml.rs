//! Reads and replaces vCards (XEP-0054) and private XML (XEP-0049).

use rookery_stanza::IqType;
use rookery_xml::Element;

use super::prelude::*;

const VCARD: &str = "vcard-temp";
const PRIVATE: &str = "jabber:iq:private";

/// A stored XML element.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct StoredXml {
    /// The element; empty if nothing is stored.
    xml: String,
}

/// Show an account's vCard.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowVcard {
    /// The account's JID.
    jid: BareAddress,
}

impl Operation for ShowVcard {
    type Answer = StoredXml;
    const SPEC: OperationSpec = OperationSpec::read("show_vcard", "xml", SUPPORT)
        .host_field("jid")
        .command("vcard", "show")
        .message("{xml}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<StoredXml> {
        let empty = Element::new("vCard", VCARD);
        let card = cx.ask_as(&self.jid.0, IqType::Get, empty.clone()).await?;
        Ok(StoredXml {
            xml: to_text(&card.unwrap_or(empty)),
        })
    }
}

/// Replace an account's vCard.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetVcard {
    /// The account's JID.
    jid: BareAddress,
    /// The whole vCard, such as `<vCard xmlns='vcard-temp'><FN>Alice</FN></vCard>`.
    xml: String,
}

impl Operation for SetVcard {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("set_vcard", "done", SUPPORT)
        .host_field("jid")
        .command("vcard", "set")
        .message("vCard of {jid} replaced");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let card = parse(&self.xml)?;
        if !card.is("vCard", VCARD) {
            return Err(AdminError::invalid(
                "xml",
                "must be a <vCard xmlns='vcard-temp'>",
            ));
        }
        cx.ask_as(&self.jid.0, IqType::Set, card)
            .await
            .map(|_| Done {})
    }
}

/// Show an element of an account's private XML storage.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowPrivateXml {
    /// The account's JID.
    jid: BareAddress,
    /// An empty element with the wanted name and namespace, such as `<storage xmlns='storage:bookmarks'/>`.
    xml: String,
}

impl Operation for ShowPrivateXml {
    type Answer = StoredXml;
    const SPEC: OperationSpec = OperationSpec::read("show_private_xml", "xml", SUPPORT)
        .host_field("jid")
        .command("private", "show")
        .message("{xml}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<StoredXml> {
        let query = cx
            .ask_as(&self.jid.0, IqType::Get, private_query(&self.xml)?)
            .await?;
        let xml = query
            .iter()
            .flat_map(Element::children)
            .map(to_text)
            .collect();
        Ok(StoredXml { xml })
    }
}

/// Replace an element of an account's private XML storage.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetPrivateXml {
    /// The account's JID.
    jid: BareAddress,
    /// The element, with its namespace.
    xml: String,
}

impl Operation for SetPrivateXml {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("set_private_xml", "done", SUPPORT)
        .host_field("jid")
        .command("private", "set")
        .message("stored for {jid}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.ask_as(&self.jid.0, IqType::Set, private_query(&self.xml)?)
            .await
            .map(|_| Done {})
    }
}

fn private_query(xml: &str) -> AdminResult<Element> {
    let element = parse(xml)?;
    if element.namespace().is_empty() {
        return Err(AdminError::invalid("xml", "must have a namespace"));
    }
    Ok(Element::new("query", PRIVATE).with_child(element))
}

fn parse(xml: &str) -> AdminResult<Element> {
    Element::parse_str(xml.trim()).map_err(|error| AdminError::invalid("xml", error))
}

pub(super) fn to_text(element: &Element) -> String {
    String::from_utf8_lossy(&element.to_bytes("")).into_owned()
}
