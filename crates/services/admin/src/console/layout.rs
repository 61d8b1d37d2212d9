//! The frame of every page, the login page, and the parts that pages share.

use maud::{DOCTYPE, Markup, html};

use super::context::{ConsoleContext, Values};
use super::format::{self, label, with_code};
use super::{BACK_FIELD, CSRF_FIELD, PATH, answers};
use crate::error::AdminError;

/// The path and title of each page in the navigation, and the operation that it needs.
const NAVIGATION: [[&str; 3]; 11] = [
    ["", "Overview", "list_hosts"],
    ["hosts", "Hosts", "node_health"],
    ["users", "Users", "search_users"],
    ["rooms", "Rooms", "list_rooms"],
    ["sessions", "Sessions", "list_sessions"],
    ["top", "Top senders", "top"],
    ["reports", "Abuse reports", "list_reports"],
    ["federation", "Federation", "list_streams"],
    ["tokens", "Tokens", "list_tokens"],
    ["audit", "Audit log", "list_audit_entries"],
    ["operations", "All operations", "list_hosts"],
];

/// The content of a page.
#[derive(Default)]
pub(super) struct View {
    pub(super) status: u16,
    pub(super) title: String,
    /// The state of the page's subject, shown beside the title.
    pub(super) badges: Markup,
    pub(super) actions: Markup,
    /// The result of the action that led to this page.
    pub(super) result: Option<Markup>,
    pub(super) content: Markup,
    /// Whether the browser keeps reloading the content.
    pub(super) is_live: bool,
}

impl View {
    pub(super) fn new(title: &str, content: Markup) -> Self {
        Self {
            status: 200,
            title: title.to_owned(),
            content,
            ..Self::default()
        }
    }

    pub(super) fn not_found(text: &str) -> Self {
        Self {
            status: 404,
            ..Self::new("Not found", html! { section { p { (text) } } })
        }
    }
}

impl From<AdminError> for View {
    fn from(error: AdminError) -> Self {
        Self {
            status: error.status(),
            ..Self::new("Cannot show this page", answers::error(&error))
        }
    }
}

fn document(title: &str, class: &str, body: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Rookery" }
                link rel="stylesheet" href={ (PATH) "style.css" };
                link rel="icon" href={ (PATH) "icon.svg" };
                script src={ (PATH) "live.js" } defer {}
            }
            body class=(class) { (body) }
        }
    }
}

fn brand() -> Markup {
    html! { a.brand href=(PATH) { img src={ (PATH) "icon.svg" } alt=""; "Rookery" } }
}

/// A page without navigation, which needs no login.
pub(super) fn plain(title: &str, content: &Markup) -> Markup {
    document(
        title,
        "plain",
        &html! { main { (brand()) section { h1 { (title) } (content) } } },
    )
}

/// The login page, which leads to the page `target`.
pub(super) fn login(target: &str, error: Option<&str>) -> Markup {
    let content = html! {
        @if let Some(error) = error { p.error role="alert" { (error) } }
        form.fields method="post" action={ (PATH) "login" } {
            input type="hidden" name=(BACK_FIELD) value=(target);
            label for="token" { "Token" }
            input #token name="token" type="password" autocomplete="current-password" required autofocus;
            small { "Ask the server's operator for one, or run " code { "rookery token create" } "." }
            button.primary { "Log in" }
        }
    };
    plain("Log in", &content)
}

pub(super) fn frame(cx: &ConsoleContext<'_>, view: &View) -> Markup {
    let hint = if cx.may("search_users") {
        "Search users, rooms, hosts and operations"
    } else {
        "Search hosts and operations"
    };
    let body = html! {
        aside { (brand()) (navigation(cx)) }
        header {
            form role="search" action={ (PATH) "search" } {
                input type="search" name="query" placeholder=(hint) aria-label=(hint) value=[cx.request.value("query")] autocapitalize="off" required;
            }
            (account(cx))
        }
        main data-url=[view.result.as_ref().map(|_| cx.here())] {
            p #stale .warning role="alert" hidden { span {} " " a href=(cx.here()) { "Reload" } }
            @if let Some(result) = &view.result { div.result { (result) } }
            div #view data-live[view.is_live] {
                div.heading {
                    h1 { (view.title) } (view.badges)
                    @if view.is_live { span.updated { "Updated " (format::time_of_day(cx.services().now())) " UTC" } }
                    div.actions { (view.actions) }
                }
                (view.content)
            }
        }
    };
    document(&view.title, "console", &body)
}

fn navigation(cx: &ConsoleContext<'_>) -> Markup {
    let back = cx.request.back();
    let current = if cx.request.path.starts_with("run/") {
        &back.path
    } else {
        &cx.request.path
    };
    let is_current = |path: &str| path == current || path.strip_suffix('s') == Some(current);
    html! {
        nav {
            @for [path, title, operation] in NAVIGATION {
                @if cx.may(operation) { a href={ (PATH) (path) } aria-current=[is_current(path).then_some("page")] { (title) } }
            }
        }
    }
}

fn account(cx: &ConsoleContext<'_>) -> Markup {
    let caller = &cx.session.caller;
    html! {
        form.logout method="post" action={ (PATH) "logout" } {
            input type="hidden" name=(CSRF_FIELD) value=(cx.session.csrf);
            span { (caller.name) " · " (caller.role) @if let Some(host) = &caller.host { " of " (host) } }
            button { "Log out" }
        }
    }
}

pub(super) fn card(title: &str, actions: &Markup, content: &Markup) -> Markup {
    html! { section { div.heading { h2 { (title) } div.actions { (actions) } } (content) } }
}

/// A card that sets operations apart and explains each; nothing if the user may use none of them.
pub(super) fn danger_zone(cx: &ConsoleContext<'_>, names: &[&str], values: Values<'_>) -> Markup {
    let usable: Vec<_> = names.iter().filter_map(|it| cx.usable(it)).collect();
    html! {
        @if !usable.is_empty() {
            section.danger-zone {
                h2 { "Danger zone" }
                @for operation in usable {
                    div {
                        span { (with_code(&operation.describe().summary)) }
                        (cx.button(&label(operation.spec.name), operation.spec.name, values))
                    }
                }
            }
        }
    }
}
