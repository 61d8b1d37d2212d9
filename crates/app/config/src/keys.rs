//! The list of all sections and keys, derived from the schema of [`RookeryConfig`].

use rookery_abuse::BlockListConfig;
use rookery_admin::access::AdminTokenConfig;
use rookery_directory::DirectoryConfig;
use rookery_sip::SipDomainConfig;
use schemars::generate::SchemaSettings;
use serde_json::Value;

use crate::aliases;
use crate::sections::{ComponentConfig, HostSection, RookeryConfig};

/// All configuration sections with their keys, in the order in which they are declared.
#[derive(Clone, Debug)]
pub struct ConfigKeys {
    sections: Vec<ConfigSection>,
}

/// A section (TOML table) of the configuration file.
#[derive(Clone, Debug)]
pub struct ConfigSection {
    /// The section's path, such as `listener.c2s`; empty for the top of the file.
    pub path: String,
    /// Whether the section is an array of tables, like `[[host]]`.
    pub repeated: bool,
    /// Whether changes to the section apply without a restart. For an array of tables: whether
    /// tables can be added and removed without one.
    pub is_reloadable: bool,
    /// The section's description, from its doc comment.
    pub description: String,
    /// The keys directly in this section.
    pub keys: Vec<ConfigKey>,
}

/// The description of one configuration key.
#[derive(Clone, Debug)]
pub struct ConfigKey {
    /// The key's name within its section.
    pub name: String,
    /// The key's full path, such as `listener.c2s.address`.
    pub path: String,
    /// The key's former name in the same section, which is still accepted.
    pub alias: Option<&'static str>,
    /// The type of the key's value.
    pub kind: ConfigValueKind,
    /// Whether the key is reloadable; otherwise a change needs a restart.
    pub is_reloadable: bool,
    /// The key's default value; `Null` if there is none.
    pub default: Value,
    /// The key's description, from its doc comment.
    pub description: String,
}

/// The type of a setting's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigValueKind {
    /// A string.
    Text,
    /// A non-negative integer.
    Integer,
    /// A boolean: `true` or `false`.
    Boolean,
    /// A string that must be one of these values.
    Choice(Vec<String>),
    /// A list of values of this type.
    List(Box<ConfigValueKind>),
}

