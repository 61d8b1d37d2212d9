//! §8.2: what can be set for a node. One table has all of it: names, labels, values and defaults.

use rookery_stanza::payload::data_form::{Field, FieldType};

use crate::config::Most;
use crate::configuration::Profile;

/// One thing that can be set.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    /// Its name behind `pubsub#`.
    pub(crate) name: &'static str,
    label: &'static str,
    pub(crate) values: Values,
    /// Its value for an account, and for a service.
    defaults: [&'static str; 2],
}

/// The type of a setting's values.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Values {
    Flag,
    Text,
    /// Any language tag, although the form is a list (§16.4.4).
    Language,
    /// A number of at least one, or `max`.
    Number,
    OneOf(&'static [&'static str]),
    Many,
    /// Nothing but `false`: it is not done here.
    Off,
}

const fn setting(
    name: &'static str,
    label: &'static str,
    values: Values,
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
    setting("title", "Its name", Values::Text, [""; 2]),
    setting("description", "What it is about", Values::Text, [""; 2]),
    setting("language", "Its language", Values::Language, [""; 2]),
    setting(
        "type",
        "The kind of its items, often their namespace",
        Values::Text,
        [""; 2],
    ),
    setting(
        "access_model",
        "Who may subscribe and read",
        Values::OneOf(&["open", "presence", "roster", "authorize", "whitelist"]),
        ["presence", "open"],
    ),
    setting(
        "roster_groups_allowed",
        "The groups of the roster that may, where that decides",
        Values::Many,
        [""; 2],
    ),
    setting(
        "publish_model",
        "Who may publish",
        Values::OneOf(&["publishers", "subscribers", "open"]),
        ["publishers"; 2],
    ),
    setting(
        "subscribe",
        "Subscriptions are allowed",
        Values::Flag,
        ["1"; 2],
    ),
    setting("persist_items", "Items are kept", Values::Flag, ["1"; 2]),
    setting(
        "max_items",
        "The most items; max is as many as the server allows",
        Values::Number,
        ["1", "max"],
    ),
    setting(
        "publish_node_full",
        "What becomes of the oldest item, or of the new one, when there are as many",
        Values::OneOf(&["retract-oldest", "discard-oldest", "reject"]),
        ["retract-oldest"; 2],
    ),
    setting(
        "item_expire",
        "After how many seconds items are removed; max is never",
        Values::Number,
        ["max"; 2],
    ),
    setting(
        "max_payload_size",
        "The most bytes of what is published; max is as many as the server allows",
        Values::Number,
        ["max"; 2],
    ),
    setting(
        "deliver_notifications",
        "Subscribers are told of what is published",
        Values::Flag,
        ["1"; 2],
    ),
    setting(
        "deliver_payloads",
        "They get it at once",
        Values::Flag,
        ["1"; 2],
    ),
    setting(
        "send_last_published_item",
        "When the last item is sent again",
        Values::OneOf(&["never", "on_sub", "on_sub_and_presence"]),
        ["on_sub_and_presence", "on_sub"],
    ),
    setting(
        "notification_type",
        "The type of the messages",
        Values::OneOf(&["headline", "normal"]),
        ["headline"; 2],
    ),
    setting(
        "itemreply",
        "Whether items name who published them",
        Values::OneOf(&["none", "publisher"]),
        ["none", "publisher"],
    ),
    setting(
        "notify_retract",
        "Subscribers are told of items that are removed",
        Values::Flag,
        ["0", "1"],
    ),
    setting(
        "notify_delete",
        "Subscribers are told when the node is removed",
        Values::Flag,
        ["1"; 2],
    ),
    setting(
        "notify_config",
        "Subscribers are told when the configuration changes",
        Values::Flag,
        ["0"; 2],
    ),
    setting(
        "notify_sub",
        "Owners are told of subscribers",
        Values::Flag,
        ["0"; 2],
    ),
    setting(
        "purge_offline",
        "Items are removed when who published them goes",
        Values::Off,
        ["0"; 2],
    ),
    setting(
        "presence_based_delivery",
        "Only who is available is told",
        Values::Off,
        ["0"; 2],
    ),
    setting(
        "tempsub",
        "Subscriptions end with presence",
        Values::Off,
        ["0"; 2],
    ),
];

// === impl Setting ===

impl Setting {
    /// That of a field's name.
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

    /// The values in the one way in which they are kept; `None` when they are none. A number that reaches `most` is `max`.
    pub(crate) fn read(
        &self,
        field: &Field,
        profile: Profile,
        most: &Most,
    ) -> Option<Vec<Box<str>>> {
        let text = match field.value().unwrap_or_default() {
            // COMPAT: clients ask for it at every service; without presence this is what is left of it.
            "on_sub_and_presence" if profile == Profile::Shared => "on_sub",
            text => text,
        };
        let most = most.of(self.name);
        let value: Box<str> = match self.values {
            Values::Text | Values::Language => text.into(),
            Values::Flag => flag(field.boolean()?).into(),
            Values::Off if field.boolean()? => return None,
            Values::Off => flag(false).into(),
            Values::OneOf(names) => (*names.iter().find(|name| **name == text)?).into(),
            Values::Number if text == "max" => text.into(),
            Values::Number => match text.trim().parse().ok()? {
                0 => return None,
                number if number >= most => "max".into(),
                number => number.to_string().into(),
            },
            Values::Many => {
                let values = field.values.iter().filter(|value| !value.is_empty());
                return Some(values.map(|value| (&**value).into()).collect());
            }
        };
        Some(vec![value])
    }

    pub(crate) fn field(&self) -> Field {
        let field = Field::new(format!("pubsub#{}", self.name));
        let kind = match self.values {
            Values::Flag | Values::Off => FieldType::Boolean,
            Values::Text | Values::Number => FieldType::TextSingle,
            Values::OneOf(_) | Values::Language => FieldType::ListSingle,
            Values::Many => FieldType::ListMulti,
        };
        field.with_type(kind).with_label(self.label)
    }
}

fn flag(is_on: bool) -> &'static str {
    if is_on { "1" } else { "0" }
}
