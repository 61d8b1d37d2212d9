//! Generates the example file: every key with its description and default.

use crate::keys::{ConfigKey, ConfigKeys, ConfigSection};

const WIDTH: usize = 100;

const HEAD: &str = "\
# Every setting of Rookery with its default: `rookery config example` prints this. A file needs only what
# differs. `rookery check-config FILE` checks a file; `rookery config reference` explains it.
";

/// Generates the example configuration file.
pub fn text() -> String {
    let mut lines = vec![HEAD.to_owned()];
    let keys = ConfigKeys::new();
    for section in keys.sections() {
        let prefix = line_prefix(&keys, section);
        if section.keys.is_empty() {
            continue;
        }
        if !section.path.is_empty() {
            lines.extend(comment(&section.description));
            lines.push(prefix.to_owned() + &section.heading());
        }
        for key in &section.keys {
            lines.extend(comment(&key.description));
            lines.push(prefix.to_owned() + setting(key).trim_start_matches(prefix));
        }
        lines.push(String::new());
    }
    let mut text = lines.join("\n");
    text.truncate(text.trim_end().len());
    text.push('\n');
    text
}

/// Returns `#` for a section that is commented out in the example file. That applies to every array
/// of tables except `[[host]]`, which has a default entry.
fn line_prefix(keys: &ConfigKeys, section: &ConfigSection) -> &'static str {
    let is_absent =
        keys.is_repeated(&section.path) && section.path.split('.').next() != Some("host");
    if is_absent { "#" } else { "" }
}

/// Formats a key with its default value. A key without a default is commented out.
fn setting(key: &ConfigKey) -> String {
    match (key.path.as_str(), key.default_text()) {
        // Show the host that the default configuration serves.
        ("host.name", _) => "name = \"localhost\"".to_owned(),
        (_, Some(default)) => format!("{} = {default}", key.name),
        (_, None) => format!("#{} = {}", key.name, key.kind.placeholder()),
    }
}

/// Wraps a text into comment lines.
fn comment(text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = "#".to_owned();
    for word in text.split_whitespace() {
        if line.len() + 1 + word.len() > WIDTH {
            lines.push(std::mem::replace(&mut line, "#".to_owned()));
        }
        line.push(' ');
        line.push_str(word);
    }
    lines.push(line);
    lines
}
