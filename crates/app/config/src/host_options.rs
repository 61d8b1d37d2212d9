//! The settings of a `[[host]]` table as text, for hosts that are not in the file.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

use crate::keys::{ConfigKeys, ConfigValueKind};
use crate::sections::HostSection;
use crate::{check, environment};

/// The type of each option. The name and the certificate files are no options.
static KINDS: LazyLock<BTreeMap<String, ConfigValueKind>> = LazyLock::new(|| {
    let keys = ConfigKeys::new();
    let of_hosts = keys
        .keys()
        .filter_map(|key| Some((key.path.strip_prefix("host.")?.to_owned(), key.kind.clone())));
    of_hosts
        .filter(|(name, _)| name != "name" && !name.starts_with("tls."))
        .collect()
});

/// A host's settings by key, such as `auth.plain`. Values are written as in environment variables, and an empty
/// one stands for the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostOptions(pub BTreeMap<String, String>);

impl HostOptions {
    /// Every option, with an empty value.
    pub fn all_default() -> Self {
        Self(
            KINDS
                .keys()
                .map(|name| (name.clone(), String::new()))
                .collect(),
        )
    }

    /// All options of a host, including those that have their default.
    pub fn of(host: &HostSection) -> Self {
        let table = serde_json::to_value(host).unwrap_or_default();
        let value = |name: &String| {
            name.split('.')
                .try_fold(&table, |table, key| table.get(key))
        };
        Self(
            KINDS
                .keys()
                .map(|name| (name.clone(), value(name).map(to_text).unwrap_or_default()))
                .collect(),
        )
    }

    /// Applies `OPTION=VALUE`.
    pub fn set(&mut self, assignment: &str) -> Result<(), String> {
        let (name, value) = assignment
            .split_once('=')
            .ok_or("each must be OPTION=VALUE")?;
        let (name, value) = (name.trim(), value.trim());
        kind(name)?;
        self.0.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    /// Builds and validates the table of the host `name`.
    pub fn to_section(&self, name: &str) -> Result<HostSection, String> {
        let mut table = toml::Table::from_iter([("name".to_owned(), name.into())]);
        for (option, text) in self.0.iter().filter(|(_, text)| !text.is_empty()) {
            let value = environment::value(kind(option)?, text)
                .map_err(|problem| format!("{option}: {problem}"))?;
            environment::insert(&mut table, option, value);
        }
        let host = table
            .try_into()
            .map_err(|error| error.to_string().trim().replace('\n', " "))?;
        match check::check_host(&host) {
            Some((key, problem)) => {
                Err(format!("{}: {problem}", key.trim_start_matches("host.0.")))
            }
            None => Ok(host),
        }
    }
}

fn kind(option: &str) -> Result<&'static ConfigValueKind, String> {
    KINDS.get(option).ok_or_else(|| {
        let known: Vec<_> = KINDS.keys().map(String::as_str).collect();
        format!("a host has no option {option}; it has {}", known.join(", "))
    })
}

fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(to_text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(
        assignments: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<HostSection, String> {
        let mut options = HostOptions::default();
        assignments
            .into_iter()
            .try_for_each(|it| options.set(it.as_ref()))?;
        options.to_section("a.example")
    }

    #[test]
    fn options_mean_the_same_as_in_the_file_and_can_be_set_as_shown() {
        let options = [
            "archive=false",
            "auth.plain=false",
            "contact.abuse=xmpp:a, xmpp:b",
            "registration=true",
            "registration=",
        ];
        let file = "[[host]]\nname = 'a.example'\narchive = false\nauth.plain = false\ncontact.abuse = ['xmpp:a', 'xmpp:b']";
        let host = crate::parse("", file, &[]).unwrap().host.remove(0);
        assert_eq!(section(options).unwrap(), host);
        let shown = HostOptions::of(&host)
            .0
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"));
        assert_eq!(section(shown).unwrap(), host);
    }

    #[test]
    fn an_error_names_the_option() {
        for option in [
            "name=b",
            "tls.key=k",
            "nothing=",
            "archive=yes",
            "archive_max_age_days=9999999999",
            "outages=x",
        ] {
            let error = section([option]).unwrap_err();
            assert!(error.contains(option.split('=').next().unwrap()), "{error}");
        }
    }
}
