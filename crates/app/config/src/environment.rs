//! Environment overrides: `ROOKERY_LISTENER_C2S_ADDRESS` sets `listener.c2s.address`.

use crate::hints;
use crate::keys::{ConfigKey, ConfigKeys, ConfigValueKind, quote_redacted, variable_name};
use crate::load::{PartiallyLoadedConfig, check_deserializes};
use crate::problem::SettingOrigin;

/// The prefix of Rookery's variables.
const PREFIX: &str = "ROOKERY_";

/// The variable that lists the served hosts, separated by commas.
const HOST: &str = "ROOKERY_HOST";

/// Variables with the prefix that are not settings.
const NON_SETTINGS: [&str; 1] = ["ROOKERY_CONFIG"];

/// Substrings that identify the environment variables that Kubernetes injects for each Service.
///
/// For a Service named `rookery` or `rookery-redis` these begin with `ROOKERY_`, and must be ignored. No setting's
/// variable contains these substrings.
const SERVICE_LINKS: [&str; 3] = ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT"];

/// Reads all `ROOKERY_` variables into the configuration being assembled.
pub(crate) fn read(
    keys: &ConfigKeys,
    variables: &[(String, String)],
    draft: &mut PartiallyLoadedConfig,
) {
    for (name, text) in variables
        .iter()
        .filter(|(name, _)| is_setting_variable(name))
    {
        let origin = SettingOrigin::Variable(name.clone());
        if text.contains(char::REPLACEMENT_CHARACTER) {
            let text = "is not in UTF-8; set it again in a terminal that uses UTF-8".to_owned();
            draft.problem(origin, "", text);
        } else if name == HOST {
            hosts(text, origin, draft);
        } else if let Some(key) = key_of_variable(keys, name) {
            let current = key.variable();
            if *name != current && variables.iter().any(|(other, _)| *other == current) {
                draft.problem(origin, "", key.set_twice());
            } else {
                setting(keys, key, text, origin, draft);
            }
        } else {
            let text = hints::unknown_variable(keys, name);
            draft.problem(origin, "", text);
        }
    }
}

/// The configuration key that an environment variable overrides.
fn key_of_variable<'a>(keys: &'a ConfigKeys, name: &str) -> Option<&'a ConfigKey> {
    let mut known = keys.keys().filter(|key| !keys.is_repeated(&key.path));
    let is_alias = |key: &ConfigKey| {
        key.alias_path()
            .is_some_and(|it| variable_name(&it) == name)
    };
    known.find(|key| key.variable() == name || is_alias(key))
}

fn is_setting_variable(name: &str) -> bool {
    name.starts_with(PREFIX)
        && !NON_SETTINGS.contains(&name)
        && !SERVICE_LINKS.iter().any(|link| name.contains(link))
}

fn setting(
    keys: &ConfigKeys,
    key: &ConfigKey,
    text: &str,
    origin: SettingOrigin,
    draft: &mut PartiallyLoadedConfig,
) {
    let value = value(&key.kind, text);
    match value.and_then(|value| check_deserializes(keys, key, value)) {
        Ok(value) => {
            draft.origins.insert(key.path.clone(), origin);
            insert(&mut draft.table, &key.path, value);
        }
        Err(text) => draft.problem(origin, "", key.without_secret(text)),
    }
}

/// Replaces the list of hosts. Hosts that are also in the file keep their settings.
fn hosts(text: &str, origin: SettingOrigin, draft: &mut PartiallyLoadedConfig) {
    let known = match draft.table.remove("host") {
        Some(toml::Value::Array(known)) => known,
        _ => Vec::new(),
    };
    let named = |name: &str| {
        let known = known.iter().find(|host| {
            let known = host.get("name").and_then(toml::Value::as_str);
            known.is_some_and(|known| known.eq_ignore_ascii_case(name))
        });
        let new = || {
            let name = toml::Value::String(name.to_owned());
            toml::Value::Table([("name".to_owned(), name)].into_iter().collect())
        };
        known.cloned().unwrap_or_else(new)
    };
    let hosts: Vec<toml::Value> = items(text).map(named).collect();
    // `ROOKERY_HOST` has replaced the file's host list. Forget the hosts' line numbers, so that
    // error messages point to the variable instead of the file.
    draft.origins.retain(|path, _| !path.starts_with("host"));
    draft.origins.insert("host".to_owned(), origin);
    draft
        .table
        .insert("host".to_owned(), toml::Value::Array(hosts));
}

/// Parses a variable as the type of its key.
pub(crate) fn value(kind: &ConfigValueKind, text: &str) -> Result<toml::Value, String> {
    let expected = |kind: &ConfigValueKind| {
        Err(format!(
            "expected {}, found {}",
            describe_expected(kind),
            quote_redacted(text)
        ))
    };
    match kind {
        ConfigValueKind::Text => Ok(toml::Value::String(text.to_owned())),
        ConfigValueKind::Choice(words) if words.iter().any(|word| word == text) => {
            Ok(toml::Value::String(text.to_owned()))
        }
        ConfigValueKind::Boolean if text == "true" || text == "false" => {
            Ok(toml::Value::Boolean(text == "true"))
        }
        ConfigValueKind::Integer => match text.parse::<i64>() {
            Ok(number @ 0..) => Ok(toml::Value::Integer(number)),
            _ => expected(kind),
        },
        ConfigValueKind::List(kind) => {
            let items = items(text).map(|item| value(kind, item));
            items.collect::<Result<_, _>>().map(toml::Value::Array)
        }
        ConfigValueKind::Choice(_) | ConfigValueKind::Boolean => expected(kind),
    }
}

/// Describes the value that an environment variable must have. Unlike in TOML, it takes no quotes or brackets.
fn describe_expected(kind: &ConfigValueKind) -> String {
    match kind {
        ConfigValueKind::Text => "text".to_owned(),
        ConfigValueKind::List(kind) => {
            format!("{}, several separated by commas", describe_expected(kind))
        }
        other => other.expected().replace('"', ""),
    }
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

pub(crate) fn insert(table: &mut toml::Table, path: &str, value: toml::Value) {
    let Some((first, rest)) = path.split_once('.') else {
        table.insert(path.to_owned(), value);
        return;
    };
    let empty = || toml::Value::Table(toml::Table::new());
    let inner = table.entry(first).or_insert_with(empty);
    if let toml::Value::Table(inner) = inner {
        insert(inner, rest, value);
    }
}
