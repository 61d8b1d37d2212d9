//! The list of hosts, and the page of one host, which is the start page of a token for that host.

use maud::{Markup, html};
use serde_json::Value;

use super::{filters, jobs};
use crate::console::context::{ConsoleContext, Fields as _, Values};
use crate::console::format::label;
use crate::console::layout::{View, card, danger_zone};
use crate::console::{answers, counts, url};
use crate::error::AdminResult;
use crate::operation::JsonFields;

const HOSTS_PER_PAGE: &str = "25";

pub(super) async fn list(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let (table, next) = table(cx).await?;
    Ok(View {
        badges: filters(cx, &["query"]),
        actions: cx.buttons(&["add_host"], &[]),
        ..View::new(
            "Hosts",
            html! { section { (answers::table(cx, "search_hosts", "hosts", &table)) (cx.next_page(&next)) } },
        )
    })
}

/// Reads a page of hosts with their counts, and the cursor of the next page.
pub(super) async fn table(cx: &ConsoleContext<'_>) -> AdminResult<(Vec<Value>, String)> {
    let found = cx
        .read("search_hosts", &[("limit", HOSTS_PER_PAGE)])
        .await?;
    let mut rows = found.rows("hosts").to_vec();
    let names = rows.iter().map(|it| it.text("host").to_owned()).collect();
    let counts = counts::of_hosts(cx, names).await;
    for (row, counts) in rows.iter_mut().filter_map(Value::as_object_mut).zip(counts) {
        for (name, count) in [
            ("rooms", counts.rooms),
            ("sessions", counts.sessions),
            ("accounts", counts.accounts),
        ] {
            row.shift_insert(1, name.to_owned(), count.into());
        }
    }
    Ok((rows, found.text("next").to_owned()))
}

pub(super) async fn details(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let details = cx.read("show_host", &[]).await?;
    let (host, state) = (details.text("host"), details.text("state"));
    let values = &[("host", host), ("jid", host)];
    let is_active = state == "active";
    let served = async {
        if !is_active {
            return html! {};
        }
        let (motd, welcome) = (
            message(cx, host, false).await,
            message(cx, host, true).await,
        );
        let groups = groups(cx, host).await;
        html! { div.columns { (motd) (welcome) } (groups) }
    };
    let (tiles, jobs, messages) = tokio::join!(tiles(cx, &details), jobs::running(cx), served);
    let dangerous = [
        ("remove_unused_users", is_active),
        ("suspend_host", is_active),
        ("remove_host", details.text("source") == "store"),
    ];
    let dangerous: Vec<_> = dangerous
        .into_iter()
        .filter_map(|(name, applies)| applies.then_some(name))
        .collect();
    let content = html! {
        (jobs) (tiles) (messages)
        div.columns {
            (settings(cx, &details, values))
            div { (certificate(cx, &details, values)) (integration(cx, &details, values)) }
        }
        (danger_zone(cx, &dangerous, values))
    };
    Ok(View {
        badges: answers::state_badge(state),
        actions: html! {
            @if is_active {
                (cx.button("Add user", "add_user", &[("jid", &format!("@{host}"))]))
                (cx.buttons(&["create_invitation", "announce"], values))
            } @else if state == "suspended" {
                (cx.buttons(&["resume_host"], values))
            }
        },
        ..View::new(host, content)
    })
}

async fn tiles(cx: &ConsoleContext<'_>, details: &JsonFields) -> Markup {
    let host = details.text("host");
    let usage = cx
        .read("show_host_usage", &[("host", host)])
        .await
        .unwrap_or_default();
    let sessions = counts::sessions(cx.services(), &[host.to_owned()]).await;
    let count = |name: &str| {
        let quota = format!("max_{name}");
        html! { strong {
            (answers::value(cx, &usage, name))
            @if !details.field(&quota).is_null() { small { " of " (answers::value(cx, details, &quota)) } }
        } }
    };
    html! {
        div.tiles {
            a href=(url("users", &[("host", host)])) { "Accounts" (count("accounts")) }
            a href=(url("sessions", &[("jid", host)])) { "Sessions" strong { (sessions.get(host).map_or("–", String::as_str)) } }
            a href=(url("rooms", &[("host", host)])) { "Rooms" (count("rooms")) }
            a href=(url("host", &[("host", host), ("uploads", "true")])) {
                "Uploads" @if cx.request.text("uploads").is_some() { (count("upload_bytes")) } @else { strong { small { "Click to measure" } } }
            }
        }
    }
}

