//! The progress of a background job.

use maud::{Markup, html};

use crate::console::context::{ConsoleContext, Fields as _};
use crate::console::format::{grouped, label};
use crate::console::jobs::{FindJobs, Job};
use crate::console::layout::View;
use crate::console::{BACK_FIELD, CSRF_FIELD, ConsoleResponse, PATH, answers, forms, url};
use crate::error::{AdminError, AdminResult};
use crate::operation::AnyOperation;

async fn find(cx: &ConsoleContext<'_>, stop: bool) -> AdminResult<Job> {
    let id = Some(cx.request.text("id").unwrap_or_default().to_owned());
    let found = cx.services().on_all_nodes(FindJobs { id, stop }).await?;
    let job = found
        .rows
        .into_iter()
        .find(|it| it.is_visible_to(&cx.session.caller));
    job.ok_or_else(|| match found.missing_nodes.first() {
        Some(node) => AdminError::node_missing(*node),
        None => AdminError::refused(
            "No node knows this job. If its node has stopped, the job has ended too, and the audit log shows its last part.",
        ),
    })
}

pub(super) async fn page(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let job = find(cx, false).await?;
    let Some(operation) = AnyOperation::named(&job.operation) else {
        return Ok(View::not_found(
            "This node does not know the job's operation.",
        ));
    };
    let (next, back) = (job.answer.text("next"), cx.request.back().url());
    let state = match (job.is_running, job.is_stopped) {
        _ if next.is_empty() => "finished",
        (true, false) => "running",
        (true, true) => "stopping",
        (false, _) => "stopped",
    };
    let mut shown = operation;
    // The line that reports success is true only at the end.
    shown.spec.message = shown.spec.message.filter(|_| next.is_empty());
    let content = html! {
        @if let Some(error) = &job.error { p.error role="alert" { (error) } }
        section {
            @if job.is_running { progress {} p { "This continues if you leave the page." } }
            @if !next.is_empty() { p { "Done so far, up to " code { (next) } ":" } }
            (answers::answer(cx, shown, &job.request, &job.answer))
            @if job.omitted_rows > 0 { p.warning { (grouped(job.omitted_rows)) " more rows are not shown. The command line lists all." } }
            @if state == "stopped" { (forms::resume(cx, operation, &job.request, next)) }
        }
    };
    Ok(View {
        badges: html! { span.subject { (job.request.text("host")) } (answers::state_badge(state)) },
        actions: html! {
            @if state == "running" {
                form method="post" action={ (PATH) "job" } {
                    input type="hidden" name=(CSRF_FIELD) value=(cx.session.csrf);
                    input type="hidden" name=(BACK_FIELD) value=(cx.here());
                    input type="hidden" name="id" value=(job.id);
                    button.danger { "Stop" }
                }
            }
            a.button href=(back) { "Back" }
        },
        is_live: job.is_running,
        ..View::new(&label(&job.operation), content)
    })
}

pub(in crate::console) async fn stop(cx: &ConsoleContext<'_>) -> ConsoleResponse {
    let stopped = async {
        // Checks that the job is the user's to stop.
        find(cx, false).await?;
        find(cx, true).await
    };
    match stopped.await {
        Ok(job) => {
            tracing::info!(actor = %cx.session.caller, operation = job.operation, "console job stopped");
            ConsoleResponse::Redirect(cx.here())
        }
        Err(error) => cx.respond(&error.into()),
    }
}

/// Links to the running jobs that the user may see.
pub(super) async fn running(cx: &ConsoleContext<'_>) -> Markup {
    let found = cx
        .services()
        .on_all_nodes(FindJobs {
            id: None,
            stop: false,
        })
        .await;
    html! {
        @for job in found.iter().flat_map(|it| &it.rows).filter(|it| it.is_visible_to(&cx.session.caller)) {
            p.note { "Running: " a href=(url("job", &[("id", &job.id)])) { (label(&job.operation)) } ", started by " (job.started_by) }
        }
    }
}
