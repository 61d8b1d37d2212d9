//! Command output: results on standard output, errors on standard error.
//!
//! Names, descriptions and error texts come from users and remote servers. Everything printed here is escaped, so
//! that they can neither forge lines nor control the terminal.

use std::io::{self, Write};

use rookery_telemetry::escape;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::exit::CliError;

/// Prints one line to standard output. Line breaks inside the text are escaped; a trailing line break is optional.
pub(crate) fn print(line: &str) -> Result<(), CliError> {
    write(&escape_line(line))
}

/// Prints `data` as formatted by `layout`. Strings in `data` are escaped first, so only `layout` can add line breaks.
pub(crate) fn print_table<T: Serialize + DeserializeOwned>(
    data: &T,
    layout: impl FnOnce(&T) -> String,
) -> Result<(), CliError> {
    let data = escape_strings(data).map_err(|error| CliError::Failed(error.to_string()))?;
    print_document(&layout(&data))
}

/// Prints JSON, or a text of several lines that contains no untrusted values. Line breaks and tabs are kept.
pub(crate) fn print_document(text: &str) -> Result<(), CliError> {
    write(&escape_document(text))
}

/// Prints one line to standard error, after the program's name.
pub(crate) fn print_error(line: &str) {
    // A failure to write to standard error cannot be reported anywhere.
    write!(io::stderr().lock(), "rookery: {}", escape_line(line)).unwrap_or_default();
}

/// Replaces the terminal's current line.
pub(crate) fn replace_line(text: &str) {
    let mut err = io::stderr().lock();
    let written = write!(err, "\r\x1b[K{}", escape(text)).and_then(|()| err.flush());
    written.unwrap_or_default();
}

/// Writes to standard output. A closed pipe is not an error.
fn write(text: &str) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(CliError::Output(error)),
        _ => Ok(()),
    }
}

fn escape_line(line: &str) -> String {
    format!("{}\n", escape(line.strip_suffix('\n').unwrap_or(line)))
}

fn escape_document(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(escape).collect::<Vec<_>>().join("\t");
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

fn escape_strings<T: Serialize + DeserializeOwned>(data: &T) -> serde_json::Result<T> {
    fn visit(value: Value) -> Value {
        match value {
            Value::String(text) => escape(&text).into(),
            Value::Array(items) => items.into_iter().map(visit).collect(),
            Value::Object(fields) => {
                let fields = fields.into_iter();
                let fields = fields.map(|(key, value)| (escape(&key).into_owned(), visit(value)));
                fields.collect()
            }
            other => other,
        }
    }
    serde_json::from_value(visit(serde_json::to_value(data)?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FORGED: &str = "a\noccupants 0\u{9b}\u{202e}";
    const ESCAPED: &str = r"a\noccupants 0\u009b\u202e";

    #[test]
    fn a_line_stays_one_line() {
        assert_eq!(escape_line(FORGED), format!("{ESCAPED}\n"));
        assert_eq!(escape_line("done\n"), "done\n");
    }

    #[test]
    fn every_string_of_a_table_is_escaped() {
        let data = |text: &str| json!({"name": text, "rows": [{text: [text, 1, null]}]});
        assert_eq!(escape_strings(&data(FORGED)).unwrap(), data(ESCAPED));
    }

    #[test]
    fn json_output_is_safe_for_a_terminal_and_keeps_its_values() {
        let data = json!({"name": FORGED});
        let printed = escape_document(&serde_json::to_string_pretty(&data).unwrap());
        assert_eq!(printed, format!("{{\n  \"name\": \"{ESCAPED}\"\n}}"));
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), data);
    }
}
