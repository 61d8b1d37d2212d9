//! The heaviest senders, and those that are limited.

use maud::html;

use super::filters;
use crate::console::context::{ConsoleContext, Fields as _};
use crate::console::format::label;
use crate::console::layout::{View, card};
use crate::console::{answers, url};
use crate::error::AdminResult;

const TABLES: [(&str, &str); 5] = [
    ("Accounts", "accounts"),
    ("Rooms", "rooms"),
    ("Hosts", "hosts"),
    ("Client addresses", "addresses"),
    ("Remote domains and components", "domains"),
];

pub(super) async fn page(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let (top, limits) = tokio::join!(
        cx.read("top", &[]),
        cx.section("Limited and blocked senders", "list_sender_limits", &[])
    );
    let (top, order) = (top?, cx.request.text("by").unwrap_or("stanzas"));
    let content = html! {
        (answers::notices(&top))
        p { "The counted period began " (answers::value(cx, &top, "since")) "." }
        @for (title, name) in TABLES { (card(title, &html! {}, &answers::table(cx, "top", name, top.rows(name)))) }
        (limits)
    };
    Ok(View {
        badges: filters(cx, &["host"]),
        actions: html! {
            @for by in ["stanzas", "bytes", "deliveries", "errors"] {
                a.button href=(url("top", &cx.pairs(&[("by", by)]))) aria-current=[(by == order).then_some("true")] { (label(by)) }
            }
        },
        is_live: true,
        ..View::new("Top senders", content)
    })
}
