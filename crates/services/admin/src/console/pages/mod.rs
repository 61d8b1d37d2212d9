//! The console's pages. A page's query string supplies the fields of its operations.

mod abuse;
mod hosts;
mod jobs;
mod operations;
mod overview;
mod rooms;
mod search;
mod top;
mod users;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use maud::{Markup, html};

pub(super) use self::jobs::stop as stop_job;
use super::context::{ConsoleContext, Fields as _};
use super::layout::View;
use super::{actions, answers, url};
use crate::error::AdminResult;

/// Builds the page at the request's path.
pub(super) fn view<'a>(cx: &'a ConsoleContext<'a>) -> BoxFuture<'a, AdminResult<View>> {
    match cx.request.path.as_str() {
        "" if cx.may("node_health") => overview::page(cx).boxed(),
        "" | "host" if cx.may("show_host") => hosts::details(cx).boxed(),
        "" | "host" | "hosts" => hosts::list(cx).boxed(),
        "users" => users::list(cx).boxed(),
        "user" => users::details(cx).boxed(),
        "rooms" => rooms::list(cx).boxed(),
        "room" => rooms::details(cx).boxed(),
        "reports" => abuse::list(cx).boxed(),
        "report" => abuse::details(cx).boxed(),
        "search" => search::page(cx).map(Ok).boxed(),
        "job" => jobs::page(cx).boxed(),
        "sessions" => sessions(cx).boxed(),
        "top" => top::page(cx).boxed(),
        "audit" => audit(cx).boxed(),
        "federation" => federation(cx).boxed(),
        "tokens" => tokens(cx).boxed(),
        "operations" => ready(Ok(operations::page(cx))).boxed(),
        _ => match actions::requested(cx) {
            Some(operation) => actions::view(cx, operation).boxed(),
            None => ready(Ok(View::not_found("There is no such page."))).boxed(),
        },
    }
}

async fn sessions(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    Ok(View {
        badges: filters(cx, &["jid", "node"]),
        actions: cx.button("Failed logins", "list_failed_logins", &[]),
        ..View::new("Sessions", paged(cx, "list_sessions", "sessions").await?)
    })
}

async fn federation(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    if cx.may("list_streams") && cx.services().node()?.streams.is_none() {
        let content = html! { section { p { "Federation is off. Streams with other servers need the setting " code { "federation.address" } "." } } };
        return Ok(View::new("Federation", content));
    }
    Ok(View {
        badges: filters(cx, &["domain", "node"]),
        is_live: true,
        ..View::new(
            "Streams with other servers",
            paged(cx, "list_streams", "streams").await?,
        )
    })
}

async fn audit(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let entries = paged(cx, "list_audit_entries", "entries").await?;
    let content = html! { p { "Each node remembers its last 1,000 entries until it restarts. The nodes' logs have all of them." } (entries) };
    Ok(View {
        badges: filters(cx, &["host"]),
        ..View::new("Audit log", content)
    })
}

async fn tokens(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    Ok(View {
        badges: filters(cx, &["host"]),
        actions: cx.buttons(&["create_token"], &[]),
        ..View::new("Tokens", paged(cx, "list_tokens", "tokens").await?)
    })
}

/// One page of an operation's table.
async fn paged(cx: &ConsoleContext<'_>, operation: &str, table: &str) -> AdminResult<Markup> {
    let answer = cx.read(operation, &[]).await?;
    Ok(html! {
        (answers::notices(&answer))
        section { (answers::table(cx, operation, table, answer.rows(table))) (cx.next_page(answer.text("next"))) }
    })
}

/// The filters that apply to a list, each as a link that removes it.
fn filters(cx: &ConsoleContext<'_>, names: &[&str]) -> Markup {
    html! {
        @for name in names {
            @if let Some(value) = cx.request.text(name) {
                a.badge href=(url(&cx.request.path, &cx.pairs(&[(*name, ""), ("after", "")]))) title="Remove this filter" { (name) ": " (value) " ×" }
            }
        }
    }
}
