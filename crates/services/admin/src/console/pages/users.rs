//! The list of users, and the page of one user.

use futures_util::{StreamExt as _, stream};
use maud::{Markup, html};
use serde_json::Value;

use super::filters;
use crate::console::answers;
use crate::console::context::{CONCURRENT_READS, ConsoleContext, Fields as _};
use crate::console::layout::{View, card, danger_zone};
use crate::error::AdminResult;
use crate::operation::JsonFields;
use crate::values::cut_page;

const USERS_PER_PAGE: usize = 50;
/// Maximum hosts that one page searches.
const HOSTS_PER_PAGE: usize = 500;

pub(super) async fn list(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let (users, next) = find(
        cx,
        cx.request.text("query").unwrap_or_default(),
        USERS_PER_PAGE,
    )
    .await?;
    let host = cx.host().unwrap_or_default();
    let (values, new_jid) = (
        &[("host", &*host), ("jid", &*host)],
        cx.host().map(|it| format!("@{it}")),
    );
    Ok(View {
        badges: filters(cx, &["host", "query"]),
        actions: html! {
            (cx.button("Add user", "add_user", &[("jid", &new_jid.unwrap_or_default())]))
            (cx.buttons(&["create_invitation"], values))
            (cx.button("Search by origin", "search_users", values))
            (cx.button("Invitations", "list_invitations", values))
            (cx.button("Reserved names", "list_reserved_names", values))
        },
        ..View::new(
            "Users",
            html! { section { (answers::table(cx, "search_users", "users", &users)) (cx.next_page(&next)) } },
        )
    })
}

/// Searches host by host, because one operation searches only a few hosts. Returns the users and the next cursor,
/// which is a user or the first host that was not searched.
pub(super) async fn find(
    cx: &ConsoleContext<'_>,
    query: &str,
    limit: usize,
) -> AdminResult<(Vec<Value>, String)> {
    let after = cx.request.text("after").unwrap_or_default();
    let first_host = after.rsplit('@').next().unwrap_or_default();
    let domain = query
        .split_once('@')
        .map(|(_, it)| it.to_lowercase())
        .unwrap_or_default();
    let mut hosts = cx.read("list_hosts", &[]).await?.texts("hosts");
    hosts.retain(|it| it.as_str() >= first_host && it.starts_with(&domain));
    let next_host = hosts.get(HOSTS_PER_PAGE).cloned();
    let pages = stream::iter(hosts)
        .take(HOSTS_PER_PAGE)
        .map(|host| async move {
            let limit = (limit + 1).to_string();
            cx.read(
                "search_users",
                &[("host", &host), ("query", query), ("limit", &limit)],
            )
            .await
        });
    let (mut pages, mut users) = (pages.buffered(CONCURRENT_READS), Vec::new());
    while users.len() <= limit
        && let Some(page) = pages.next().await
    {
        users.extend_from_slice(page?.rows("users"));
    }
    let next = cut_page(&mut users, limit, |it| it.text("jid").to_owned());
    Ok((users, next.or(next_host).unwrap_or_default()))
}

pub(super) async fn details(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let user = cx.read("show_user", &[]).await?;
    let (sessions, devices, rooms, failed_logins) = tokio::join!(
        cx.read("list_sessions", &[]),
        cx.section("Devices", "list_devices", &[]),
        cx.section("Rooms", "list_user_rooms", &[]),
        cx.section("Failed logins", "list_failed_logins", &[("limit", "10")])
    );
    let (sessions, ban) = (sessions?, user.field("ban"));
    let state = match sessions.rows("sessions") {
        _ if !ban.is_null() => "banned",
        _ if user.field("directory").field("disabled") == true => "disabled",
        [] if sessions.contains_key("missing_nodes") => "unknown",
        [] => "offline",
        all if all.iter().any(|it| it.field("connected") == true) => "online",
        _ => "waiting_to_resume",
    };
    let dangerous: &[_] = if ban.is_null() {
        &["log_out", "ban_user", "delete_user"]
    } else {
        &["log_out", "delete_user"]
    };
    let session_table = html! { (answers::notices(&sessions)) (answers::table(cx, "list_sessions", "sessions", sessions.rows("sessions"))) };
    let content = html! {
        @if !ban.is_null() { (ban_notice(cx, ban)) }
        div.columns { (account(cx, &user)) (storage(cx, &user)) }
        (card("Sessions", &cx.buttons(&["start_trace", "show_trace"], &[]), &session_table))
        (devices) (rooms) (failed_logins)
        (danger_zone(cx, dangerous, &[]))
    };
    Ok(View {
        badges: answers::state_badge(state),
        actions: match user.text("source") {
            "store" => cx.buttons(&["create_reset_link", "set_password"], &[]),
            _ => cx.buttons(&["check_login"], &[]),
        },
        ..View::new(user.text("jid"), content)
    })
}

fn ban_notice(cx: &ConsoleContext<'_>, ban: &Value) -> Markup {
    html! {
        div.error.heading {
            div {
                b { "Banned " (answers::value(cx, ban, "since")) " by " (ban.text("by")) ". " }
                @if ban.field("until").is_null() { "The ban is permanent." } @else { "The ban ends " (answers::value(cx, ban, "until")) "." }
                @if !ban.text("reason").is_empty() { div { "Reason: " (ban.text("reason")) } }
            }
            div.actions { (cx.buttons(&["unban_user"], &[])) }
        }
    }
}

fn account(cx: &ConsoleContext<'_>, user: &JsonFields) -> Markup {
    let (jid, address) = (user.text("jid"), user.text("address"));
    let host = jid.rsplit('@').next().unwrap_or_default();
    let actions = html! {
        (cx.button("Contacts", "list_contacts", &[])) (cx.button("Blocked", "list_blocked", &[])) (cx.button("Profile", "show_vcard", &[]))
        (cx.button("Invitees", "search_users", &[("host", host), ("inviter", jid)]))
        @if !address.is_empty() { (cx.button("Same address", "search_users", &[("host", host), ("address", address)])) }
    };
    card(
        "Account",
        &actions,
        &html! { dl { (answers::facts(cx, user, &["source", "created", "address", "inviter", "last_login", "last_logout", "contacts", "groups"])) } },
    )
}

fn storage(cx: &ConsoleContext<'_>, user: &JsonFields) -> Markup {
    let value = |name| answers::value(cx, user, name);
    let content = html! {
        dl {
            dt { "Archived messages" } dd { (value("archived_messages")) }
            dt { "Offline messages" } dd { (value("offline_messages")) small { " · " (value("offline_bytes")) } }
            dt { "Uploaded files" } dd { (value("uploaded_bytes")) }
            dt { "Profile and settings" } dd { (value("record_bytes")) }
        }
    };
    card(
        "Storage",
        &html! { @if !user.field("uploaded_bytes").is_null() { (cx.button("Files", "list_files", &[])) } (cx.button("Messages", "find_messages", &[])) (cx.button("Export", "export_user", &[])) },
        &content,
    )
}
