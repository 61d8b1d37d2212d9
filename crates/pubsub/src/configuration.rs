//! §8.2: what can be set for a node. One table has all of it: names, labels, values and defaults.

use rookery_stanza::payload::data_form::{Field, FieldType, Form, FormType};

use crate::config::Most;

/// The `FORM_TYPE` of configurations.
const NODE_CONFIG: &str = "http://jabber.org/protocol/pubsub#node_config";

/// The languages that the form suggests.
const LANGUAGES: [&str; 12] = [
    "ar", "de", "en", "es", "fr", "hi", "it", "ja", "pl", "pt", "ru", "zh",
];

/// What the service is for, by which defaults differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// An account (XEP-0163).
    Personal,
    /// Many people.
    Shared,
}

/// Who may subscribe and read (§4.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessModel {
    /// Everybody.
    Open,
    /// Who sees the presence of the account.
    Presence,
    /// Who sees it, and is in certain groups of the roster.
    Roster,
    /// Whom an owner has approved.
    Authorize,
    /// Members.
    Whitelist,
}

/// When the last item is sent without being published anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendLast {
    /// Never.
    Never,
    /// To who subscribes.
    OnSubscription,
    /// To who subscribes, and to subscribers that appear.
    OnPresence,
}

/// The configuration of a node: what differs from the defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    profile: Profile,
    changed: Vec<(&'static Setting, Vec<Box<str>>)>,
}

/// One thing that can be set.
#[derive(Debug, PartialEq, Eq)]
struct Setting {
    /// Its name behind `pubsub#`.
    name: &'static str,
    label: &'static str,
    values: Values,
    /// Its value for an account, and for a service.
    defaults: [&'static str; 2],
}

/// What can be a value.
#[derive(Debug, PartialEq, Eq)]
enum Values {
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

static SETTINGS: &[Setting] = &[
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
    fn of(var: &str) -> Option<&'static Self> {
        let name = var.strip_prefix("pubsub#")?;
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    fn default(&self, profile: Profile) -> &'static str {
        let [personal, shared] = self.defaults;
        match profile {
            Profile::Personal => personal,
            Profile::Shared => shared,
        }
    }

