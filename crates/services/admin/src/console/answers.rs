//! Shows an operation's answer: its single values as a list, and its arrays as tables.

use maud::{Markup, html};
use rookery_stanza::{Jid, date};
use serde_json::Value;

use super::context::{ConsoleContext, Fields};
use super::format::{self, label, with_code};
use super::links::{self, RowAction};
use super::{forms, url};
use crate::error::AdminError;
use crate::fields::to_text;
use crate::operation::{AnyOperation, JsonFields};

/// The fields that are not part of an answer's data.
const SPECIAL_FIELDS: [&str; 7] = [
    "answer",
    "next",
    "confirm",
    "failures",
    "problems",
    "warnings",
    "missing_nodes",
];
/// The fields with users' text, which is shown as it is even if it looks like a time.
const TEXT_FIELDS: [&str; 10] = [
    "body",
    "client",
    "comment",
    "description",
    "id",
    "name",
    "nick",
    "reason",
    "resource",
    "subject",
];

pub(super) fn error(error: &AdminError) -> Markup {
    let class = if matches!(error, AdminError::Unconfirmed { .. }) {
        "warning"
    } else {
        "error"
    };
    html! { p class=(class) role="alert" { (error) } }
}

pub(super) fn answer(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    request: &JsonFields,
    answer: &JsonFields,
) -> Markup {
    let spec = operation.spec;
    let names = answer
        .keys()
        .map(String::as_str)
        .filter(|it| !SPECIAL_FIELDS.contains(it));
    let (tables, values): (Vec<_>, Vec<_>) = names.partition(|it| answer.field(it).is_array());
    let count = tables.len() + values.len();
    let message = spec.success_message(request, answer);
    let message = message.or_else(|| (count == 0).then(|| format!("{}: done", label(spec.name))));
    html! {
        (notices(answer))
        @if answer.contains_key("token") || answer.contains_key("secret") { p.note { "Copy this now. It is shown only once." } }
        @if let Some(message) = message {
            @if spec.is_mutating { p.success role="status" { (message) } } @else { pre { (message) } }
        } @else if spec.name.starts_with("export_") {
            pre.copy { (serde_json::to_string_pretty(answer).unwrap_or_default()) }
        } @else {
            @if !values.is_empty() { dl { (facts(cx, answer, &values)) } }
            @for name in tables {
                @if count > 1 { h3 { (label(name)) } }
                (table(cx, spec.name, name, answer.rows(name)))
            }
        }
        @if let Some(code) = answer.field("confirm").as_str() {
            p.note { "This is a preview. Nothing is changed until you confirm it." }
            (forms::confirm(cx, operation, request, code))
        }
    }
}

/// The problems and warnings of an answer.
pub(super) fn notices(answer: &JsonFields) -> Markup {
    html! {
        @for problem in answer.texts("problems") { p.error { (with_code(&problem)) } }
        @for failure in answer.texts("failures") { p.error { "Not done: " (failure) } }
        @for warning in answer.texts("warnings") { p.warning { "Warning: " (warning) } }
        @if let Some(nodes) = answer.get("missing_nodes") { p.warning { "This is incomplete. These nodes did not answer: " (to_text(nodes)) } }
    }
}

/// Some fields of an answer, as the items of a `dl` element.
pub(super) fn facts(cx: &ConsoleContext<'_>, answer: &JsonFields, names: &[&str]) -> Markup {
    html! { @for name in names { dt { (label(name)) } dd { (value(cx, answer, name)) } } }
}

/// Shows one field of an answer or a row.
pub(super) fn value(cx: &ConsoleContext<'_>, fields: &impl Fields, name: &str) -> Markup {
    readable(name, fields.field(name), cx.services().now())
}

