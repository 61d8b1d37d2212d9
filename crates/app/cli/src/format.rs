//! Prints the results of administration commands as tables or as JSON.

use clap::{Args, ValueEnum};
use rookery_admin::fields::to_text;
use rookery_admin::{JsonFields, OperationSpec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::exit::CliError;
use crate::output;

/// The value of `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    #[default]
    Table,
    Json,
}

/// The shorter spelling that some commands have.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct JsonFlag {
    /// The same as --output json
    #[arg(long)]
    json: bool,
}

impl OutputFormat {
    /// The format of a command that also has `--json`.
    pub(crate) fn or(self, flag: JsonFlag) -> Self {
        if flag.json { Self::Json } else { self }
    }

    /// Prints a value as JSON, or as formatted by `table`.
    pub(crate) fn print<T: Serialize + DeserializeOwned>(
        self,
        value: &T,
        table: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        if self == Self::Table {
            return output::print_table(value, table);
        }
        output::print_document(&(serde_json::to_string_pretty(value)? + "\n"))
    }

    /// Prints a line of progress, which JSON output leaves out.
    pub(crate) fn print_progress(self, line: &str) -> Result<(), CliError> {
        if self == Self::Table {
            output::print(line)
        } else {
            Ok(())
        }
    }

    /// Prints the last line of a command that has no other result.
    pub(crate) fn print_done(self, line: &str) -> Result<(), CliError> {
        self.print_result(line, &serde_json::json!({ "answer": "done" }))
    }

    /// Prints a result as a line, or as `json`.
    pub(crate) fn print_result(self, line: &str, json: &Value) -> Result<(), CliError> {
        self.print_progress(line)?;
        self.print(json, |_| String::new())
    }

    /// Prints the answer of an operation.
    pub(crate) fn print_answer(
        self,
        spec: &OperationSpec,
        request: &JsonFields,
        answer: &JsonFields,
    ) -> Result<(), CliError> {
        match spec.success_message(request, answer) {
            Some(message) if self == Self::Table => output::print(&message)?,
            _ => self.print(answer, describe)?,
        }
        if let Some(next) = answer.get("next") {
            output::print_error(&format!(
                "there is more: continue with --after {}",
                to_text(next)
            ));
        }
        Ok(())
    }
}

/// Formats an answer: a line for each single value, then a table for each list.
fn describe(answer: &JsonFields) -> String {
    let is_shown = |name: &str| !["answer", "next", "missing_nodes", "warnings"].contains(&name);
    let fields: Vec<_> = answer.iter().filter(|(name, _)| is_shown(name)).collect();
    if let [(_, Value::Array(rows))] = fields.as_slice() {
        return table(rows);
    }
    let tables = fields
        .iter()
        .filter_map(|(name, value)| Some((name, value.as_array().filter(|it| !it.is_empty())?)));
    let tables: Vec<_> = tables.collect();
    let values = fields
        .iter()
        .filter(|(name, _)| tables.iter().all(|(table, _)| *table != name));
    let values = align(
        values
            .map(|(name, value)| vec![name.replace('_', " "), to_text(value)])
            .collect(),
    );
    let tables = tables
        .iter()
        .map(|(name, rows)| format!("{}:\n{}", name.replace('_', " "), table(rows)));
    let parts = [values]
        .into_iter()
        .chain(tables)
        .filter(|it| !it.is_empty());
    parts.collect::<Vec<_>>().join("\n")
}

/// Formats objects as a table with a header, and other values one on each line.
fn table(rows: &[Value]) -> String {
    let header = rows.first().and_then(Value::as_object);
    let header = header.map(|row| row.keys().map(|it| it.to_uppercase()).collect());
    let cells = rows.iter().map(|row| match row.as_object() {
        Some(row) => row.values().map(to_text).collect(),
        None => vec![to_text(row)],
    });
    align(header.into_iter().chain(cells).collect())
}

fn align(rows: Vec<Vec<String>>) -> String {
    /// A longer cell shifts the rest of its row, instead of widening all rows.
    const MAX_WIDTH: usize = 60;
    let width = |column: usize| {
        let lengths = rows
            .iter()
            .filter_map(|row| row.get(column))
            .map(|it| it.chars().count());
        lengths.max().unwrap_or_default().min(MAX_WIDTH)
    };
    let widths: Vec<_> = (0..rows.first().map_or(0, Vec::len)).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<_> = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:<width$}"))
            .collect();
        cells.join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_come_before_tables_and_a_plain_list_has_no_header() {
        let text = |answer: Value| describe(answer.as_object().unwrap());
        assert_eq!(
            text(json!({ "answer": "hosts", "hosts": ["a", "b"] })),
            "a\nb\n"
        );
        let user = json!({ "clients": [{ "name": "Dino", "ok": true }], "last_login": null, "groups": [] });
        assert_eq!(
            text(user),
            "last login  -\ngroups      -\n\nclients:\nNAME  OK\nDino  yes\n"
        );
    }
}