async fn message(cx: &ConsoleContext<'_>, host: &str, is_welcome: bool) -> Markup {
    let values = &[
        ("host", host),
        ("welcome", if is_welcome { "true" } else { "" }),
    ];
    let title = if is_welcome {
        "Welcome message"
    } else {
        "Message of the day"
    };
    match cx.read("show_motd", values).await {
        Err(error) => card(title, &html! {}, &answers::error(&error)),
        Ok(message) if message.field("body").is_null() => card(
            title,
            &cx.button("Write", "set_motd", values),
            &html! { p.empty { "None." } },
        ),
        Ok(message) => {
            let actions = html! { (cx.button("Edit", "set_motd", values)) (cx.button("Delete", "delete_motd", values)) };
            let content = html! {
                blockquote { b { (message.text("subject")) } div { (message.text("body")) } }
                small { "Set " (answers::value(cx, &message, "since")) }
            };
            card(title, &actions, &content)
        }
    }
}

fn settings(cx: &ConsoleContext<'_>, details: &JsonFields, values: Values<'_>) -> Markup {
    let is_stored = details.text("source") == "store";
    let content = html! {
        dl.wide { @for option in details.rows("options").iter().filter(|it| !it.text("value").is_empty()) {
            dt { (label(&option.text("option").replace("auth.", "login:_"))) }
            dd { @match option.text("value") { "true" => span.badge.good { "On" }, "false" => span.badge { "Off" }, other => (other) } }
        } }
        @if !is_stored && cx.may("configure_host") { p.empty { "This host is in the configuration file. Change its settings there." } }
    };
    card(
        "Settings",
        &html! { @if is_stored { (cx.button("Edit settings", "configure_host", values)) } },
        &content,
    )
}

fn certificate(cx: &ConsoleContext<'_>, details: &JsonFields, values: Values<'_>) -> Markup {
    let content = html! {
        @for problem in details.texts("certificate_problems") { p.warning { (problem) } }
        dl { (answers::facts(cx, details, &["services", "certificate_names", "certificate_expires"])) }
    };
    let actions = html! { @if details.text("source") == "store" { (cx.button("Replace certificate", "set_host_certificate", values)) } };
    card("Domains", &actions, &content)
}

fn integration(cx: &ConsoleContext<'_>, details: &JsonFields, values: Values<'_>) -> Markup {
    let has_webhook = !details.field("webhook_url").is_null();
    let content = html! {
        dl {
            @for (title, name) in [("Account quota", "max_accounts"), ("Room quota", "max_rooms"), ("Upload quota", "max_upload_bytes")] {
                dt { (title) } dd { @if details.field(name).is_null() { "Unlimited" } @else { (answers::value(cx, details, name)) } }
            }
            @if has_webhook { (answers::facts(cx, details, &["webhook_url", "webhook_events", "webhook_namespaces", "webhook_commands"])) }
        }
        div.actions {
            (cx.button("Edit quotas", "set_host_quotas", values))
            (cx.button("Edit webhook", "set_host_webhook", values))
            @if has_webhook { (cx.button("Delete webhook", "delete_host_webhook", values)) }
            @if cx.may("list_tokens") { a.button href=(url("tokens", &[("host", details.text("host"))])) { "Tokens" } }
        }
    };
    card(
        if cx.may("set_host_webhook") {
            "Quotas and integration"
        } else {
            "Quotas"
        },
        &html! {},
        &content,
    )
}

async fn groups(cx: &ConsoleContext<'_>, host: &str) -> Markup {
    let values = &[("host", host)];
    let content = match cx
        .read("list_groups", &[("host", host), ("limit", "10")])
        .await
    {
        Ok(found) => {
            html! { (answers::notices(&found)) (answers::table(cx, "list_groups", "groups", found.rows("groups"))) }
        }
        Err(error) => answers::error(&error),
    };
    let actions = html! {
        (cx.button("All groups", "list_groups", values))
        (cx.button("Add group", "set_group", values))
        (cx.button("Add members", "add_group_members", values))
    };
    card("Shared groups", &actions, &content)
}