fn readable(name: &str, value: &Value, now: u64) -> Markup {
    let time = value
        .as_str()
        .filter(|_| !TEXT_FIELDS.contains(&name))
        .and_then(date::parse);
    if let Some(time) = time.and_then(|it| u64::try_from(it).ok()) {
        // The events of a log are often less than a minute apart.
        return html! { @if name == "time" { (format::time_of_day(time)) " UTC, " } (format::time(time, now)) };
    }
    html! {
        @match (name, value) {
            (_, Value::Null) => span.empty { "–" },
            _ if value == "" || value.as_array().is_some_and(Vec::is_empty) => span.empty { "–" },
            ("state", Value::String(state)) => (state_badge(state)),
            ("banned", Value::Bool(true)) | ("usable" | "certificate_usable", Value::Bool(false)) => span.badge.bad { (to_text(value)) },
            (_, Value::Number(number)) if name.contains("bytes") => span title={ (number) " bytes" } { (format::bytes(number.as_f64().unwrap_or_default())) },
            (_, Value::Number(number)) if number.is_u64() && name.ends_with('s') => (format::grouped(number)),
            (_, Value::Object(fields)) => dl { @for (name, value) in fields { dt { (label(name)) } dd { (readable(name, value, now)) } } },
            ("id" | "archive_id", Value::String(text)) => code.id title=(text) { (text) },
            ("url" | "uri" | "token" | "secret", Value::String(text)) => code.copy { (text) },
            _ => (to_text(value)),
        }
    }
}

/// Shows the state of a node, a host or an account.
pub(super) fn state_badge(state: &str) -> Markup {
    let tone = match state {
        "serving" | "active" | "online" | "ok" => "good",
        "joining" | "draining" | "unknown" | "limited" => "warn",
        "down" | "silent" | "not_ready" | "banned" | "suspended" | "erasing" | "degraded"
        | "blocked" => "bad",
        _ => "",
    };
    html! { span class={ "badge " (tone) } { (label(state)) } }
}

/// Shows the array `name` of an operation's answer. A column without any value is left out.
pub(super) fn table(
    cx: &ConsoleContext<'_>,
    operation: &str,
    name: &str,
    rows: &[Value],
) -> Markup {
    let mut columns = Vec::new();
    for column in rows
        .iter()
        .filter_map(Value::as_object)
        .flat_map(JsonFields::keys)
    {
        if !columns.contains(&column) {
            columns.push(column);
        }
    }
    columns.retain(|column| rows.iter().any(|it| !it.field(column).is_null()));
    let mut actions = links::row_actions(operation, name);
    actions.retain(|it| cx.may(it.operation));
    html! {
        @if rows.is_empty() {
            p.empty { "None." }
        } @else if columns.is_empty() {
            ul { @for row in rows { li { (cell(cx, name, name, row)) } } }
        } @else {
            div.table { table {
                thead { tr { @for column in &columns { th { (label(column)) } } @if !actions.is_empty() { td {} } } }
                tbody { @for row in rows { tr {
                    @for column in &columns { td data-label=(label(column)) { div { @if operation == "list_reports" && *column == "sender" { (reports_link(cx, row.text(column))) } @else { (cell(cx, name, column, row.field(column))) } } } }
                    @if !actions.is_empty() { td.buttons { @for action in &actions { (row_button(cx, action, row)) " " } } }
                } } }
            } }
        }
    }
}

fn reports_link(cx: &ConsoleContext<'_>, sender: &str) -> Markup {
    let pairs = cx.pairs(&[("sender", sender), ("after", ""), ("limit", "")]);
    html! { a href=(url("report", &pairs)) { (sender) } }
}

fn row_button(cx: &ConsoleContext<'_>, action: &RowAction, row: &Value) -> Markup {
    let values: Vec<_> = action
        .fields
        .iter()
        .map(|(field, column)| (*field, row.text(column)))
        .collect();
    cx.button(action.label, action.operation, &values)
}

fn cell(cx: &ConsoleContext<'_>, table: &str, column: &str, value: &Value) -> Markup {
    let link = links::target(table, column).and_then(|(page, field)| {
        let jid = Jid::parse(value.as_str()?).ok()?;
        let is_own = cx
            .session
            .caller
            .host
            .as_ref()
            .is_none_or(|it| it == jid.domain());
        let has_page = page != "user" || is_own && cx.services().is_host(jid.domain());
        (has_page && cx.may("show_user")).then(|| url(page, &[(field, jid.bare().as_str())]))
    });
    let content = readable(column, value, cx.services().now());
    html! { @if let Some(link) = link { a href=(link) { (content) } } @else { (content) } }
}
