//! Service discovery of pubsub nodes and their metadata (XEP-0060 §5.2 to §5.4).

use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};
use rookery_stanza::{StanzaError, date, ns};
use rookery_xml::Element;

use super::PubsubRequestProcessor;
use crate::PUBSUB;
use crate::access::PubsubRequester;
use crate::affiliation::PubsubAffiliation;
use crate::setting::UNLISTED;

/// The settings shown as public metadata.
const PUBLIC_SETTINGS: [&str; 8] = [
    "title",
    "description",
    "language",
    "type",
    "access_model",
    "publish_model",
    "max_items",
    "contact",
];

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    /// The disco items for the nodes that the requester may find and read (§5.2; XEP-0163 §6.2).
    pub fn node_items(&self, requester: &PubsubRequester<'_>) -> Vec<Element> {
        let nodes = self.nodes.iter();
        let seen = nodes.filter(|(_, node)| {
            let is_listed = !node.configuration.is_enabled(UNLISTED)
                || requester.may_create
                || node.references_account(&requester.jid.bare());
            is_listed
                && node
                    .check_read_access(requester, self.contacts, true)
                    .is_ok()
        });
        let items = seen.map(|(name, node)| {
            let item = Element::new("item", ns::DISCO_ITEMS)
                .with_attribute("jid", self.address.to_string())
                .with_attribute("node", name.to_owned());
            match node.configuration.title() {
                "" => item,
                title => item.with_attribute("name", title.to_owned()),
            }
        });
        items.collect()
    }

    /// The identity and metadata of a node (§5.3, §5.4).
    ///
    /// # Errors
    /// The node does not exist, or the requester may not access it.
    pub fn node_info(
        &self,
        name: &str,
        requester: &PubsubRequester<'_>,
    ) -> Result<Element, StanzaError> {
        let node = self.node(name)?;
        node.check_read_access(requester, self.contacts, true)?;
        let identity = Element::new("identity", ns::DISCO_INFO)
            .with_attribute("category", "pubsub")
            .with_attribute("type", "leaf");
        let identity = match node.configuration.title() {
            "" => identity,
            title => identity.with_attribute("name", title.to_owned()),
        };
        let feature = Element::new("feature", ns::DISCO_INFO).with_attribute("var", PUBSUB);
        let kind = "http://jabber.org/protocol/pubsub#meta-data";
        let mut form = DataForm::of_kind(FormType::Result, kind);
        form.fields.extend(
            node.configuration
                .fields(|it| PUBLIC_SETTINGS.contains(&it)),
        );
        let created = i64::try_from(node.created).unwrap_or(i64::MAX);
        let subscribers = node.subscriptions.iter().filter(|it| !it.pending).count();
        let publishers = node.affiliations.iter();
        let publishers = publishers.filter(|(_, it)| *it == PubsubAffiliation::Publisher);
        for (name, values) in [
            ("pubsub#creator", vec![node.creator.to_string()]),
            ("pubsub#creation_date", vec![date::format(created)]),
            ("pubsub#num_subscribers", vec![subscribers.to_string()]),
            (
                "pubsub#owner",
                node.owners().map(ToString::to_string).collect(),
            ),
            (
                "pubsub#publisher",
                publishers.map(|(jid, _)| jid.to_string()).collect(),
            ),
        ] {
            form.fields.push(FormField::new(name).with_values(values));
        }
        let info = Element::new("query", ns::DISCO_INFO).with_attribute("node", name.to_owned());
        let info = info.with_child(identity).with_child(feature);
        Ok(info.with_child(form.to_element()))
    }
}
