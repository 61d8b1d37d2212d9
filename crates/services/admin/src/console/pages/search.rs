//! The results of the search box: users, rooms, hosts, streams, failed logins and operations.

use std::net::IpAddr;

use maud::{Markup, html};
use serde_json::Value;

use super::{hosts, operations, rooms, users};
use crate::console::context::{ConsoleContext, Fields as _};
use crate::console::format::label;
use crate::console::layout::{View, card};
use crate::console::{answers, url};
use crate::error::AdminResult;

/// Maximum users or rooms among the results.
const MAX_RESULTS: usize = 10;

pub(super) async fn page(cx: &ConsoleContext<'_>) -> View {
    let query = cx.request.text("query").unwrap_or_default();
    // A JID from a log line often has a resource.
    let bare = query.split('/').next().unwrap_or_default();
    let streams = async {
        // This is refused if the query is no domain, or federation is off.
        let found = cx
            .read("list_streams", &[("domain", bare)])
            .await
            .unwrap_or_default();
        Ok((found.rows("streams").to_vec(), String::new()))
    };
    let (users, rooms, hosts, streams) = tokio::join!(
        results(
            cx,
            "search_users",
            "users",
            bare,
            users::find(cx, bare, MAX_RESULTS)
        ),
        results(
            cx,
            "list_rooms",
            "rooms",
            bare,
            rooms::find(cx, bare, MAX_RESULTS)
        ),
        results(cx, "search_hosts", "hosts", query, hosts::table(cx)),
        results(cx, "list_streams", "streams", bare, streams)
    );
    let logins = if query.parse::<IpAddr>().is_ok() {
        cx.section("Failed logins", "list_failed_logins", &[("address", query)])
            .await
    } else {
        html! {}
    };
    let words = query.to_lowercase();
    let is_match =
        |name: &str| name.contains(&words) || label(name).to_lowercase().contains(&words);
    let operations: Vec<_> = operations::usable(cx)
        .filter(|it| is_match(it.spec.name))
        .collect();
    let found = html! {
        (users) (hosts) (rooms) (streams) (logins)
        @if !operations.is_empty() { (card("Operations", &html! {}, &operations::list(cx, &operations))) }
    };
    let content = html! {
        @if found.0.is_empty() {
            section {
                p { "Nothing was found." }
                p.empty { "Enter the start of a user's name, a part of a room's address or of a host, a remote domain, or an IP address." }
            }
        }
        (found)
    };
    View {
        badges: html! { span.subject { (query) } },
        ..View::new("Search", content)
    }
}

/// A card with the results of one kind, if there are any. `name` is both their table and the page that lists more.
async fn results(
    cx: &ConsoleContext<'_>,
    operation: &str,
    name: &str,
    query: &str,
    search: impl Future<Output = AdminResult<(Vec<Value>, String)>>,
) -> Markup {
    if !cx.may(operation) {
        return html! {};
    }
    match search.await {
        Ok((rows, next)) if rows.is_empty() && next.is_empty() => html! {},
        Ok((rows, next)) => {
            let more = html! { @if !next.is_empty() { a.button href=(url(name, &[("query", query), ("after", &next)])) { "Find more" } } };
            card(
                &label(name),
                &more,
                &answers::table(cx, operation, name, &rows),
            )
        }
        Err(error) => card(&label(name), &html! {}, &answers::error(&error)),
    }
}
