//! Builds the form of an operation from the description of its request.

use maud::{Markup, html};

use super::layout::label;
use super::{BACK_FIELD, CSRF_FIELD, ConsoleContext, PATH, TextPairs, url};
use crate::fields::{RequestDescription, RequestField, RequestFieldKind};
use crate::operation::AnyOperation;

/// The text fields that may have several lines.
const LONG_FIELDS: [&str; 2] = ["body", "xml"];

/// Picks the operation's values from a form or a query string. An empty input is no value, and a list has one item on
/// each line.
pub(super) fn values(operation: AnyOperation, pairs: &TextPairs) -> TextPairs {
    let mut values = Vec::new();
    for field in operation.describe().fields {
        for (name, text) in pairs.iter().filter(|(name, _)| *name == field.name) {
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

/// The address of an operation's form, filled in from `pairs`.
pub(super) fn link(cx: &ConsoleContext<'_>, operation: AnyOperation, pairs: &TextPairs) -> String {
    let mut pairs = values(operation, pairs);
    pairs.retain(|(name, _)| name != "after");
    pairs.push((BACK_FIELD.to_owned(), cx.back()));
    url(&format!("run/{}", operation.spec.name), &pairs)
}

pub(super) fn form(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    request: &RequestDescription,
) -> Markup {
    let shown = request
        .fields
        .iter()
        .filter(|it| it.name != "after" || operation.spec.is_mutating);
    let inputs = html! {
        @for field in shown { (input(field, cx.request.value(&field.name))) }
    };
    html! {
        @for paragraph in request.description.split("\n\n") { p { (with_code(paragraph)) } }
        @if cx.session.caller.may_use(&operation.spec) {
            (submit(cx, operation, &inputs, &label(operation.spec.name)))
        } @else {
            p.empty { "Your token may not use this operation." }
        }
    }
}

/// A button that repeats the request for its next page.
pub(super) fn next_page(cx: &ConsoleContext<'_>, operation: AnyOperation, next: &str) -> Markup {
    let fields = operation.describe().fields;
    let kept = cx
        .request
        .pairs
        .iter()
        .filter(|(name, _)| name != "after" && fields.iter().any(|it| it.name == *name));
    let inputs = html! {
        @for (name, value) in kept { input type="hidden" name=(name) value=(value); }
        input type="hidden" name="after" value=(next);
    };
    submit(
        cx,
        operation,
        &inputs,
        if operation.spec.is_mutating {
            "Not finished: continue"
        } else {
            "Next page"
        },
    )
}

fn submit(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
    inputs: &Markup,
    button: &str,
) -> Markup {
    let is_post = operation.spec.is_mutating;
    html! {
        form.fields method=(if is_post { "post" } else { "get" }) action={ (PATH) "run/" (operation.spec.name) } {
            @if is_post { input type="hidden" name=(CSRF_FIELD) value=(cx.session.csrf); }
            input type="hidden" name=(BACK_FIELD) value=(cx.back());
            (inputs)
            button.primary { (button) }
        }
    }
}

fn input(field: &RequestField, value: Option<&str>) -> Markup {
    let (name, required) = (&field.name, field.is_required);
    html! {
        label for=(name) { (label(name)) @if !required && field.kind != RequestFieldKind::Switch { span { " optional" } } }
        @match field.kind {
            RequestFieldKind::Switch => input id=(name) name=(name) type="checkbox" value="true" checked[value == Some("true")];,
            RequestFieldKind::Secret => input id=(name) name=(name) type="password" autocomplete="new-password" required[required];,
            // A key is never sent back. After an error, the browser insists that it is entered again.
            RequestFieldKind::Pem => textarea id=(name) name=(name) rows="4" autocomplete="off" spellcheck="false"
                required[value.is_some_and(|it| !it.is_empty())] {},
            RequestFieldKind::Number => input id=(name) name=(name) type="number" min="0" value=[value] required[required];,
            RequestFieldKind::Text if !LONG_FIELDS.contains(&name.as_str()) => {
                input id=(name) name=(name) value=[value] autocapitalize="off" required[required];
            }
            _ => textarea id=(name) name=(name) rows="4" required[required] { (value.unwrap_or_default()) },
        }
        small { (with_code(&field.description)) @if field.kind == RequestFieldKind::List { " One on each line." } }
    }
}

/// Lists the operations that the user may use.
pub(super) fn index(cx: &ConsoleContext<'_>) -> Markup {
    html! {
        section { dl {
            @for operation in AnyOperation::all().filter(|it| cx.session.caller.may_use(&it.spec)) {
                dt { a href=(link(cx, operation, &Vec::new())) { (label(operation.spec.name)) } }
                dd { (with_code(&operation.describe().summary)) }
            }
        } }
    }
}

/// Shows the parts of a help text that are in backticks as code.
fn with_code(text: &str) -> Markup {
    html! {
        @for (part, is_code) in text.split('`').zip([false, true].into_iter().cycle()) {
            @if is_code { code { (part) } } @else { (part) }
        }
    }
}
