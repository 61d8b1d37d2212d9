//! The web console: HTML pages and forms that derive from the operations.
//!
//! This module maps a request to a response, and does no I/O of its own. `maud` escapes all text.

mod answers;
mod forms;
mod layout;
mod pages;
mod session;

use std::net::IpAddr;

use maud::{Markup, html};

use self::pages::{PAGES, Page};
use self::session::ConsoleSession;
use crate::access::AdminTokens;
use crate::error::{AdminError, AdminResult};
use crate::executor::AdminOperations;
use crate::operation::{AnyOperation, JsonFields};

/// The path of the console's first page. All its other paths start with it.
pub const PATH: &str = "/console/";
/// The name of the cookie that holds a login.
pub const COOKIE: &str = "rookery_console";
/// Allows only the console's own style sheet, script and forms.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The form field with the value that proves that the console has made the form.
const CSRF_FIELD: &str = "_csrf";
/// The field with the page from which the user came.
const BACK_FIELD: &str = "_back";

/// The names and values of a query string or a form.
pub type TextPairs = Vec<(String, String)>;

/// A browser's request.
#[derive(Debug)]
pub struct ConsoleRequest {
    /// The path after [`PATH`].
    pub path: String,
    /// Whether the method is `POST`.
    pub is_post: bool,
    /// The form of a `POST` request, or else the query string.
    pub pairs: TextPairs,
    /// The value of the cookie [`COOKIE`].
    pub cookie: Option<String>,
    /// The browser's IP address.
    pub from: Option<IpAddr>,
}

/// The response to a [`ConsoleRequest`].
#[derive(Debug)]
pub enum ConsoleResponse {
    /// A page or a file.
    Content {
        /// The HTTP status code.
        status: u16,
        /// The media type.
        content_type: &'static str,
        /// The content.
        body: String,
    },
    /// Sets the cookie, and redirects to the first page. An empty value logs the user out.
    SetCookie(String),
}

/// A request of a user who is logged in.
struct ConsoleContext<'a> {
    operations: &'a AdminOperations,
    session: ConsoleSession,
    request: &'a ConsoleRequest,
}

/// Answers the requests for files, which need no login.
pub fn file(path: &str) -> Option<ConsoleResponse> {
    let (content_type, body) = match path {
        "style.css" => ("text/css; charset=utf-8", include_str!("style.css")),
        "charts.js" => ("text/javascript; charset=utf-8", include_str!("charts.js")),
        "icon.svg" => ("image/svg+xml", include_str!("icon.svg")),
        _ => return None,
    };
    Some(ConsoleResponse::Content {
        status: 200,
        content_type,
        body: body.to_owned(),
    })
}

/// A page that only reports an error, for example while the node starts.
pub fn error_page(error: &AdminError) -> ConsoleResponse {
    page(
        error.status(),
        layout::frame("Error", None, &answers::error(error)),
    )
}

/// Answers a request for a page.
pub async fn respond(
    operations: &AdminOperations,
    tokens: &AdminTokens,
    request: ConsoleRequest,
) -> ConsoleResponse {
    let services = &operations.services;
    if request.is_post && request.path == "login" {
        let token = request.value("token").unwrap_or_default().trim();
        let Some(caller) = tokens.authenticate(token, request.from, services.now()) else {
            return page(
                401,
                layout::login(Some("This token is not known, or has expired.")),
            );
        };
        tracing::info!(actor = %caller, "logged in to the console");
        return ConsoleResponse::SetCookie(session::cookie(services, token));
    }
    let Some(session) = ConsoleSession::resume(services, tokens, &request) else {
        let is_first_page = request.path.is_empty() && !request.is_post;
        return page(if is_first_page { 200 } else { 403 }, layout::login(None));
    };
    if request.is_post && !session.is_own_form(request.value(CSRF_FIELD)) {
        let reason = "The form is from another login or another site. Load it again.".to_owned();
        return error_page(&AdminError::Forbidden { reason });
    }
    let cx = ConsoleContext {
        operations,
        session,
        request: &request,
    };
    cx.route().await
}

fn page(status: u16, page: Markup) -> ConsoleResponse {
    ConsoleResponse::Content {
        status,
        content_type: "text/html; charset=utf-8",
        body: page.into_string(),
    }
}

/// The address of a page with a query string.
fn url(path: &str, pairs: &[(impl AsRef<str>, impl AsRef<str>)]) -> String {
    let pairs: Vec<_> = pairs
        .iter()
        .map(|(name, value)| (name.as_ref(), value.as_ref()))
        .collect();
    let query = serde_urlencoded::to_string(pairs).unwrap_or_default();
    format!(
        "{PATH}{path}{}{query}",
        if query.is_empty() { "" } else { "?" }
    )
}

