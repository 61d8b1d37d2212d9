//! Shows an operation's answer: its single values as a list, and its arrays as tables.

use maud::{Markup, html};
use serde_json::Value;

use super::layout::label;
use super::pages::{link_target, row_actions};
use super::{ConsoleContext, TextPairs, forms, url};
use crate::error::AdminError;
use crate::fields::to_text;
use crate::operation::{AnyOperation, JsonFields};

pub(super) fn error(error: &AdminError) -> Markup {
    html! { p.error role="alert" { (error) } }
}

pub(super) fn answer(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    request: &JsonFields,
    answer: &JsonFields,
) -> Markup {
    let is_special =
        |name: &str| ["answer", "next", "problems", "warnings", "missing_nodes"].contains(&name);
    let fields: Vec<_> = answer
        .iter()
        .filter(|(name, _)| !is_special(name))
        .collect();
    let arrays = fields
        .iter()
        .filter_map(|(name, value)| Some((name, value.as_array()?)));
    let values: Vec<_> = fields
        .iter()
        .filter(|(_, value)| !value.is_array())
        .collect();
    let problems = answer.get("problems").and_then(Value::as_array);
    let warnings = answer.get("warnings").and_then(Value::as_array);
    let message = operation.spec.success_message(request, answer);
    let message = message.or_else(|| fields.is_empty().then(|| "Done.".to_owned()));
    html! {
        @for problem in problems.into_iter().flatten() { p.error { (to_text(problem)) } }
        @for warning in warnings.into_iter().flatten() { p.error { "Warning: " (to_text(warning)) } }
        @if problems.is_some_and(Vec::is_empty) { p.success { "All is well." } }
        @if let Some(nodes) = answer.get("missing_nodes") { p.error { "These nodes did not answer: " (to_text(nodes)) } }
        @if let Some(message) = message {
            @if operation.spec.is_mutating { p.success role="status" { (message) } } @else { pre { (message) } }
        } @else {
            @if !values.is_empty() {
                dl { @for (name, value) in &values { dt { (label(name)) } dd { (to_text(value)) } } }
            }
            @for (name, rows) in arrays {
                @if fields.len() > 1 { h3 { (label(name)) } }
                (table(cx, operation, name, rows))
            }
        }
        @if let Some(next) = answer.get("next").and_then(Value::as_str) { (forms::next_page(cx, operation, next)) }
    }
}

fn table(cx: &ConsoleContext<'_>, operation: AnyOperation, name: &str, rows: &[Value]) -> Markup {
    let Some(columns) = rows.first().and_then(Value::as_object) else {
        return html! {
            @if rows.is_empty() { p.empty { "None." } } @else { ul { @for row in rows { li { (cell(cx, operation, name, row)) } } } }
        };
    };
    let actions = row_actions(operation.spec.name, name).into_iter();
    let actions: Vec<_> = actions
        .filter_map(|it| Some((cx.usable(it.operation)?, it)))
        .collect();
    let pairs = |row: &Value, field: &str, column: &str| -> TextPairs {
        let others = cx
            .request
            .pairs
            .iter()
            .filter(|(name, _)| name != field)
            .cloned();
        others
            .chain(row.get(column).map(|it| (field.to_owned(), to_text(it))))
            .collect()
    };
    html! {
        div.table { table {
            thead { tr { @for column in columns.keys() { th { (label(column)) } } @if !actions.is_empty() { th {} } } }
            tbody { @for row in rows { tr {
                @for column in columns.keys() {
                    td data-label=(label(column)) { (cell(cx, operation, column, row.get(column).unwrap_or(&Value::Null))) }
                }
                @if !actions.is_empty() { td.actions { @for (target, action) in &actions {
                    a.button href=(forms::link(cx, *target, &pairs(row, action.field, action.column))) { (action.label) }
                } } }
            } } }
        } }
    }
}

fn cell(cx: &ConsoleContext<'_>, operation: AnyOperation, column: &str, value: &Value) -> Markup {
    let text = to_text(value);
    let target =
        link_target(operation.spec.name, column).filter(|_| cx.usable("show_user").is_some());
    let is_time = rookery_stanza::date::parse(&text).is_some();
    let bare = text.split('/').next().unwrap_or_default();
    html! {
        @if let Some((page, field)) = target { a href=(url(page, &[(field, bare)])) { (text) } } @else if is_time { time { (text) } } @else { (text) }
    }
}