/// The result of looking up a path such as `listener.c2s` in the configuration schema: a section or a key.
pub(crate) enum ConfigSchemaEntry<'a> {
    Section(&'a ConfigSection),
    Key(&'a ConfigKey),
}

// === impl ConfigKeys ===

impl ConfigKeys {
    /// Builds the list of sections and keys from the configuration's JSON schema.
    pub fn new() -> Self {
        let schema = SchemaSettings::default()
            .into_generator()
            .into_root_schema_for::<RookeryConfig>();
        let schema = schema.to_value();
        let mut defaults = serde_json::to_value(RookeryConfig::default()).unwrap_or_default();
        // An array of tables such as `[[host]]` has no per-key defaults. Replace it with one
        // default table, from which the defaults of its keys are read.
        if let Some(host) = defaults.get_mut("host") {
            *host = serde_json::to_value(HostSection::default()).unwrap_or_default();
        }
        if let Some(token) = defaults.pointer_mut("/admin/token") {
            *token = serde_json::to_value(AdminTokenConfig::default()).unwrap_or_default();
        }
        if let Some(component) = defaults.get_mut("component") {
            *component = serde_json::to_value(ComponentConfig::default()).unwrap_or_default();
        }
        if let Some(directory) = defaults.get_mut("directory") {
            *directory = serde_json::to_value(DirectoryConfig::default()).unwrap_or_default();
        }
        if let Some(domain) = defaults.pointer_mut("/sip/domain") {
            *domain = serde_json::to_value(SipDomainConfig::default()).unwrap_or_default();
        }
        if let Some(list) = defaults.pointer_mut("/abuse/block_list") {
            *list = serde_json::to_value(BlockListConfig::default()).unwrap_or_default();
        }
        let mut walk = ConfigSchemaWalker {
            definitions: schema.get("$defs"),
            sections: Vec::new(),
        };
        let top = ConfigSectionAttributes {
            path: String::new(),
            repeated: false,
            reload: reload_annotation(&schema).unwrap_or_default(),
        };
        walk.section(top, &schema, &defaults);
        Self {
            sections: walk.sections,
        }
    }

    /// The sections in order, the top of the file first.
    pub fn sections(&self) -> &[ConfigSection] {
        &self.sections
    }

    /// The keys of all sections.
    pub fn keys(&self) -> impl Iterator<Item = &ConfigKey> {
        self.sections.iter().flat_map(|section| &section.keys)
    }

    /// The key whose alias has this full path.
    pub(crate) fn with_alias(&self, path: &str) -> Option<&ConfigKey> {
        self.keys()
            .find(|key| key.alias_path().as_deref() == Some(path))
    }

    pub(crate) fn entry(&self, path: &str) -> Option<ConfigSchemaEntry<'_>> {
        let section = self.sections.iter().find(|section| section.path == path);
        let key = || {
            self.keys()
                .find(|key| key.path == path)
                .map(ConfigSchemaEntry::Key)
        };
        section.map(ConfigSchemaEntry::Section).or_else(key)
    }

    /// Whether a path is inside an array of tables such as `[[host]]`. Such keys have no
    /// environment variable.
    pub(crate) fn is_repeated(&self, path: &str) -> bool {
        let within = |section: &ConfigSection| {
            let rest = path.strip_prefix(&section.path);
            section.repeated && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        self.sections.iter().any(within)
    }
}

impl Default for ConfigKeys {
    fn default() -> Self {
        Self::new()
    }
}

// === impl ConfigSection ===

impl ConfigSection {
    /// The section's TOML header, such as `[tls]`; empty for the top level.
    pub fn heading(&self) -> String {
        match (self.path.as_str(), self.repeated) {
            ("", _) => String::new(),
            (path, true) => format!("[[{path}]]"),
            (path, false) => format!("[{path}]"),
        }
    }
}

// === impl ConfigKey ===

impl ConfigKey {
    /// The name of the environment variable that overrides this key.
    pub fn variable(&self) -> String {
        variable_name(&self.path)
    }

    /// The key's full path with its alias in place of its name.
    pub(crate) fn alias_path(&self) -> Option<String> {
        let section = self.path.strip_suffix(&self.name)?;
        Some(format!("{section}{}", self.alias?))
    }

    /// The error message for a configuration that sets this key under both of its names.
    pub(crate) fn set_twice(&self) -> String {
        let alias = self.alias.unwrap_or_default();
        format!(
            "{alias} is the former name of {}, and both are set; remove {alias}",
            self.name
        )
    }

    /// The default in TOML syntax; `None` for a key without a default.
    pub fn default_text(&self) -> Option<String> {
        let none = self.default.is_null() || self.default.as_str() == Some("");
        (!none).then(|| to_toml(&self.default))
    }

    /// Whether the key's value is a secret that must not be printed.
    pub(crate) fn is_secret(&self) -> bool {
        ["secret", "sha256", "urls"].contains(&self.name.as_str())
    }

    /// Returns the error message `text`. For a secret key, returns a generic message instead,
    /// because `text` may quote the secret.
    pub(crate) fn without_secret(&self, text: String) -> String {
        if self.is_secret() {
            format!("expected {}, found something else", self.kind.expected())
        } else {
            text
        }
    }
}

/// The name of the environment variable for the setting at `path`.
pub(crate) fn variable_name(path: &str) -> String {
    format!("ROOKERY_{}", path.to_uppercase().replace('.', "_"))
}

/// Quotes a value for an error message, but hides URLs that contain a password.
pub(crate) fn quote_redacted(text: &str) -> String {
    match text.split_once("://") {
        Some((scheme, rest)) if rest.contains('@') => format!("an address of {scheme}"),
        _ => format!("\"{text}\""),
    }
}

/// Formats a value as TOML. For the types that defaults use, JSON syntax is valid TOML.
pub(crate) fn to_toml(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(to_toml).collect();
            format!("[{}]", items.join(", "))
        }
        other => other.to_string(),
    }
}

// === impl ConfigValueKind ===

impl ConfigValueKind {
    /// Describes the expected value for an error message.
    pub fn expected(&self) -> String {
        match self {
            Self::Text => "text in quotes".to_owned(),
            Self::Integer => "a whole number that is not negative".to_owned(),
            Self::Boolean => "true or false".to_owned(),
            Self::Choice(words) => {
                let words: Vec<String> = words.iter().map(|word| format!("\"{word}\"")).collect();
                words.join(" or ")
            }
            Self::List(_) => "a list in brackets".to_owned(),
        }
    }

    /// A placeholder value of this type in TOML syntax, for a key that has no default.
    pub fn placeholder(&self) -> String {
        match self {
            Self::Text => "\"\"".to_owned(),
            Self::Integer => "0".to_owned(),
            Self::Boolean => "true".to_owned(),
            Self::Choice(words) => format!("{:?}", words.first().map_or("", String::as_str)),
            Self::List(_) => "[]".to_owned(),
        }
    }