impl ConsoleRequest {
    fn value(&self, name: &str) -> Option<&str> {
        self.pairs
            .iter()
            .find(|(it, _)| it == name)
            .map(|(_, value)| value.as_str())
    }
}

impl ConsoleContext<'_> {
    async fn route(&self) -> ConsoleResponse {
        let (path, is_post) = (self.request.path.as_str(), self.request.is_post);
        if let Some(operation) = path.strip_prefix("run/").and_then(AnyOperation::named) {
            return self.operation_page(operation).await;
        }
        match (path, PAGES.iter().find(|it| it.path == path)) {
            ("logout", _) if is_post => ConsoleResponse::SetCookie(String::new()),
            ("health.json", _) => self.health().await,
            ("operations", _) => self.framed(200, "All operations", &forms::index(self)),
            (_, Some(found)) if !is_post => self.page(found).await,
            _ => self.framed(404, "Not found", &html! { p { "There is no such page." } }),
        }
    }

    fn framed(&self, status: u16, title: &str, content: &Markup) -> ConsoleResponse {
        page(status, layout::frame(title, Some(self), content))
    }

    /// Finds an operation that the user may use.
    fn usable(&self, name: &str) -> Option<AnyOperation> {
        AnyOperation::named(name).filter(|it| self.session.caller.may_use(&it.spec))
    }

    /// The page to return to after an action: the one that the user came from, or else this one.
    fn back(&self) -> String {
        match self
            .request
            .value(BACK_FIELD)
            .filter(|it| it.starts_with(PATH))
        {
            Some(back) => back.to_owned(),
            None if self.request.is_post => PATH.to_owned(),
            None => url(&self.request.path, &self.request.pairs),
        }
    }

    /// Runs an operation with the request's values for its fields. Returns those fields and the answer.
    async fn run(&self, operation: AnyOperation) -> AdminResult<(JsonFields, JsonFields)> {
        let fields = operation.fields_from_text(forms::values(operation, &self.request.pairs))?;
        let answer = self
            .operations
            .perform(&self.session.caller, operation, fields.clone())
            .await?;
        Ok((fields, answer))
    }

    /// The data of the traffic charts.
    async fn health(&self) -> ConsoleResponse {
        let answer = match self.usable("node_health") {
            Some(operation) => self.run(operation).await.ok(),
            None => None,
        };
        let (status, answer) = answer.map_or((403, JsonFields::new()), |(_, answer)| (200, answer));
        let body = serde_json::Value::Object(answer).to_string();
        ConsoleResponse::Content {
            status,
            content_type: "application/json",
            body,
        }
    }

    async fn page(&self, page: &Page) -> ConsoleResponse {
        let mut sections = Vec::new();
        for (title, name) in page.sections {
            let is_off = name.starts_with("cluster") && self.operations.services.cluster.is_none();
            let Some(operation) = self.usable(name).filter(|_| !is_off) else {
                continue;
            };
            match self.run(operation).await {
                Ok((fields, answer)) => {
                    sections.push((*title, answers::answer(self, operation, &fields, &answer)));
                }
                // The page's subject does not exist, so its other sections and its actions are of no use.
                Err(error) if page.subject.is_some() && sections.is_empty() => {
                    return self.framed(error.status(), page.title, &answers::error(&error));
                }
                Err(error) => sections.push((*title, answers::error(&error))),
            }
        }
        let title = page.subject.and_then(|field| self.request.value(field));
        self.framed(
            200,
            title.unwrap_or(page.title),
            &pages::content(self, page, &sections),
        )
    }

    /// Shows an operation's form, and its answer if the request is complete. Only `POST` changes anything.
    async fn operation_page(&self, operation: AnyOperation) -> ConsoleResponse {
        let (spec, request) = (operation.spec, operation.describe());
        let is_complete = request
            .fields
            .iter()
            .all(|it| !it.is_required || self.request.value(&it.name).is_some());
        let is_due = if spec.is_mutating {
            self.request.is_post
        } else {
            is_complete
        };
        let result = if is_due {
            Some(self.run(operation).await)
        } else {
            None
        };
        let status = result
            .as_ref()
            .and_then(|it| it.as_ref().err())
            .map_or(200, AdminError::status);
        let is_done = spec.is_mutating && matches!(result, Some(Ok(_)));
        let back = self.back();
        let content = html! {
            @if let Some(Err(error)) = &result { (answers::error(error)) }
            @if !is_done { section { (forms::form(self, operation, &request)) } }
            @if let Some(Ok((fields, answer))) = &result { section { (answers::answer(self, operation, fields, answer)) } }
            @if self.request.value(BACK_FIELD).is_some() { p { a.button href=(back) { "Back" } } }
        };
        self.framed(status, &layout::label(spec.name), &content)
    }
}