    /// The values in the one way in which they are kept; `None` when they are none. A number that reaches `most` is `max`.
    fn read(&self, field: &Field, profile: Profile, most: &Most) -> Option<Vec<Box<str>>> {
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

    fn field(&self) -> Field {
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

// === impl Configuration ===

impl Configuration {
    /// What the service is for.
    pub(crate) fn profile(&self) -> Profile {
        self.profile
    }

    /// Whether only accounts can do this.
    pub(crate) fn needs_roster(&self) -> bool {
        matches!(self.access(), AccessModel::Presence | AccessModel::Roster)
    }

    /// The defaults.
    pub fn new(profile: Profile) -> Self {
        Self {
            profile,
            changed: Vec::new(),
        }
    }

    /// What is set, as it is kept.
    pub(crate) fn changed(&self) -> impl Iterator<Item = (&'static str, &[Box<str>])> {
        let changed = self.changed.iter();
        changed.map(|(setting, values)| (setting.name, values.as_slice()))
    }

    /// Takes something as it was kept. What is not known any more is left out.
    pub(crate) fn set_again(&mut self, name: &str, values: Vec<Box<str>>) {
        if let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) {
            self.put(setting, values);
        }
    }

    fn put(&mut self, setting: &'static Setting, values: Vec<Box<str>>) {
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

    /// Takes the fields of a form. Fields that nobody knows are left out (XEP-0004 §3.2).
    ///
    /// # Errors
    /// The name of a field whose value cannot be.
    pub(crate) fn set(&mut self, form: &Form, most: &Most) -> Result<(), String> {
        for field in &form.fields {
            let Some(setting) = field.var.as_deref().and_then(Setting::of) else {
                continue;
            };
            let read = setting.read(field, self.profile, most);
            let values = read.ok_or_else(|| format!("pubsub#{}", setting.name))?;
            self.put(setting, values);
        }
        Ok(())
    }

    /// Whether all fields of a form are there with the same values (§7.1.5).
    pub(crate) fn meets(&self, form: &Form, most: &Most) -> bool {
        let mut fields = form.fields.iter();
        fields.all(|field| {
            let Some(var) = field.var.as_deref().filter(|var| *var != "FORM_TYPE") else {
                return true;
            };
            let setting = Setting::of(var);
            setting.is_some_and(|setting| {
                let wanted = setting.read(field, self.profile, most);
                wanted.is_some_and(|wanted| self.has(setting, &wanted))
            })
        })
    }

    fn has(&self, setting: &'static Setting, wanted: &[Box<str>]) -> bool {
        match self.values(setting) {
            Some(values) => values == wanted,
            None => match wanted {
                [] => true,
                [only] => **only == *setting.default(self.profile),
                _ => false,
            },
        }
    }

    fn values(&self, setting: &'static Setting) -> Option<&[Box<str>]> {
        let mut changed = self.changed.iter();
        let found = changed.find(|(other, _)| other.name == setting.name);
        found.map(|(_, values)| values.as_slice())
    }

    /// The value of what has one.
    fn get(&self, name: &str) -> &str {
        let Some(setting) = SETTINGS.iter().find(|setting| setting.name == name) else {
            return "";
        };
        let set = self.values(setting).and_then(<[_]>::first);
        set.map_or(setting.default(self.profile), |value| &**value)
    }

    /// Whether this is on.
    pub(crate) fn is(&self, name: &str) -> bool {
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

    /// The groups that may read where the roster decides.
    pub(crate) fn groups(&self) -> &[Box<str>] {
        let setting = Setting::of("pubsub#roster_groups_allowed");
        setting
            .and_then(|setting| self.values(setting))
            .unwrap_or_default()
    }

    /// When the last item is sent again.
    pub fn send_last(&self) -> SendLast {
        match self.get("send_last_published_item") {
            "on_sub" => SendLast::OnSubscription,
            "on_sub_and_presence" => SendLast::OnPresence,
            _ => SendLast::Never,
        }
    }

    /// The type of notifications.
    pub(crate) fn are_headlines(&self) -> bool {
        self.get("notification_type") == "headline"
    }

    /// Whether items name who published them.
    pub(crate) fn names_publisher(&self) -> bool {
        self.get("itemreply") == "publisher"
    }

    /// Whether a new item is refused when there are as many as there may be.
    pub(crate) fn refuses_when_full(&self) -> bool {
        self.get("publish_node_full") == "reject"
    }

    /// Whether nobody hears of the oldest item that goes for a new one.
    pub(crate) fn discards_oldest(&self) -> bool {
        self.get("publish_node_full") == "discard-oldest"
    }

    /// Whether items stay until they are retracted or displaced.
    pub fn is_permanent(&self) -> bool {
        self.is("persist_items") && self.number("item_expire").is_none()
    }

    /// Its name for people; may be empty.
    pub fn title(&self) -> &str {
        self.get("title")
    }

    /// A number; `None` for `max`.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse().ok()
    }

    /// The form with all that is set (§8.2.2), or with what others may know (§5.4).
    pub(crate) fn fields(&self, mut shown: impl FnMut(&str) -> bool) -> Vec<Field> {
        let settings = SETTINGS.iter().filter(|setting| shown(setting.name));
        let fields = settings.map(|setting| {
            let field = setting.field();
            let field = match (&setting.values, self.values(setting)) {
                (_, Some(values)) => field.with_values(values.iter().map(ToString::to_string)),
                (Values::Many | Values::Language, None) => field,
                (_, None) => field.with_value(setting.default(self.profile)),
            };
            let options: Vec<&str> = match setting.values {
                Values::OneOf(names) => names
                    .iter()
                    .copied()
                    .filter(|it| self.profile.allows(it))
                    .collect(),
                Values::Language => {
                    let current = Some(self.get(setting.name));
                    let other = current.filter(|it| !it.is_empty() && !LANGUAGES.contains(it));
                    other.into_iter().chain(LANGUAGES).collect()
                }
                _ => Vec::new(),
            };
            let add =
                |field: Field, name: &str| field.with_option(name.to_owned(), name.to_owned());
            options.into_iter().fold(field, add)
        });
        fields.collect()
    }

    /// The form of the owner.
    pub(crate) fn form(&self, form_type: FormType) -> Form {
        let mut form = Form::of_kind(form_type, NODE_CONFIG);
        form.fields.extend(self.fields(|_| true));
        form
    }
}

// === impl Profile ===

impl Profile {
    /// Only accounts have presence and a roster.
    fn allows(self, value: &str) -> bool {
        self == Self::Personal || !matches!(value, "presence" | "roster" | "on_sub_and_presence")
    }
}
