//! Compares the file with the running configuration, and finds the changes that apply without a restart.

use std::collections::HashMap;

use serde_json::{Map, Value};

use crate::keys::{ConfigKey, ConfigKeys, ConfigSchemaEntry, ConfigSection, join, to_toml};
use crate::problem::{ConfigProblem, ConfigProblems, SettingOrigin};
use crate::sections::RookeryConfig;

/// A key whose value has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    /// The key's path. In an array of tables it includes the table's name:
    /// `host[example.org].registration`.
    pub key: String,
    /// The running value in TOML syntax; secrets are hidden.
    pub running: Option<String>,
    /// The value in the file.
    pub file: Option<String>,
    /// Whether the change applies without a restart.
    pub is_reloadable: bool,
}

/// The result of comparing two configurations.
#[derive(Clone, Debug)]
pub struct ConfigComparison {
    /// The running configuration with all reloadable changes applied.
    pub config: RookeryConfig,
    /// The changes, ordered by key.
    pub changes: Vec<SettingChange>,
}

/// Lists the settings that differ between the `running` configuration and the one in the `file`. Also returns a copy of
/// `running` with the changes that need no restart.
///
/// # Errors
/// Does not fail if both configurations were read from files.
pub fn compare(
    running: &RookeryConfig,
    file: &RookeryConfig,
) -> Result<ConfigComparison, ConfigProblems> {
    compared(running, file).map_err(|error| {
        ConfigProblems(vec![ConfigProblem {
            origin: SettingOrigin::Default,
            key: String::new(),
            text: format!("settings cannot be compared: {error}"),
        }])
    })
}

fn compared(running: &RookeryConfig, file: &RookeryConfig) -> serde_json::Result<ConfigComparison> {
    let mut config = serde_json::to_value(running)?;
    let file = serde_json::to_value(file)?;
    let mut walk = ConfigDiffer {
        keys: ConfigKeys::new(),
        changes: Vec::new(),
    };
    if let (Value::Object(config), Value::Object(file)) = (&mut config, &file) {
        walk.table(&SettingPathInDiff::default(), config, file);
    }
    walk.changes.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(ConfigComparison {
        config: serde_json::from_value(config)?,
        changes: walk.changes,
    })
}

/// A setting's path in two forms: for schema lookup (`host.registration`) and for display
/// (`host[example.org].registration`).
#[derive(Default)]
struct SettingPathInDiff {
    schema: String,
    displayed: String,
}

struct ConfigDiffer {
    keys: ConfigKeys,
    changes: Vec<SettingChange>,
}

// === impl ConfigDiffer ===

impl ConfigDiffer {
    /// Compares one table of the running configuration with the file's. Records the settings that
    /// differ, and copies reloadable ones to `running`. Both tables must contain every key.
    fn table(
        &mut self,
        at: &SettingPathInDiff,
        running: &mut Map<String, Value>,
        file: &Map<String, Value>,
    ) {
        for (name, running) in running {
            let Some(file) = file.get(name).filter(|file| *file != running) else {
                continue;
            };
            let path = at.child(name);
            let (section, key) = match self.keys.entry(&path.schema) {
                Some(ConfigSchemaEntry::Section(section)) => (Some(section.clone()), None),
                Some(ConfigSchemaEntry::Key(key)) => (None, Some(key.clone())),
                None => (None, None),
            };
            match (section, key, running, file) {
                (Some(section), _, Value::Array(running), Value::Array(file)) => {
                    self.tables(&section, &path, running, file);
                }
                (Some(_), _, Value::Object(running), Value::Object(file)) => {
                    self.table(&path, running, file);
                }
                (_, Some(key), running, file) => {
                    let values = [&*running, file].map(|value| shown(&key, value));
                    self.change(path.displayed, values, key.is_reloadable);
                    if key.is_reloadable {
                        running.clone_from(file);
                    }
                }
                _ => {}
            }
        }
    }

    /// Compares an array of tables such as `[[host]]`, matching the tables by name. Tables without a name are compared
    /// whole.
    fn tables(
        &mut self,
        section: &ConfigSection,
        at: &SettingPathInDiff,
        running: &mut Vec<Value>,
        file: &[Value],
    ) {
        let (before, after) = (names(running), names(file));
        let is_changed = before != after;
        // Removing a table needs a restart if renaming it does.
        let is_name_fixed = section
            .keys
            .iter()
            .any(|key| key.name == "name" && !key.is_reloadable);
        let mut is_reloadable = section.is_reloadable;
        let by_name: HashMap<_, _> = file
            .iter()
            .rev()
            .map(|table| (table.get("name"), table))
            .collect();
        for running in running.iter_mut() {
            let name = running.get("name").cloned().unwrap_or_default();
            match (running, by_name.get(&Some(&name))) {
                (Value::Object(running), Some(Value::Object(file))) => {
                    self.table(&at.named(&name), running, file);
                }
                _ => is_reloadable &= !is_name_fixed,
            }
        }
        if is_changed {
            let values = [&before, &after].map(|names| Some(to_toml(names)));
            self.change(at.displayed.clone(), values, is_reloadable);
            if is_reloadable {
                file.clone_into(running);
            }
        }
    }

