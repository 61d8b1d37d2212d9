//! Builds the form of an operation from the description of its request.

use maud::{Markup, html};
use serde_json::Value;

use super::context::{ConsoleContext, Fields as _};
use super::editors::{self, OptionField};
use super::format::{label, with_code};
use super::{BACK_FIELD, CSRF_FIELD, PATH, TextPairs, links};
use crate::fields::{RequestField, RequestFieldKind};
use crate::operation::{AnyOperation, JsonFields};

/// The values of the field `affiliation` (XEP-0045 §5.2).
const AFFILIATIONS: [&str; 5] = ["member", "admin", "owner", "outcast", "none"];
/// The field that lists the limits to lift. A form fills it with the numbers that are left empty.
const UNLIMITED_FIELD: &str = "unlimited";
/// The text fields that may have several lines.
const LONG_FIELDS: [&str; 2] = ["body", "xml"];

/// Picks the operation's values from a form or a query string. An empty input is no value, and a list has one item on
/// each line.
pub(super) fn values(operation: AnyOperation, pairs: &TextPairs) -> TextPairs {
    let mut values = Vec::new();
    let fields = operation.describe().fields;
    let has_limits = fields.iter().any(|it| it.name == UNLIMITED_FIELD);
    for field in fields {
        for (name, text) in pairs.iter().filter(|(name, _)| *name == field.name) {
            if has_limits && field.kind == RequestFieldKind::Number && text.is_empty() {
                values.push((UNLIMITED_FIELD.to_owned(), name.clone()));
            }
            let texts = match field.kind {
                RequestFieldKind::List => text.lines().map(|it| it.trim().to_owned()).collect(),
                RequestFieldKind::Secret => vec![text.clone()],
                _ => vec![text.trim().replace("\r\n", "\n")],
            };
            values.extend(
                texts
                    .into_iter()
                    .filter(|it| !it.is_empty())
                    .map(|it| (name.clone(), it)),
            );
        }
    }
    values
}

/// Writes a value as the text that [`values`] reads.
pub(super) fn input_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(input_text).collect::<Vec<_>>().join("\n"),
        other => other.to_string(),
    }
}

/// An operation's form, filled in from `pairs`. The inputs of `options` replace the field of that name.
pub(super) fn form(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    pairs: &TextPairs,
    options: &[OptionField],
) -> Markup {
    let request = operation.describe();
    let is_editor = editors::is_editor(operation.spec.name, options);
    let value = |name: &str| {
        pairs
            .iter()
            .find(|(it, _)| it == name)
            .map(|(_, value)| value.as_str())
    };
    let inputs = html! {
        @for field in &request.fields {
            @let value = value(&field.name);
            @if is_editor {
                @if field.name == "options" { (editors::inputs(cx.request, options)) } @else { input type="hidden" name=(field.name) value=[value]; }
            } @else if field.name == "options" && !options.is_empty() {
                details open[cx.request.is_post] { summary { "Options" } (editors::inputs(cx.request, options)) }
            } @else if field.name == UNLIMITED_FIELD {
                p { "Leave a number empty for no limit." }
            } @else if field.name == "confirm" {
            } @else if field.name != "after" {
                (input(field, value, &operation.inline_request_schema()))
            } @else if operation.spec.is_mutating {
                details open[value.is_some_and(|it| !it.is_empty())] {
                    summary { "Continue an interrupted run" }
                    div.fields { (input(field, value, &Value::Null)) }
                }
            }
        }
    };
    let button = if is_editor {
        "Save changes".to_owned()
    } else if request.fields.iter().any(|it| it.name == "confirm") {
        "Preview".to_owned()
    } else {
        title(cx, operation)
    };
    html! {
        @for paragraph in request.description.split("\n\n") { p { (with_code(paragraph)) } }
        @if cx.session.caller.may_use(&operation.spec) {
            (submit(cx, operation, &inputs, &button))
        } @else {
            p.empty { "Your token may not use this operation." }
        }
    }
}

