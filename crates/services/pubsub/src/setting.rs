//! The table of pubsub node settings (XEP-0060 §8.2), with their names, labels, types and defaults.

use rookery_stanza::Jid;
use rookery_stanza::payload::data_form::{FormField, FormFieldType};

use crate::config::PubsubLimits;
use crate::configuration::PubsubServiceKind;

/// The option that hides a node of a standalone service from strangers' service discovery. XEP-0060 has none.
pub(crate) const UNLISTED: &str = "x-unlisted";

/// One node configuration option.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NodeConfigOption {
    /// The field name without the `pubsub#` prefix.
    pub(crate) name: &'static str,
    label: &'static str,
    pub(crate) values: NodeOptionType,
    /// The option's default value in a PEP service, then in a standalone pubsub service.
    defaults: [&'static str; 2],
}

/// The type of a setting's values.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NodeOptionType {
    Flag,
    Text,
    /// A language tag. Any tag is accepted, although the form shows a list of suggestions (§16.4.4).
    Language,
    /// A number of at least one, or `max`.
    Number,
    OneOf(&'static [&'static str]),
    Many,
    Jids,
    /// Only `false` is accepted: the feature is not supported.
    Unsupported,
}

const fn setting(
    name: &'static str,
    label: &'static str,
    values: NodeOptionType,
    defaults: [&'static str; 2],
) -> NodeConfigOption {
    NodeConfigOption {
        name,
        label,
        values,
        defaults,
    }
}

pub(crate) static SETTINGS: &[NodeConfigOption] = &[
    setting("title", "Node title", NodeOptionType::Text, [""; 2]),
    setting(
        "description",
        "Node description",
        NodeOptionType::Text,
        [""; 2],
    ),
    setting(
        "language",
        "Node language",
        NodeOptionType::Language,
        [""; 2],
    ),
    setting(
        "type",
        "Payload type, usually its namespace",
        NodeOptionType::Text,
        [""; 2],
    ),
    setting(
        "node_type",
        "Node type",
        NodeOptionType::OneOf(&["leaf"]),
        ["leaf"; 2],
    ),
    setting(
        "contact",
        "Whom to contact with questions",
        NodeOptionType::Jids,
        [""; 2],
    ),
    setting(
        "access_model",
        "Who may subscribe and read",
        NodeOptionType::OneOf(&["open", "presence", "roster", "authorize", "whitelist"]),
        ["presence", "open"],
    ),
    setting(
        "roster_groups_allowed",
        "Roster groups allowed by the roster access model",
        NodeOptionType::Many,
        [""; 2],
    ),
    setting(
        "publish_model",
        "Who may publish",
        NodeOptionType::OneOf(&["publishers", "subscribers", "open"]),
        ["publishers"; 2],
    ),
    setting(
        "subscribe",
        "Subscriptions are allowed",
        NodeOptionType::Flag,
        ["1"; 2],
    ),
    setting(
        "persist_items",
        "Items are kept",
        NodeOptionType::Flag,
        ["1"; 2],
    ),
    setting(
        "max_items",
        "Maximum number of items (max for the server's limit)",
        NodeOptionType::Number,
        ["1", "max"],
    ),
    setting(
        "publish_node_full",
        "What to do when an item is published to a full node",
        NodeOptionType::OneOf(&["retract-oldest", "discard-oldest", "reject"]),
        ["retract-oldest"; 2],
    ),
    setting(
        "item_expire",
        "After how many seconds items are removed; max is never",
        NodeOptionType::Number,
        ["max"; 2],
    ),
    setting(
        "max_payload_size",
        "Maximum payload size in bytes (max for the server's limit)",
        NodeOptionType::Number,
        ["max"; 2],
    ),
    setting(
        "deliver_notifications",
        "Notify subscribers of published items",
        NodeOptionType::Flag,
        ["1"; 2],
    ),
    setting(
        "deliver_payloads",
        "Include payloads in notifications",
        NodeOptionType::Flag,
        ["1"; 2],
    ),
    setting(
        "send_last_published_item",
        "When the last item is sent again",
        NodeOptionType::OneOf(&["never", "on_sub", "on_sub_and_presence"]),
        ["on_sub_and_presence", "on_sub"],
    ),
    setting(
        "notification_type",
        "Message type of notifications",
        NodeOptionType::OneOf(&["headline", "normal"]),
        ["headline"; 2],
    ),
    setting(
        "itemreply",
        "Whether items name their publisher",
        NodeOptionType::OneOf(&["none", "publisher"]),
        ["none", "publisher"],
    ),
    setting(
        "notify_retract",
        "Notify subscribers when items are removed",
        NodeOptionType::Flag,
        ["0", "1"],
    ),
    setting(
        "notify_delete",
        "Notify subscribers when the node is deleted",
        NodeOptionType::Flag,
        ["1"; 2],
    ),
    setting(
        "notify_config",
        "Notify subscribers when the configuration changes",
        NodeOptionType::Flag,
        ["0"; 2],
    ),
    setting(
        "notify_sub",
        "Notify owners of subscription changes",
        NodeOptionType::Flag,
        ["0"; 2],
    ),
    setting(
        UNLISTED,
        "List the node only to its users and to those who may create nodes",
        NodeOptionType::Flag,
        ["0"; 2],
    ),
    setting(
        "purge_offline",
        "Remove items when their publisher goes offline",
        NodeOptionType::Unsupported,
        ["0"; 2],
    ),
    setting(
        "presence_based_delivery",
        "Notify only subscribers who are online",
        NodeOptionType::Unsupported,
        ["0"; 2],
    ),
    setting(
        "tempsub",
        "End subscriptions when the subscriber goes offline",
        NodeOptionType::Unsupported,
        ["0"; 2],
    ),
];

// === impl NodeConfigOption ===

impl NodeConfigOption {
    /// Looks up a setting by its form field name.
    pub(crate) fn of(var: &str) -> Option<&'static Self> {
        let name = var.strip_prefix("pubsub#")?;
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    pub(crate) fn default(&self, profile: PubsubServiceKind) -> &'static str {
        let [personal, shared] = self.defaults;
        match profile {
            PubsubServiceKind::Personal => personal,
            PubsubServiceKind::Shared => shared,
        }
    }

    /// Converts a form field's values to their stored form; `None` if they are invalid. A number at
    /// or above the server's limit for this option is stored as `max`.
    pub(crate) fn read(
        &self,
        field: &FormField,
        profile: PubsubServiceKind,
        most: &PubsubLimits,
    ) -> Option<Vec<Box<str>>> {
        let text = match field.value().unwrap_or_default() {
            // COMPAT: clients request `on_sub_and_presence` from every service. A standalone service sees no presence,
            // so treat it as `on_sub`.
            "on_sub_and_presence" if profile == PubsubServiceKind::Shared => "on_sub",
            text => text,
        };
        let most = most.of(self.name);
        let value: Box<str> = match self.values {
            NodeOptionType::Text | NodeOptionType::Language => text.into(),
            NodeOptionType::Flag => flag(field.boolean()?).into(),
            NodeOptionType::Unsupported if field.boolean()? => return None,
            NodeOptionType::Unsupported => flag(false).into(),
            NodeOptionType::OneOf(names) => (*names.iter().find(|name| **name == text)?).into(),
            NodeOptionType::Number if text == "max" => text.into(),
            NodeOptionType::Number => match text.trim().parse().ok()? {
                0 => return None,
                number if number >= most => "max".into(),
                number => number.to_string().into(),
            },
            NodeOptionType::Jids => {
                let values = field.values.iter().filter(|value| !value.is_empty());
                return values
                    .map(|value| {
                        Jid::parse(value)
                            .ok()
                            .filter(|it| !it.has_extended_localpart())
                    })
                    .map(|jid| Some(jid?.as_str().into()))
                    .collect();
            }
            NodeOptionType::Many => {
                let values = field.values.iter().filter(|value| !value.is_empty());
                return Some(values.map(|value| (&**value).into()).collect());
            }
        };
        Some(vec![value])
    }

    pub(crate) fn field(&self) -> FormField {
        let field = FormField::new(format!("pubsub#{}", self.name));
        let kind = match self.values {
            NodeOptionType::Flag | NodeOptionType::Unsupported => FormFieldType::Boolean,
            NodeOptionType::Text | NodeOptionType::Number => FormFieldType::TextSingle,
            NodeOptionType::OneOf(_) | NodeOptionType::Language => FormFieldType::ListSingle,
            NodeOptionType::Many => FormFieldType::ListMulti,
            NodeOptionType::Jids => FormFieldType::JidMulti,
        };
        field.with_type(kind).with_label(self.label)
    }
}

fn flag(is_on: bool) -> &'static str {
    if is_on { "1" } else { "0" }
}
