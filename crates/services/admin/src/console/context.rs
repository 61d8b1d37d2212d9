//! A request of a user who is logged in, through which pages run operations and link to their forms.

use maud::{Markup, html};
use serde_json::Value;

use super::format::label;
use super::layout::{self, View};
use super::session::ConsoleSession;
use super::{
    BACK_FIELD, ConsoleRequest, ConsoleResponse, TextPairs, answers, forms, links, page, url,
};
use crate::error::{AdminError, AdminResult};
use crate::executor::AdminOperations;
use crate::operation::{AnyOperation, JsonFields};
use crate::services::AdminServices;

/// The number of rows whose details a page reads at a time.
pub(super) const CONCURRENT_READS: usize = 8;

/// Values for the fields of an operation. They take precedence over the request's, and an empty one is no value.
pub(super) type Values<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone, Copy)]
pub(super) struct ConsoleContext<'a> {
    pub(super) operations: &'a AdminOperations,
    pub(super) session: &'a ConsoleSession,
    pub(super) request: &'a ConsoleRequest,
}

/// Reads the fields of an answer or a row. A missing field is empty.
pub(super) trait Fields {
    fn field(&self, name: &str) -> &Value;

    fn text(&self, name: &str) -> &str {
        self.field(name).as_str().unwrap_or_default()
    }

    fn rows(&self, name: &str) -> &[Value] {
        self.field(name).as_array().map_or(&[], Vec::as_slice)
    }

    fn texts(&self, name: &str) -> Vec<String> {
        self.rows(name)
            .iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }
}

impl Fields for JsonFields {
    fn field(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Value::Null)
    }
}

impl Fields for Value {
    fn field(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Self::Null)
    }
}

impl ConsoleContext<'_> {
    pub(super) fn services(&self) -> &AdminServices {
        &self.operations.services
    }

    pub(super) fn respond(&self, view: &View) -> ConsoleResponse {
        page(view.status, layout::frame(self, view))
    }

    /// Finds an operation that the user may use.
    pub(super) fn usable(&self, name: &str) -> Option<AnyOperation> {
        AnyOperation::named(name).filter(|it| self.session.caller.may_use(&it.spec))
    }

    pub(super) fn may(&self, name: &str) -> bool {
        self.usable(name).is_some()
    }

    /// The host that the request is about: the one that it names, the token's, or the only one.
    pub(super) fn host(&self) -> Option<String> {
        let named = self
            .request
            .text("host")
            .or(self.session.caller.host.as_deref());
        named.map(str::to_owned).or_else(|| {
            let hosts = self.services().hosts.snapshot();
            hosts.first().filter(|_| hosts.len() == 1).cloned()
        })
    }

    /// The page to return to after an action that starts here.
    pub(super) fn here(&self) -> String {
        if self.request.is_post {
            self.request.back().url()
        } else {
            self.request.url()
        }
    }

    /// The request's pairs, with `values` in place of those of the same name.
    pub(super) fn pairs(&self, values: Values<'_>) -> TextPairs {
        let mut pairs = self.request.pairs.clone();
        pairs.retain(|(name, _)| values.iter().all(|(it, _)| it != name));
        let values = values.iter().filter(|(_, value)| !value.is_empty());
        pairs.extend(values.map(|&(name, value)| (name.to_owned(), value.to_owned())));
        pairs
    }

    /// Runs an operation that changes nothing.
    pub(super) async fn read(&self, name: &str, values: Values<'_>) -> AdminResult<JsonFields> {
        let operation = AnyOperation::named(name).filter(|it| !it.spec.is_mutating);
        let operation =
            operation.ok_or_else(|| AdminError::failed(format!("there is no operation {name}")))?;
        let fields = operation.fields_from_text(forms::values(operation, &self.pairs(values)))?;
        self.operations
            .perform(&self.session.caller, operation, fields)
            .await
    }

    /// A card with the answer of an operation; nothing if the user may not use it.
    pub(super) async fn section(&self, title: &str, name: &str, values: Values<'_>) -> Markup {
        let Some(operation) = self.usable(name) else {
            return html! {};
        };
        let content = match self.read(name, values).await {
            Ok(answer) => html! {
                (answers::answer(self, operation, &JsonFields::new(), &answer))
                @if !answer.text("next").is_empty() { p { (self.button("Show all", name, values)) } }
            },
            Err(error) => answers::error(&error),
        };
        layout::card(title, &html! {}, &content)
    }

    /// The address of an operation's form, filled in from the request and `values`.
    pub(super) fn link(&self, operation: AnyOperation, values: Values<'_>) -> String {
        let mut pairs = forms::values(operation, &self.pairs(values));
        pairs.retain(|(name, _)| !["after", "limit", "confirmed"].contains(&name.as_str()));
        pairs.push((BACK_FIELD.to_owned(), self.here()));
        url(&format!("run/{}", operation.spec.name), &pairs)
    }

    /// A link to an operation's form; nothing if the user may not use it.
    pub(super) fn button(&self, text: &str, name: &str, values: Values<'_>) -> Markup {
        html! {
            @if let Some(operation) = self.usable(name) {
                a.button.danger[links::is_dangerous(name)] href=(self.link(operation, values)) { (text) }
            }
        }
    }

    /// Buttons that are labelled with the names of their operations.
    pub(super) fn buttons(&self, names: &[&str], values: Values<'_>) -> Markup {
        html! { @for name in names { (self.button(&label(name), name, values)) } }
    }

    /// A link to the page that follows the cursor `next`, unless that is empty.
    pub(super) fn next_page(&self, next: &str) -> Markup {
        html! {
            @if !next.is_empty() { p { a.button href=(url(&self.request.path, &self.pairs(&[("after", next)]))) { "Next page" } } }
        }
    }
}
