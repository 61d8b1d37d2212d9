//! The abuse desk: the reported senders, and the reports about one of them.

use maud::html;

use super::{filters, paged};
use crate::console::answers;
use crate::console::context::{ConsoleContext, Fields as _};
use crate::console::layout::{View, card};
use crate::error::AdminResult;

pub(super) async fn list(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    Ok(View {
        badges: filters(cx, &["host"]),
        actions: html! {
            (cx.button("Ban by reports", "ban_senders", &[("reporters", "3")]))
            (cx.button("Ban new accounts", "ban_senders", &[("created_after", "1h")]))
        },
        ..View::new("Abuse reports", paged(cx, "list_reports", "senders").await?)
    })
}

pub(super) async fn details(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let answer = cx.read("show_reports", &[]).await?;
    let sender = cx.request.text("sender").unwrap_or_default();
    let content = html! {
        (answers::notices(&answer))
        @for (title, name) in [("Reported messages", "messages"), ("Reports", "reports")] {
            (card(title, &html! {}, &answers::table(cx, "show_reports", name, answer.rows(name))))
        }
    };
    Ok(View {
        actions: html! {
            (cx.button("Dismiss", "dismiss_reports", &[]))
            (cx.button("Ban", "ban_senders", &[("senders", sender)]))
        },
        ..View::new(sender, content)
    })
}
