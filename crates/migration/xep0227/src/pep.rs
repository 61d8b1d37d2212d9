//! PEP nodes and their items.

use std::collections::BTreeMap;

use rookery_import_stream::{FormOption, Node, NodeItem, PubsubData, Record, xml_text};
use rookery_xml::Element;

use crate::account::{named, required};

pub(crate) const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
pub(crate) const OWNER: &str = "http://jabber.org/protocol/pubsub#owner";

/// An account's nodes, each of which is spread over several elements.
#[derive(Default)]
pub(crate) struct Nodes(BTreeMap<String, Node>);

pub(crate) fn item(node: &str, item: &Element, order: u64) -> Result<Record, String> {
    Ok(Record::Pubsub(PubsubData::Item(NodeItem {
        node: node.to_owned(),
        id: required(item, "id")?,
        publisher: item.attribute("publisher").map(str::to_owned),
        order,
        time: 0,
        xml: item.children().next().map(xml_text),
    })))
}

fn option(field: &Element) -> Option<FormOption> {
    let var = field.attribute("var").filter(|it| *it != "FORM_TYPE")?;
    let mut values: Vec<_> = named(field, "value")
        .map(|it| it.text().into_owned())
        .collect();
    match values.first() {
        // COMPAT: Prosody leaves a field empty if it has mod_pep's default.
        None => values.push(String::from(match var {
            "pubsub#access_model" => "presence",
            "pubsub#publish_model" => "publishers",
            "pubsub#max_items" | "pubsub#persist_items" => "1",
            "pubsub#send_last_published_item" => "on_sub_and_presence",
            _ => return None,
        })),
        Some(value) if field.attribute("type") == Some("boolean") => {
            return Some(FormOption::flag(var, matches!(value.trim(), "1" | "true")));
        }
        Some(_) => {}
    }
    Some(FormOption {
        var: var.to_owned(),
        values,
    })
}

impl Nodes {
    /// Adds a `<configure/>`, `<affiliations/>` or `<subscriptions/>`.
    pub(crate) fn add(&mut self, part: &Element) -> Result<(), String> {
        let node = self.0.entry(required(part, "node")?).or_default();
        node.options.extend(
            named(part, "x")
                .flat_map(Element::children)
                .filter_map(option),
        );
        for entry in named(part, "affiliation") {
            node.affiliations.push((
                required(entry, "jid")?,
                required(entry, "affiliation")?.replace('_', "-"),
            ));
        }
        for entry in named(part, "subscription") {
            // COMPAT: Prosody misnames the attribute.
            let state =
                required(entry, "subscribed").or_else(|_| required(entry, "subscription"))?;
            if state != "none" {
                node.subscriptions.push((required(entry, "jid")?, state));
            }
        }
        Ok(())
    }

    pub(crate) fn into_records(self) -> impl Iterator<Item = Record> {
        self.0
            .into_iter()
            .map(|(name, node)| Record::Pubsub(PubsubData::Node(Node { name, ..node })))
    }
}