pub(super) fn title(cx: &ConsoleContext<'_>, operation: AnyOperation) -> String {
    match cx.request.value("welcome") {
        Some("true") => label(&operation.spec.name.replace("motd", "welcome_message")),
        _ => label(operation.spec.name),
    }
}

/// A button that continues an unfinished change at the cursor `next`.
pub(super) fn resume(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    request: &JsonFields,
    next: &str,
) -> Markup {
    submit(cx, operation, &repeated(request, "after", next), "Continue")
}

/// A button that carries out the change whose preview has this code.
pub(super) fn confirm(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    request: &JsonFields,
    code: &str,
) -> Markup {
    submit(
        cx,
        operation,
        &repeated(request, "confirm", code),
        &title(cx, operation),
    )
}

/// Hidden inputs that repeat a request from its start, with one more field.
fn repeated(request: &JsonFields, field: &str, text: &str) -> Markup {
    html! {
        @for (name, value) in request.iter().filter(|(name, _)| *name != "after") {
            input type="hidden" name=(name) value=(input_text(value));
        }
        input type="hidden" name=(field) value=(text);
    }
}

fn submit(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    inputs: &Markup,
    button: &str,
) -> Markup {
    let (name, is_post, back) = (
        operation.spec.name,
        operation.spec.is_mutating,
        cx.request.back().url(),
    );
    html! {
        form.fields method=(if is_post { "post" } else { "get" }) action={ (PATH) "run/" (name) } {
            @if is_post { input type="hidden" name=(CSRF_FIELD) value=(cx.session.csrf); }
            input type="hidden" name=(BACK_FIELD) value=(back);
            (inputs)
            div.submit {
                button.primary.danger[links::is_dangerous(name)] { (button) }
                @if is_post { a.button href=(back) { "Cancel" } }
            }
        }
    }
}

/// The values that a field is limited to, according to its schema.
fn choices<'a>(name: &str, schema: &'a Value) -> Vec<&'a str> {
    if name == "affiliation" {
        return AFFILIATIONS.to_vec();
    }
    let documented = schema.rows("oneOf").iter().map(|it| it.field("const"));
    schema
        .rows("enum")
        .iter()
        .chain(documented)
        .filter_map(Value::as_str)
        .collect()
}

fn input(field: &RequestField, value: Option<&str>, request_schema: &Value) -> Markup {
    let (name, required) = (&field.name, field.is_required);
    let schema = request_schema.field("properties").field(name);
    let (choices, default) = (choices(name, schema), schema.field("default").as_u64());
    html! {
        @if field.kind != RequestFieldKind::Switch { label for=(name) { (label(name)) @if !required { span { " optional" } } } }
        @match field.kind {
            RequestFieldKind::Switch => label { input name=(name) type="checkbox" value="true" checked[value == Some("true")]; (label(name)) },
            _ if !choices.is_empty() => select id=(name) name=(name) {
                @if !required { option {} }
                @for choice in choices { option selected[value == Some(choice)] { (choice) } }
            },
            RequestFieldKind::Secret => input id=(name) name=(name) type="password" autocomplete="new-password" required[required];,
            // A key is never sent back. After an error, the browser insists that it is entered again.
            RequestFieldKind::Pem => textarea id=(name) name=(name) rows="4" autocomplete="off" spellcheck="false"
                required[value.is_some_and(|it| !it.is_empty())] {},
            RequestFieldKind::Number => input id=(name) name=(name) type="number" min="0" placeholder=[default] value=[value] required[required];,
            RequestFieldKind::Text if !LONG_FIELDS.contains(&name.as_str()) => {
                input id=(name) name=(name) value=[value] autocapitalize="off" required[required];
            }
            _ => textarea id=(name) name=(name) rows="4" required[required] { (value.unwrap_or_default()) },
        }
        small { (with_code(&field.description)) @if field.kind == RequestFieldKind::List { " One on each line." } }
    }
}