    fn of(schema: &Value, walk: &ConfigSchemaWalker<'_>) -> Self {
        // An optional enum is a choice between the enum and null.
        let schema = walk.resolve(schema.pointer("/anyOf/0").unwrap_or(schema));
        if let Some(words) = enum_values(schema) {
            return Self::Choice(words);
        }
        let kind = schema.get("type");
        // In JSON Schema, the type of an `Option` is an array such as `["integer", "null"]`. Take
        // the first item.
        let kind = kind.and_then(|kind| kind.get(0).unwrap_or(kind).as_str());
        match kind {
            Some("integer") => Self::Integer,
            Some("boolean") => Self::Boolean,
            Some("array") => {
                let item = schema
                    .get("items")
                    .map_or(Self::Text, |item| Self::of(item, walk));
                Self::List(Box::new(item))
            }
            _ => Self::Text,
        }
    }
}

/// The values of an enum schema, in either `enum` or `oneOf` form.
fn enum_values(schema: &Value) -> Option<Vec<String>> {
    if let Some(words) = schema.get("enum").and_then(Value::as_array) {
        return words
            .iter()
            .map(|word| word.as_str().map(str::to_owned))
            .collect();
    }
    let one_of = schema.get("oneOf").and_then(Value::as_array)?;
    let word = |choice: &Value| {
        choice
            .get("const")
            .and_then(Value::as_str)
            .map(str::to_owned)
    };
    one_of.iter().map(word).collect()
}

/// The state of a schema traversal.
struct ConfigSchemaWalker<'a> {
    definitions: Option<&'a Value>,
    sections: Vec<ConfigSection>,
}

/// The configuration section being traversed: its path, whether it is an array of tables, and
/// whether its keys are reloadable by default.
struct ConfigSectionAttributes {
    path: String,
    repeated: bool,
    reload: bool,
}

// === impl ConfigSchemaWalker ===

impl<'a> ConfigSchemaWalker<'a> {
    fn section(&mut self, at: ConfigSectionAttributes, schema: &'a Value, defaults: &Value) {
        let place = self.sections.len();
        let mut section = ConfigSection {
            description: text(schema),
            keys: Vec::new(),
            repeated: at.repeated,
            is_reloadable: at.reload,
            path: at.path,
        };
        self.sections.push(section.clone());
        let properties = schema
            .get("properties")
            .and_then(Value::as_object)
            .into_iter()
            .flatten();
        let mut tables = Vec::new();
        for (name, property) in properties {
            let default = defaults.get(name).unwrap_or(&Value::Null);
            let path = join(&section.path, name);
            let target = self.resolve(property);
            let items = target.get("items").map(|items| self.resolve(items));
            let items = items.filter(|items| items.get("properties").is_some());
            // Whether a key can be reloaded without a restart is decided by the first `x-reload`
            // annotation found: on the key, on its type, or on its section.
            let own =
                reload_annotation(property).or_else(|| reload_annotation(items.unwrap_or(target)));
            let reload = own.unwrap_or(section.is_reloadable);
            let place = |repeated| ConfigSectionAttributes {
                path: path.clone(),
                repeated,
                reload,
            };
            match items {
                Some(items) => tables.push((place(true), items, default)),
                None if target.get("properties").is_some() => {
                    tables.push((place(false), target, default));
                }
                None => section.keys.push(ConfigKey {
                    is_reloadable: reload,
                    kind: ConfigValueKind::of(property, self),
                    description: text(property),
                    default: default.clone(),
                    name: name.clone(),
                    alias: aliases::of(&path),
                    path,
                }),
            }
        }
        // Store this section before visiting its subtables, so that the order matches a TOML file.
        if let Some(stored) = self.sections.get_mut(place) {
            *stored = section;
        }
        for (place, schema, default) in tables {
            self.section(place, schema, default);
        }
    }

    /// Resolves a JSON Schema `$ref` to the definition that it names.
    fn resolve<'b>(&self, schema: &'b Value) -> &'b Value
    where
        'a: 'b,
    {
        let target = schema.get("$ref").and_then(Value::as_str);
        let name = target.and_then(|target| target.strip_prefix("#/$defs/"));
        let found = name.and_then(|name| self.definitions.and_then(|all| all.get(name)));
        found.unwrap_or(schema)
    }
}

/// The schema's `x-reload` annotation, which says whether a setting can change without a restart.
fn reload_annotation(schema: &Value) -> Option<bool> {
    schema.get("x-reload").and_then(Value::as_bool)
}

/// The schema's description, on one line.
fn text(schema: &Value) -> String {
    let text = schema
        .get("description")
        .and_then(Value::as_str)
        .unwrap_or_default();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(crate) fn join(section: &str, name: &str) -> String {
    if section.is_empty() {
        name.to_owned()
    } else {
        format!("{section}.{name}")
    }
}
