//! The list of all operations that the user may use.

use std::collections::BTreeMap;

use maud::{Markup, html};

use crate::console::context::ConsoleContext;
use crate::console::format::{label, with_code};
use crate::console::layout::{View, card};
use crate::operation::AnyOperation;

/// Each heading, with the parts of names that put an operation below it. The first match counts.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Abuse desk", &["reports", "ban_senders"]),
    (
        "Accounts",
        &["user", "password", "name", "invitation", "link"],
    ),
    (
        "Sessions and devices",
        &[
            "session",
            "disconnect",
            "login",
            "log_out",
            "device",
            "trace",
        ],
    ),
    (
        "Users' data",
        &["contact", "group", "block", "vcard", "xml", "file"],
    ),
    (
        "Rooms and pubsub",
        &[
            "room",
            "affiliation",
            "occupant",
            "erase_messages",
            "pubsub",
        ],
    ),
    ("Messages", &["send", "announce", "motd"]),
    ("Hosts and tokens", &["host", "token"]),
];

pub(super) fn usable<'a>(cx: &'a ConsoleContext<'_>) -> impl Iterator<Item = AnyOperation> + 'a {
    let services = cx.services();
    let is_off = move |name: &str| match name {
        "list_streams" | "close_streams" => services.node().is_ok_and(|it| it.streams.is_none()),
        "cluster_status" | "drain_node" | "undrain_node" | "remove_node" | "rebalance"
        | "transfer_leader" => services.cluster.is_none(),
        _ => false,
    };
    AnyOperation::all()
        .filter(move |it| cx.session.caller.may_use(&it.spec) && !is_off(it.spec.name))
}

pub(super) fn page(cx: &ConsoleContext<'_>) -> View {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for operation in usable(cx) {
        let is_part = |part: &&str| operation.spec.name.contains(part);
        let index = GROUPS
            .iter()
            .position(|(_, parts)| parts.iter().any(is_part));
        groups
            .entry(index.unwrap_or(GROUPS.len()))
            .or_default()
            .push(operation);
    }
    let content = html! {
        @for (index, operations) in &groups {
            (card(GROUPS.get(*index).map_or("Server and cluster", |(title, _)| title), &html! {}, &list(cx, operations)))
        }
    };
    View::new("All operations", content)
}

pub(super) fn list(cx: &ConsoleContext<'_>, operations: &[AnyOperation]) -> Markup {
    html! {
        dl.wide { @for operation in operations {
            dt { a href=(cx.link(*operation, &[("query", "")])) { (label(operation.spec.name)) } }
            dd { (with_code(&operation.describe().summary)) }
        } }
    }
}
