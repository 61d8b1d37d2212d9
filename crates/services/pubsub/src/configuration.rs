//! The configuration of a pubsub node, and its form (XEP-0060 §8.2).

use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};
use rookery_stanza::{Condition, StanzaError};

use crate::config::PubsubLimits;
use crate::setting::{NodeConfigOption, NodeOptionType, SETTINGS, UNLISTED};

/// The `FORM_TYPE` of node configuration forms.
const NODE_CONFIG: &str = "http://jabber.org/protocol/pubsub#node_config";

/// The languages that the form suggests.
const LANGUAGES: [&str; 12] = [
    "ar", "de", "en", "es", "fr", "hi", "it", "ja", "pl", "pt", "ru", "zh",
];

/// Whether a pubsub service is an account's PEP service or a standalone one. This determines its nodes' defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PubsubServiceKind {
    /// The PEP service of an account (XEP-0163).
    Personal,
    /// A standalone service shared by many users.
    Shared,
}

/// Who may subscribe to a node and read its items (XEP-0060 §4.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessModel {
    /// Anyone may subscribe and read items.
    Open,
    /// Only contacts who are subscribed to the PEP owner's presence may subscribe and read items.
    Presence,
    /// Only presence subscribers in the allowed groups of the PEP owner's roster may subscribe and read items.
    Roster,
    /// An owner must approve each subscription request; approved subscribers may read items.
    Authorize,
    /// Only the node's members, publishers and owners may subscribe and read items.
    Whitelist,
}

/// When a node sends its last published item to a subscriber (`pubsub#send_last_published_item`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendLastItemPolicy {
    /// The last published item is never resent.
    Never,
    /// On a new subscription.
    OnSubscription,
    /// On a new subscription, and when a subscriber comes online.
    OnPresence,
}

/// The configuration of a node, stored as its differences from the defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PubsubNodeConfig {
    profile: PubsubServiceKind,
    changed: Vec<(&'static NodeConfigOption, Vec<Box<str>>)>,
}

// === impl PubsubNodeConfig ===

impl PubsubNodeConfig {
    /// The kind of service that the node belongs to.
    pub(crate) fn profile(&self) -> PubsubServiceKind {
        self.profile
    }

    /// Whether the access model needs a roster, which only PEP has.
    pub(crate) fn needs_roster(&self) -> bool {
        matches!(self.access(), AccessModel::Presence | AccessModel::Roster)
    }

    /// Creates the default configuration.
    pub fn new(profile: PubsubServiceKind) -> Self {
        Self {
            profile,
            changed: Vec::new(),
        }
    }

    /// The settings that differ from the defaults, in their stored form.
    pub(crate) fn changed(&self) -> impl Iterator<Item = (&'static str, &[Box<str>])> {
        let changed = self.changed.iter();
        changed.map(|(setting, values)| (setting.name, values.as_slice()))
    }

