//! Collects Rookery's settings, and writes them as TOML.

use std::collections::BTreeMap;

use toml::Value;

const HEADER: &str = "\
# Translated from ejabberd's configuration by `rookery import config`.
# Review it, and check it with `rookery check-config FILE`.
#
# Then import the data:
";

/// One table of an array such as `[[host]]`, in the order of its keys.
#[derive(Debug)]
pub(crate) struct Table(Vec<(String, Value)>);

/// The translated settings. Many options that ejabberd has for each host are global here.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) hosts: Vec<Table>,
    pub(crate) directories: Vec<Table>,
    pub(crate) components: BTreeMap<String, Table>,
    /// Differences that belong to no single option.
    pub(crate) notes: Vec<String>,
    settings: BTreeMap<&'static str, Value>,
}

impl Table {
    pub(crate) fn named(name: &str) -> Self {
        Self(vec![("name".to_owned(), name.into())])
    }

    pub(crate) fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.0.retain(|it| it.0 != key);
        self.0.push((key.to_owned(), value.into()));
    }

    fn render(&self, header: &str) -> String {
        let lines: Vec<_> = self
            .0
            .iter()
            .map(|(key, value)| format!("{key} = {value}\n"))
            .collect();
        format!("\n{header}\n{}", lines.concat())
    }
}

impl Output {
    pub(crate) fn note(&mut self, line: impl Into<String>) {
        let line = line.into();
        if !self.notes.contains(&line) {
            self.notes.push(line);
        }
    }

    /// Sets a key. If it has another value already, `prefer` chooses, and the conflict is reported.
    fn merge(
        &mut self,
        key: &'static str,
        value: Value,
        choice: &str,
        prefer: fn(&Value, &Value) -> bool,
    ) {
        let old = self.settings.entry(key).or_insert_with(|| value.clone());
        if *old != value {
            if prefer(&value, old) {
                *old = value;
            }
            self.note(format!(
                "{key}: hosts or listeners differ, and Rookery has one setting for all; {choice}"
            ));
        }
    }

    pub(crate) fn set(&mut self, key: &'static str, value: Option<impl Into<Value>>) {
        if let Some(value) = value {
            self.merge(key, value.into(), "the first value applies", |_, _| false);
        }
    }

    /// Sets a limit to the highest of its values, so that no data is lost. 0 is no limit.
    pub(crate) fn limit(&mut self, key: &'static str, value: Option<i64>) {
        if let Some(value) = value {
            self.merge(
                key,
                value.into(),
                "the highest limit applies",
                |new, old| {
                    let rank =
                        |it: &Value| it.as_integer().filter(|it| *it != 0).unwrap_or(i64::MAX);
                    rank(new) > rank(old)
                },
            );
        }
    }

    /// Sets a switch that is on only if every call allows it.
    pub(crate) fn permit(&mut self, key: &'static str, is_allowed: bool) {
        self.merge(key, is_allowed.into(), "it is off", |new, _| {
            new.as_bool() == Some(false)
        });
    }

    /// Adds the items that a list lacks. Without items, it creates an empty list.
    pub(crate) fn extend(&mut self, key: &'static str, items: impl IntoIterator<Item = String>) {
        self.extend_values(key, items.into_iter().map(Value::from));
    }

    /// Like [`Self::extend`], for items of any type.
    pub(crate) fn extend_values(
        &mut self,
        key: &'static str,
        items: impl IntoIterator<Item = Value>,
    ) {
        if let Value::Array(list) = self.settings.entry(key).or_insert(Value::Array(Vec::new())) {
            for item in items {
                if !list.contains(&item) {
                    list.push(item);
                }
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.settings.remove(key);
    }

    /// Whether a list has items.
    pub(crate) fn has_items(&self, key: &str) -> bool {
        self.settings
            .get(key)
            .and_then(Value::as_array)
            .is_some_and(|it| !it.is_empty())
    }

    pub(crate) fn render(&self, command: &[String], unmatched: &[String]) -> String {
        let mut text = HEADER.to_owned();
        text.extend(command.iter().map(|line| format!("#   {line}\n")));
        if !unmatched.is_empty() {
            text.push_str("#\n# Without an exact counterpart:\n");
            text.extend(unmatched.iter().map(|line| format!("#   {line}\n")));
        }
        text.push_str("\ndata_dir = \"/var/lib/rookery\"\n");
        text.extend(self.hosts.iter().map(|it| it.render("[[host]]")));
        text.extend(self.directories.iter().map(|it| it.render("[[directory]]")));
        text.extend(
            self.components
                .values()
                .map(|it| it.render("[[component]]")),
        );
        let mut sections = BTreeMap::new();
        for (path, value) in &self.settings {
            let (section, key) = path.rsplit_once('.').unwrap_or_default();
            sections
                .entry(section)
                .or_insert(Table(Vec::new()))
                .set(key, value.clone());
        }
        text.extend(
            sections
                .iter()
                .map(|(name, it)| it.render(&format!("[{name}]"))),
        );
        text
    }
}
