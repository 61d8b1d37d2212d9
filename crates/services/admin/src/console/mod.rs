//! The web console: pages for common tasks, and a form for every operation.
//!
//! This module maps a request to a response. `maud` escapes all text.
//!
//! * `pages` has the pages. They read through operations, which check the user's access.
//! * `actions` runs the form of an operation, which `forms` and `editors` build. `answers` shows the result.
//! * `history` and `jobs` hold the state that outlives a request.

mod actions;
mod answers;
mod chart;
mod context;
mod counts;
mod editors;
mod format;
mod forms;
mod history;
mod jobs;
mod layout;
mod links;
mod logouts;
mod pages;
mod session;
mod state;

use std::net::IpAddr;

use maud::Markup;
use rookery_lifecycle::ReloadableSettings;

use self::context::ConsoleContext;
pub(crate) use self::counts::CountSessions;
pub use self::editors::{OptionChoice, OptionField, OptionKind};
pub(crate) use self::history::ReadHistory;
pub(crate) use self::jobs::FindJobs;
use self::layout::View;
pub use self::logouts::{ConsoleLogin, Logouts};
use self::session::ConsoleSession;
pub use self::state::{ConsoleState, run_tasks};
use crate::access::{AdminCaller, AdminTokens};
use crate::error::AdminError;
use crate::executor::AdminOperations;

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
    /// Redirects to another page of the console.
    Redirect(String),
    /// Sets the cookie, and redirects.
    SetCookie {
        /// The cookie's value. An empty one logs the user out.
        value: String,
        /// The address of a page of the console.
        location: String,
    },
}

/// Answers the requests for files, which need no login.
pub fn file(path: &str) -> Option<ConsoleResponse> {
    let (content_type, body) = match path {
        "style.css" => (
            "text/css; charset=utf-8",
            concat!(include_str!("style.css"), include_str!("console.css")),
        ),
        "live.js" => ("text/javascript; charset=utf-8", include_str!("live.js")),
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
        layout::plain("Error", &answers::error(error)),
    )
}

/// The user who is logged in with the request's cookie.
pub fn caller(
    operations: &AdminOperations,
    tokens: &ReloadableSettings<AdminTokens>,
    request: &ConsoleRequest,
) -> Option<AdminCaller> {
    ConsoleSession::resume(&operations.services, tokens, request).map(|it| it.caller)
}

/// Answers a request for a page.
pub async fn respond(
    operations: &AdminOperations,
    tokens: &ReloadableSettings<AdminTokens>,
    request: ConsoleRequest,
) -> ConsoleResponse {
    if request.is_post && request.path == "login" {
        return log_in(operations, tokens, &request);
    }
    let Some(session) = ConsoleSession::resume(&operations.services, tokens, &request) else {
        let is_first_page = request.path.is_empty() && !request.is_post;
        let target = if request.is_post {
            request.back().url()
        } else {
            request.url()
        };
        return page(
            if is_first_page { 200 } else { 403 },
            layout::login(&target, None),
        );
    };
    if request.is_post && !session.is_own_form(request.value(CSRF_FIELD)) {
        audit_refusal(&session.caller.to_string(), "console_form", "forbidden");
        let reason = "The form is from another login or another site. Load it again.".to_owned();
        return error_page(&AdminError::Forbidden { reason });
    }
    let cx = ConsoleContext {
        operations,
        session: &session,
        request: &request,
    };
    match (request.is_post, request.path.as_str()) {
        (false, "login") => ConsoleResponse::Redirect(PATH.to_owned()),
        (false, _) => cx.respond(&pages::view(&cx).await.unwrap_or_else(View::from)),
        (true, "logout") => match session.log_out(&operations.services).await {
            Ok(()) => ConsoleResponse::SetCookie {
                value: String::new(),
                location: PATH.to_owned(),
            },
            Err(error) => error_page(&AdminError::failed(format!(
                "You may still be logged in. Log out again. The cause: {error}"
            ))),
        },
        (true, "job") => pages::stop_job(&cx).await,
        (true, _) => Box::pin(actions::submit(&cx)).await,
    }
}

fn log_in(
    operations: &AdminOperations,
    tokens: &ReloadableSettings<AdminTokens>,
    request: &ConsoleRequest,
) -> ConsoleResponse {
    let (services, location) = (&operations.services, request.back().url());
    let token = request.value("token").unwrap_or_default().trim();
    let Some(caller) = tokens
        .snapshot()
        .authenticate(token, request.from, services.now())
    else {
        let from = request.from.map(|it| format!("@{it}")).unwrap_or_default();
        audit_refusal(
            &format!("unknown{from}"),
            "console_login",
            "unauthenticated",
        );
        let error = "This token is not known, or has expired.";
        return page(401, layout::login(&location, Some(error)));
    };
    tracing::info!(actor = %caller, "logged in to the console");
    ConsoleResponse::SetCookie {
        value: session::cookie(services, token),
        location,
    }
}

fn audit_refusal(actor: &str, operation: &str, outcome: &str) {
    // Lines of this crate are exempt from the rate limit of the log, but anyone can cause these.
    tracing::info!(target: "rookery_web::console", %actor, operation, outcome, "administration request");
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

    /// The trimmed value of a field, unless it is empty.
    fn text(&self, name: &str) -> Option<&str> {
        self.value(name).map(str::trim).filter(|it| !it.is_empty())
    }

    fn url(&self) -> String {
        url(&self.path, &self.pairs)
    }

    /// A request for the page from which the user came. Any address outside the console gives the first page.
    fn back(&self) -> Self {
        let is_page = |path: &str| {
            path.bytes()
                .all(|it| it.is_ascii_lowercase() || b"/_".contains(&it))
        };
        let (path, query) = self
            .value(BACK_FIELD)
            .and_then(|it| it.strip_prefix(PATH))
            .map(|it| it.split_once('?').unwrap_or((it, "")))
            .filter(|(path, _)| is_page(path))
            .unwrap_or_default();
        Self {
            path: path.to_owned(),
            is_post: false,
            pairs: serde_urlencoded::from_str(query).unwrap_or_default(),
            cookie: None,
            from: self.from,
        }
    }
}