    /// Sets a node setting to values that are already in their stored form, without validating
    /// them. Ignores unknown settings.
    pub(crate) fn set_stored(&mut self, name: &str, values: Vec<Box<str>>) {
        if let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) {
            self.put(setting, values);
        }
    }

    fn put(&mut self, setting: &'static NodeConfigOption, values: Vec<Box<str>>) {
        self.changed.retain(|(other, _)| other.name != setting.name);
        let is_default = match values.as_slice() {
            [] => true,
            [only] => **only == *setting.default(self.profile),
            _ => false,
        };
        if !is_default {
            self.changed.push((setting, values));
            self.changed.sort_by_key(|(setting, _)| setting.name);
        }
    }

    /// Applies the fields of a form. Unknown fields are ignored (XEP-0004 §3.2).
    ///
    /// # Errors
    /// The name of a field with an invalid value.
    pub(crate) fn set(&mut self, form: &DataForm, most: &PubsubLimits) -> Result<(), String> {
        for field in &form.fields {
            let Some(setting) = field.var.as_deref().and_then(NodeConfigOption::of) else {
                continue;
            };
            let read = setting.read(field, self.profile, most);
            let values = read.ok_or_else(|| format!("pubsub#{}", setting.name))?;
            self.put(setting, values);
        }
        Ok(())
    }

    /// Whether the configuration meets the preconditions in a publish-options form (§7.1.5).
    pub(crate) fn meets_preconditions(&self, form: &DataForm, most: &PubsubLimits) -> bool {
        let mut fields = form.fields.iter();
        fields.all(|field| {
            let Some(var) = field.var.as_deref().filter(|var| *var != "FORM_TYPE") else {
                return true;
            };
            let setting = NodeConfigOption::of(var);
            setting.is_some_and(|setting| {
                let wanted = setting.read(field, self.profile, most);
                wanted.is_some_and(|wanted| self.has(setting, &wanted))
            })
        })
    }

    fn has(&self, setting: &'static NodeConfigOption, wanted: &[Box<str>]) -> bool {
        match self.values(setting) {
            Some(values) => values == wanted,
            None => match wanted {
                [] => true,
                [only] => **only == *setting.default(self.profile),
                _ => false,
            },
        }
    }

    fn values(&self, setting: &'static NodeConfigOption) -> Option<&[Box<str>]> {
        let mut changed = self.changed.iter();
        let found = changed.find(|(other, _)| other.name == setting.name);
        found.map(|(_, values)| values.as_slice())
    }

    /// The value of a single-valued setting.
    fn get(&self, name: &str) -> &str {
        let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) else {
            return "";
        };
        let set = self.values(setting).and_then(<[_]>::first);
        set.map_or(setting.default(self.profile), |value| &**value)
    }

    /// Whether a boolean setting is on.
    pub(crate) fn is_enabled(&self, name: &str) -> bool {
        self.get(name) == "1"
    }

    /// Who may subscribe and read.
    pub fn access(&self) -> AccessModel {
        match self.get("access_model") {
            "open" => AccessModel::Open,
            "presence" => AccessModel::Presence,
            "roster" => AccessModel::Roster,
            "authorize" => AccessModel::Authorize,
            _ => AccessModel::Whitelist,
        }
    }

    /// Who may publish: `publishers`, `subscribers` or `open`.
    pub(crate) fn publish_model(&self) -> &str {
        self.get("publish_model")
    }

    /// The roster groups allowed under the `roster` access model.
    pub(crate) fn groups(&self) -> &[Box<str>] {
        let setting = NodeConfigOption::of("pubsub#roster_groups_allowed");
        setting
            .and_then(|setting| self.values(setting))
            .unwrap_or_default()
    }

    /// When the node sends its last published item to a subscriber.
    pub fn send_last(&self) -> SendLastItemPolicy {
        match self.get("send_last_published_item") {
            "on_sub" => SendLastItemPolicy::OnSubscription,
            "on_sub_and_presence" => SendLastItemPolicy::OnPresence,
            _ => SendLastItemPolicy::Never,
        }
    }

    /// Whether the node's notifications have the message type `headline`.
    pub(crate) fn are_headlines(&self) -> bool {
        self.get("notification_type") == "headline"
    }

    /// Whether items are sent with a `publisher` attribute.
    pub(crate) fn names_publisher(&self) -> bool {
        self.get("itemreply") == "publisher"
    }

    /// Whether a full node rejects new items.
    pub(crate) fn refuses_when_full(&self) -> bool {
        self.get("publish_node_full") == "reject"
    }

    /// Whether a full node drops its oldest item without a notification.
    pub(crate) fn discards_oldest(&self) -> bool {
        self.get("publish_node_full") == "discard-oldest"
    }

    /// Whether items are stored and never expire, so that only a retraction or a newer item removes them.
    pub fn is_permanent(&self) -> bool {
        self.is_enabled("persist_items") && self.number("item_expire").is_none()
    }

    /// The node's title; may be empty.
    pub fn title(&self) -> &str {
        self.get("title")
    }

    /// The value of a numeric setting; `None` for `max`.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse().ok()
    }

    /// Builds a form field for each setting whose name passes the filter `shown`. The owner's form
    /// has all settings (XEP-0060 §8.2.2), and node metadata only the public ones (§5.4).
    pub(crate) fn fields(&self, mut shown: impl FnMut(&str) -> bool) -> Vec<FormField> {
        let settings = SETTINGS.iter().filter(|setting| shown(setting.name));
        let fields = settings.map(|setting| {
            let field = setting.field();
            let field = match (&setting.values, self.values(setting)) {
                (_, Some(values)) => field.with_values(values.iter().map(ToString::to_string)),
                (NodeOptionType::Many | NodeOptionType::Jids | NodeOptionType::Language, None) => {
                    field
                }
                (_, None) => field.with_value(setting.default(self.profile)),
            };
            let options: Vec<&str> = match setting.values {
                NodeOptionType::OneOf(names) => names
                    .iter()
                    .copied()
                    .filter(|it| self.profile.allows(it))
                    .collect(),
                NodeOptionType::Language => {
                    let current = Some(self.get(setting.name));
                    let other = current.filter(|it| !it.is_empty() && !LANGUAGES.contains(it));
                    other.into_iter().chain(LANGUAGES).collect()
                }
                _ => Vec::new(),
            };
            let add =
                |field: FormField, name: &str| field.with_option(name.to_owned(), name.to_owned());
            options.into_iter().fold(field, add)
        });
        fields.collect()
    }

    /// The owner's configuration form.
    pub(crate) fn form(&self, form_type: FormType) -> DataForm {
        let mut form = DataForm::of_kind(form_type, NODE_CONFIG);
        form.fields.extend(
            self.fields(|name| name != UNLISTED || self.profile == PubsubServiceKind::Shared),
        );
        form
    }
}

/// Refuses a form that asks for collections (XEP-0248) or for XSL transformations (XEP-0060 §16.4.4). Empty fields
/// pass, because libraries submit them.
pub(crate) fn refuse_unsupported_options(form: &DataForm) -> Result<(), StanzaError> {
    for field in &form.fields {
        let value = field.values.iter().find(|value| !value.is_empty());
        match field.var.as_deref().zip(value.map(|value| &**value)) {
            Some(
                ("pubsub#node_type", "collection") | ("pubsub#collection" | "pubsub#children", _),
            ) => {
                return Err(crate::error::unsupported("collections"));
            }
            Some((var @ ("pubsub#body_xslt" | "pubsub#dataform_xslt"), _)) => {
                let error = StanzaError::new(Condition::NotAcceptable);
                return Err(error.with_text(format!("the field {var} is not supported")));
            }
            _ => {}
        }
    }
    Ok(())
}

// === impl PubsubServiceKind ===

impl PubsubServiceKind {
    /// Whether this kind of service supports an option value. Values that depend on presence or a roster are for PEP
    /// only.
    fn allows(self, value: &str) -> bool {
        self == Self::Personal || !matches!(value, "presence" | "roster" | "on_sub_and_presence")
    }
}
