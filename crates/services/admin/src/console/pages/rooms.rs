//! The list of rooms, and the page of one room.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::filters;
use crate::console::answers;
use crate::console::context::{CONCURRENT_READS, ConsoleContext, Fields as _};
use crate::console::format::{grouped, label};
use crate::console::layout::{View, card, danger_zone};
use crate::error::AdminResult;
use crate::operation::JsonFields;
use crate::values::cut_page;

const ROOMS_PER_PAGE: usize = 50;
/// Maximum pages of `list_rooms` that one search reads.
const MAX_SEARCHED_PAGES: usize = 40;
/// Maximum occupants or affiliations on a room's page.
const MAX_SHOWN_USERS: usize = 100;

pub(super) async fn list(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let (rooms, next) = find(
        cx,
        cx.request.text("query").unwrap_or_default(),
        ROOMS_PER_PAGE,
    )
    .await?;
    Ok(View {
        badges: filters(cx, &["host", "query"]),
        actions: cx.buttons(&["create_room"], &[]),
        ..View::new(
            "Rooms",
            html! { section { (answers::table(cx, "list_rooms", "rooms", &rooms)) (cx.next_page(&next)) } },
        )
    })
}

/// Finds the rooms whose JID contains `query`. Returns their summaries and the next cursor.
pub(super) async fn find(
    cx: &ConsoleContext<'_>,
    query: &str,
    limit: usize,
) -> AdminResult<(Vec<Value>, String)> {
    let (query, mut found) = (query.to_lowercase(), Vec::new());
    let mut after = cx.request.text("after").unwrap_or_default().to_owned();
    for _ in 0..MAX_SEARCHED_PAGES {
        let page = cx.read("list_rooms", &[("after", &after)]).await?;
        found.extend(
            page.texts("rooms")
                .into_iter()
                .filter(|it| it.contains(&query)),
        );
        page.text("next").clone_into(&mut after);
        if after.is_empty() || found.len() > limit {
            break;
        }
    }
    let next = cut_page(&mut found, limit, String::clone).unwrap_or(after);
    let rooms = stream::iter(found).map(|jid| summary(cx, jid));
    Ok((rooms.buffered(CONCURRENT_READS).collect().await, next))
}

async fn summary(cx: &ConsoleContext<'_>, jid: String) -> Value {
    match cx.read("show_room", &[("jid", &jid)]).await {
        Ok(room) => json!({
            "room": jid,
            "name": room.field("name"),
            "occupants": count(room.rows("occupants")),
            "members": room.rows("affiliations").iter().filter(|it| it.text("affiliation") != "outcast").count(),
            "settings": room.texts("settings").join(", ").replace('_', "-"),
        }),
        Err(error) => json!({ "room": jid, "problem": error.to_string() }),
    }
}

pub(super) async fn details(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let room = cx.read("show_room", &[]).await?;
    let followers = cx.section("Followers", "list_room_followers", &[]).await;
    let mut about = vec!["name", "description", "subject"];
    about.retain(|it| !room.text(it).is_empty());
    let content = html! {
        @if !about.is_empty() { section { dl { (answers::facts(cx, &room, &about)) } } }
        (users(cx, &room, "occupants", &html! {}))
        (followers)
        (users(cx, &room, "affiliations", &cx.button("Add or ban a user", "set_affiliation", &[])))
        (danger_zone(cx, &["lock_down_room", "erase_messages", "clear_room", "destroy_room"], &[]))
    };
    Ok(View {
        badges: html! { @for setting in room.texts("settings") { span.badge { (label(&setting)) } } },
        actions: html! {
            (cx.buttons(&["post_to_room"], &[]))
            (cx.button("Add subscribers", "add_room_subscribers", &[]))
            @if cx.may("configure_room") { (cx.button("Edit settings", "configure_room", &[])) } @else { (cx.button("Settings", "list_room_options", &[])) }
        },
        ..View::new(room.text("jid"), content)
    })
}

/// Counts occupants or affiliations. An occupant has one row for each of its clients.
fn count(rows: &[Value]) -> usize {
    let names = rows
        .iter()
        .map(|it| it.field("nick").as_str().unwrap_or(it.text("jid")));
    names.collect::<BTreeSet<_>>().len()
}

fn users(cx: &ConsoleContext<'_>, room: &JsonFields, name: &str, actions: &Markup) -> Markup {
    let all = room.rows(name);
    let content = html! {
        (answers::table(cx, "show_room", name, all.get(..MAX_SHOWN_USERS).unwrap_or(all)))
        @if all.len() > MAX_SHOWN_USERS { p { (cx.button("Show all", "show_room", &[])) } }
    };
    card(
        &format!("{} ({})", label(name), grouped(count(all))),
        actions,
        &content,
    )
}