    fn change(&mut self, key: String, [running, file]: [Option<String>; 2], reload: bool) {
        self.changes.push(SettingChange {
            key,
            running,
            file,
            is_reloadable: reload,
        });
    }
}

fn names(tables: &[Value]) -> Value {
    let names = tables
        .iter()
        .map(|table| table.get("name").unwrap_or(table));
    names.cloned().collect()
}

fn shown(key: &ConfigKey, value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) if text.is_empty() => None,
        _ if key.is_secret() => Some("(hidden)".to_owned()),
        value => Some(to_toml(value)),
    }
}

// === impl SettingPathInDiff ===

impl SettingPathInDiff {
    fn child(&self, name: &str) -> Self {
        Self {
            schema: join(&self.schema, name),
            displayed: join(&self.displayed, name),
        }
    }

    fn named(&self, name: &Value) -> Self {
        Self {
            schema: self.schema.clone(),
            displayed: format!("{}[{}]", self.displayed, name.as_str().unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn read(text: &str) -> RookeryConfig {
        parse("test.toml", text, &[]).unwrap()
    }

    /// Compares two TOML texts. Returns the reloaded configuration, and each change as `key: running -> file`, prefixed
    /// with `!` if it needs a restart.
    fn changes(running: &str, file: &str) -> (RookeryConfig, Vec<String>) {
        let ConfigComparison { config, changes } = compare(&read(running), &read(file)).unwrap();
        let tell = |change: SettingChange| {
            let mark = if change.is_reloadable { "" } else { "!" };
            let [running, file] = [change.running, change.file].map(Option::unwrap_or_default);
            format!("{mark}{}: {running} -> {file}", change.key)
        };
        (config, changes.into_iter().map(tell).collect())
    }

    #[test]
    fn what_is_read_again_is_taken_over_and_the_rest_is_named() {
        let file = "[limits]\nconnections = 5\nlogins_in_progress = 20\n[store]\nkind = 'redis'\n[log]\nlevel = 'debug'";
        let (config, changes) = changes("", file);
        let expected = [
            "limits.connections: 100000 -> 5",
            "!limits.logins_in_progress: 4096 -> 20",
            "log.level: \"info\" -> \"debug\"",
            "!store.kind: \"embedded\" -> \"redis\"",
        ];
        assert_eq!(changes, expected);
        let running = read("[limits]\nconnections = 5\n[log]\nlevel = 'debug'");
        assert_eq!(config, running);
    }

    #[test]
    fn hosts_and_components_are_compared_by_their_names() {
        let running = "[[host]]\nname = 'a.example'\n[[host]]\nname = 'b.example'\n\
             [[component]]\nname = 'irc.example'\nsecret = 'old-secret'";
        let file = "[[host]]\nname = 'b.example'\nregistration = true\narchive_max_age_days = 7\n\
             [[component]]\nname = 'irc.example'\nsecret = 'new-secret'";
        let (config, changes) = changes(running, file);
        let expected = [
            "component[irc.example].secret: (hidden) -> (hidden)",
            "!host: [\"a.example\", \"b.example\"] -> [\"b.example\"]",
            "host[b.example].archive_max_age_days:  -> 7",
            "host[b.example].registration: false -> true",
        ];
        assert_eq!(changes, expected);
        assert_eq!(config.component[0].secret, "new-secret");
        assert_eq!(config.host.len(), 2);
        assert_eq!(config.host[1].archive_max_age_days, Some(7));
        assert!(config.host[1].registration);
    }

    #[test]
    fn a_new_host_needs_no_restart() {
        let running = "[[host]]\nname = 'a'\n";
        let (config, changes) = changes(running, &format!("{running}[[host]]\nname = 'b'"));
        assert_eq!(changes, ["host: [\"a\"] -> [\"a\", \"b\"]"]);
        assert_eq!(config.host.len(), 2);
    }

    #[test]
    fn tokens_come_and_go_while_the_server_runs() {
        let token = |name: &str| {
            let hash = "0".repeat(64);
            format!("[[admin.token]]\nname = '{name}'\nsha256 = '{hash}'\n")
        };
        let (config, changes) = changes(&token("a"), &(token("a") + &token("b")));
        assert_eq!(changes, ["admin.token: [\"a\"] -> [\"a\", \"b\"]"]);
        assert_eq!(config.admin.token.len(), 2);
    }

    #[test]
    fn every_change_to_a_table_without_a_name_is_taken_over() {
        let list = |keys: &str| format!("[[abuse.block_list]]\n{keys}\n");
        let running = list("file = 'a'");
        for file in [
            String::new(),
            list("file = 'a'\nexcept = ['b']"),
            list("node = 'a/b'") + &running,
        ] {
            let (config, changes) = changes(&running, &file);
            assert_eq!((config, changes.len()), (read(&file), 1), "{file}");
        }
    }

    #[test]
    fn a_configuration_does_not_differ_from_itself() {
        let whole = crate::example::text();
        for text in ["", whole.as_str()] {
            let (config, changes) = changes(text, text);
            assert_eq!(changes, [""; 0]);
            assert_eq!(config, read(text));
        }
    }
}
