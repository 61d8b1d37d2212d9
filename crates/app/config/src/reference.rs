//! Generates the configuration reference as Markdown.

use crate::keys::{ConfigKeys, ConfigSection, ConfigValueKind};

const HEAD: &str = "\
# Configuration

This page is printed by `rookery config reference`; do not edit it. The same settings are in the example file
`deploy/config/rookery.example.toml`.

Rookery reads one TOML file, given by `--config FILE` or `ROOKERY_CONFIG`. The default is `rookery.toml` in the
working directory. Without a file, all settings have their defaults, and you get a development server on loopback.
A relative path in the file, and the default `data_dir`, start at the file's directory.

An environment variable can override each key. Its name is `ROOKERY_` followed by the key's path in upper case,
with `_` for each dot. Separate list items with commas:

```
ROOKERY_DATA_DIR=/var/lib/rookery
ROOKERY_HOST=example.org,example.net
ROOKERY_LISTENER_C2S_ADDRESS=0.0.0.0:5222,[::]:5222
ROOKERY_LOG_FORMAT=json
```

Keys within `[[host]]` have no variables; `ROOKERY_HOST` names the hosts. An unknown key or variable is an
error that suggests the most similar known one. `rookery check-config FILE` reports everything that is wrong at once.

Some keys have an *alias*: a former name that still works, also as an environment variable and as a Helm value. Set
only one of the two names.

A change to a key marked `live` applies within seconds, without a restart: either at once, or to each new
connection or session. Everything else needs a restart. `rookery config diff` shows what differs between the running server and its
file; [running a server](../operations/running.md#reload-the-configuration) says more.
";

/// Generates the configuration reference page.
pub fn text() -> String {
    let keys = ConfigKeys::new();
    let mut text = HEAD.to_owned();
    for section in keys
        .sections()
        .iter()
        .filter(|section| !section.keys.is_empty())
    {
        write_section(&keys, section, &mut text);
    }
    text
}

fn write_section(keys: &ConfigKeys, section: &ConfigSection, text: &mut String) {
    let heading = if section.path.is_empty() {
        "The top of the file".to_owned()
    } else {
        format!("`{}`", section.heading())
    };
    text.extend(["\n## ", &heading, "\n\n"]);
    // Drop the section name from the text, since the heading has it.
    let name = format!("`{}`: ", section.heading());
    let about = section
        .description
        .strip_prefix(&name)
        .unwrap_or(&section.description);
    if !section.path.is_empty() {
        text.extend([&capital(about), "\n\n"]);
    }
    text.push_str("| key | values | default | change | meaning |\n|---|---|---|---|---|\n");
    for key in &section.keys {
        let default = key
            .default_text()
            .map_or_else(|| "none".to_owned(), |it| format!("`{it}`"));
        let alias = key.alias.map(|alias| format!(" Alias: `{alias}`."));
        let meaning = key.description.replace('|', "\\|") + &alias.unwrap_or_default();
        let variable = if keys.is_repeated(&key.path) {
            String::new()
        } else {
            format!(" (`{}`)", key.variable())
        };
        let change = if key.is_reloadable { "live" } else { "restart" };
        let values = values(&key.kind);
        let cells = [&values, &default, change, &(meaning + &variable)].join(" | ");
        text.extend(["| `", &key.name, "` | ", &cells, " |\n"]);
    }
}

fn values(kind: &ConfigValueKind) -> String {
    match kind {
        ConfigValueKind::Text => "text".to_owned(),
        ConfigValueKind::Integer => "number".to_owned(),
        ConfigValueKind::Boolean => "`true`, `false`".to_owned(),
        ConfigValueKind::Choice(words) => {
            let words: Vec<String> = words.iter().map(|word| format!("`\"{word}\"`")).collect();
            words.join(", ")
        }
        ConfigValueKind::List(kind) => format!("list of {}", values(kind)),
    }
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(letters).collect()
    })
}
