//! §8.2: the table of node settings, with their names, labels, types and defaults.

use rookery_stanza::payload::data_form::{Field, FieldType};

use crate::config::NodeLimits;
use crate::configuration::Profile;

/// One node configuration option.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    /// The field name without the `pubsub#` prefix.
    pub(crate) name: &'static str,
    label: &'static str,
    pub(crate) values: ValueType,
    /// The defaults for PEP and for a shared service.
    defaults: [&'static str; 2],
}

/// The type of a setting's values.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    Flag,
    Text,
    /// A language tag. Any tag is accepted, although the form shows a list of suggestions (§16.4.4).
    Language,
    /// A number of at least one, or `max`.
    Number,
    OneOf(&'static [&'static str]),
    Many,
    /// Only `false` is accepted: the feature is not supported.
    Off,
}

const fn setting(
    name: &'static str,
    label: &'static str,
    values: ValueType,
    defaults: [&'static str; 2],
) -> Setting {
    Setting {
        name,
        label,
        values,
        defaults,
    }
}

pub(crate) static SETTINGS: &[Setting] = &[
    setting("title", "Node title", ValueType::Text, [""; 2]),
    setting("description", "Node description", ValueType::Text, [""; 2]),
    setting("language", "Node language", ValueType::Language, [""; 2]),
    setting(
        "type",
        "Payload type, usually its namespace",
        ValueType::Text,
        [""; 2],
    ),
    setting(
        "access_model",
        "Who may subscribe and read",
        ValueType::OneOf(&["open", "presence", "roster", "authorize", "whitelist"]),
        ["presence", "open"],
    ),
    setting(
        "roster_groups_allowed",
        "Roster groups allowed by the roster access model",
        ValueType::Many,
        [""; 2],
    ),
    setting(
        "publish_model",
        "Who may publish",
        ValueType::OneOf(&["publishers", "subscribers", "open"]),
        ["publishers"; 2],
    ),
    setting(
        "subscribe",
        "Subscriptions are allowed",
        ValueType::Flag,
        ["1"; 2],
    ),
    setting("persist_items", "Items are kept", ValueType::Flag, ["1"; 2]),
    setting(
        "max_items",
        "Maximum number of items (max for the server's limit)",
        ValueType::Number,
        ["1", "max"],
    ),
    setting(
        "publish_node_full",
        "What to do when an item is published to a full node",
        ValueType::OneOf(&["retract-oldest", "discard-oldest", "reject"]),
        ["retract-oldest"; 2],
    ),
    setting(
        "item_expire",
        "After how many seconds items are removed; max is never",
        ValueType::Number,
        ["max"; 2],
    ),
    setting(
        "max_payload_size",
        "Maximum payload size in bytes (max for the server's limit)",
        ValueType::Number,
        ["max"; 2],
    ),
    setting(
        "deliver_notifications",
        "Notify subscribers of published items",
        ValueType::Flag,
        ["1"; 2],
    ),
    setting(
        "deliver_payloads",
        "Include payloads in notifications",
        ValueType::Flag,
        ["1"; 2],
    ),
    setting(
        "send_last_published_item",
        "When the last item is sent again",
        ValueType::OneOf(&["never", "on_sub", "on_sub_and_presence"]),
        ["on_sub_and_presence", "on_sub"],
    ),
    setting(
        "notification_type",
        "Message type of notifications",
        ValueType::OneOf(&["headline", "normal"]),
        ["headline"; 2],
    ),
    setting(
        "itemreply",
        "Whether items name their publisher",
        ValueType::OneOf(&["none", "publisher"]),
        ["none", "publisher"],
    ),
    setting(
        "notify_retract",
        "Notify subscribers when items are removed",
        ValueType::Flag,
        ["0", "1"],
    ),
    setting(
        "notify_delete",
        "Notify subscribers when the node is deleted",
        ValueType::Flag,
        ["1"; 2],
    ),
    setting(
        "notify_config",
        "Notify subscribers when the configuration changes",
        ValueType::Flag,
        ["0"; 2],
    ),
    setting(
        "notify_sub",
        "Notify owners of subscription changes",
        ValueType::Flag,
        ["0"; 2],
    ),
    setting(
        "purge_offline",
        "Remove items when their publisher goes offline",
        ValueType::Off,
        ["0"; 2],
    ),
    setting(
        "presence_based_delivery",
        "Notify only subscribers who are online",
        ValueType::Off,
        ["0"; 2],
    ),
    setting(
        "tempsub",
        "End subscriptions when the subscriber goes offline",
        ValueType::Off,
        ["0"; 2],
    ),
];

// === impl Setting ===

impl Setting {
    /// Looks up a setting by its form field name.
    pub(crate) fn of(var: &str) -> Option<&'static Self> {
        let name = var.strip_prefix("pubsub#")?;
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    pub(crate) fn default(&self, profile: Profile) -> &'static str {
        let [personal, shared] = self.defaults;
        match profile {
            Profile::Personal => personal,
            Profile::Shared => shared,
        }
    }

    /// Converts a field's values to their stored form; `None` if invalid. A number at or over the limit becomes `max`.
    pub(crate) fn read(
        &self,
        field: &Field,
        profile: Profile,
        most: &NodeLimits,
    ) -> Option<Vec<Box<str>>> {
        let text = match field.value().unwrap_or_default() {
            // COMPAT: clients request `on_sub_and_presence` from every service. A standalone service sees no presence,
            // so treat it as `on_sub`.
            "on_sub_and_presence" if profile == Profile::Shared => "on_sub",
            text => text,
        };
        let most = most.of(self.name);
        let value: Box<str> = match self.values {
            ValueType::Text | ValueType::Language => text.into(),
            ValueType::Flag => flag(field.boolean()?).into(),
            ValueType::Off if field.boolean()? => return None,
            ValueType::Off => flag(false).into(),
            ValueType::OneOf(names) => (*names.iter().find(|name| **name == text)?).into(),
            ValueType::Number if text == "max" => text.into(),
            ValueType::Number => match text.trim().parse().ok()? {
                0 => return None,
                number if number >= most => "max".into(),
                number => number.to_string().into(),
            },
            ValueType::Many => {
                let values = field.values.iter().filter(|value| !value.is_empty());
                return Some(values.map(|value| (&**value).into()).collect());
            }
        };
        Some(vec![value])
    }

    pub(crate) fn field(&self) -> Field {
        let field = Field::new(format!("pubsub#{}", self.name));
        let kind = match self.values {
            ValueType::Flag | ValueType::Off => FieldType::Boolean,
            ValueType::Text | ValueType::Number => FieldType::TextSingle,
            ValueType::OneOf(_) | ValueType::Language => FieldType::ListSingle,
            ValueType::Many => FieldType::ListMulti,
        };
        field.with_type(kind).with_label(self.label)
    }
}

fn flag(is_on: bool) -> &'static str {
    if is_on { "1" } else { "0" }
}
