//! §8.2: the configuration of a node, and its form.

use rookery_stanza::payload::data_form::{Field, Form, FormType};

use crate::config::Most;
use crate::setting::{SETTINGS, Setting, Values};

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
