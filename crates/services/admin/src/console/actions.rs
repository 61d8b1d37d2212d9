//! Shows and submits the form of an operation. Only `POST` changes anything.

use maud::{Markup, html};

use super::context::{ConsoleContext, Fields as _};
use super::format::label;
use super::layout::View;
use super::{BACK_FIELD, ConsoleResponse, PATH, TextPairs, answers, editors, forms, pages, url};
use crate::error::{AdminError, AdminResult};
use crate::operation::AnyOperation;

/// The operation whose form is at the request's path.
pub(super) fn requested(cx: &ConsoleContext<'_>) -> Option<AnyOperation> {
    cx.request
        .path
        .strip_prefix("run/")
        .and_then(AnyOperation::named)
}

/// Shows an operation's form, or its answer if it changes nothing and the request is complete.
pub(super) async fn view(cx: &ConsoleContext<'_>, operation: AnyOperation) -> AdminResult<View> {
    let (spec, fields) = (operation.spec, operation.describe().fields);
    if let Some(field) = edited_subject(spec.name).filter(|it| cx.request.text(it).is_none()) {
        return Ok(ask_for_subject(cx, operation, field));
    }
    let is_complete = fields
        .iter()
        .all(|it| !it.is_required || cx.request.text(&it.name).is_some());
    if spec.is_mutating || !is_complete {
        let options = editors::options(cx, spec.name).await?;
        let form = forms::form(
            cx,
            operation,
            &initial_values(cx, operation).await?,
            &options,
        );
        return Ok(titled(cx, operation, html! { section.form { (form) } }));
    }
    let answer = match cx.read(spec.name, &[]).await {
        Ok(answer) => answer,
        Err(error) => return Ok(failure(cx, operation, &error).await),
    };
    let request = operation.fields_from_text(forms::values(operation, &cx.request.pairs))?;
    let content = html! {
        section { (answers::answer(cx, operation, &request, &answer)) (cx.next_page(answer.text("next"))) }
        @if !fields.is_empty() {
            section { details { summary { "Change the request" } (forms::form(cx, operation, &cx.request.pairs, &[])) } }
        }
    };
    Ok(View {
        actions: html! { a.button href=(cx.request.back().url()) { "Back" } },
        ..titled(cx, operation, content)
    })
}

fn titled(cx: &ConsoleContext<'_>, operation: AnyOperation, content: Markup) -> View {
    let subject = cx.request.text("jid").or(cx.request.text("host"));
    View {
        badges: html! { @if let Some(subject) = subject { span.subject { (subject) } } },
        ..View::new(&forms::title(cx, operation), content)
    }
}

/// The field that must be known before an operation's form can be filled with current values.
fn edited_subject(operation: &str) -> Option<&'static str> {
    match operation {
        "configure_room" | "set_vcard" => Some("jid"),
        "configure_host" | "set_motd" | "set_host_quotas" | "set_host_webhook" => Some("host"),
        _ => None,
    }
}

fn ask_for_subject(cx: &ConsoleContext<'_>, operation: AnyOperation, field: &str) -> View {
    let content = html! {
        section.form { form.fields action={ (PATH) (cx.request.path) } {
            input type="hidden" name=(BACK_FIELD) value=(cx.request.back().url());
            label for=(field) { (label(field)) }
            input id=(field) name=(field) value=[cx.host().filter(|_| field == "host")] autocapitalize="off" required autofocus;
            button.primary { "Continue" }
        } }
    };
    titled(cx, operation, content)
}

/// The values of the link, followed by the current values of what the operation replaces.
async fn initial_values(
    cx: &ConsoleContext<'_>,
    operation: AnyOperation,
) -> AdminResult<TextPairs> {
    let mut pairs = cx.request.pairs.clone();
    if operation.spec.host_field == Some("host") {
        pairs.extend(cx.host().map(|host| ("host".to_owned(), host)));
    }
    // The operation that shows the values, and the prefix of their names in its answer.
    let (source, prefix) = match operation.spec.name {
        "set_motd" => ("show_motd", ""),
        "set_vcard" => ("show_vcard", ""),
        "set_host_quotas" => ("show_host", "max_"),
        "set_host_webhook" => ("show_host", "webhook_"),
        _ => return Ok(pairs),
    };
    for (name, value) in &cx.read(source, &[]).await? {
        if let Some(name) = name.strip_prefix(prefix) {
            pairs.push((name.to_owned(), forms::input_text(value)));
        }
    }
    Ok(pairs)
}

/// Shows the form again, with what the user has entered.
async fn failure(cx: &ConsoleContext<'_>, operation: AnyOperation, error: &AdminError) -> View {
    let options = editors::options(cx, operation.spec.name)
        .await
        .unwrap_or_default();
    let content = html! {
        section.form { (answers::error(error)) (forms::form(cx, operation, &cx.request.pairs, &options)) }
    };
    View {
        status: error.status(),
        ..titled(cx, operation, content)
    }
}

/// Runs the operation of a submitted form.
pub(super) async fn submit(cx: &ConsoleContext<'_>) -> ConsoleResponse {
    let Some(operation) = requested(cx) else {
        return cx.respond(&View::not_found("There is no such page."));
    };
    match perform(cx, operation).await {
        Ok(response) => response,
        Err(error) => cx.respond(&failure(cx, operation, &error).await),
    }
}

async fn perform(cx: &ConsoleContext<'_>, operation: AnyOperation) -> AdminResult<ConsoleResponse> {
    let (caller, mut values) = (
        &cx.session.caller,
        forms::values(operation, &cx.request.pairs),
    );
    let options = match editors::options(cx, operation.spec.name).await {
        // The operation refuses this user too, and writes the audit line.
        Err(AdminError::Forbidden { .. }) => Vec::new(),
        options => options?,
    };
    values.extend(editors::changes(cx.request, &options));
    if editors::is_editor(operation.spec.name, &options)
        && values.iter().all(|(name, _)| name != "options")
    {
        return Ok(go_back(
            cx,
            html! { p.success role="status" { "Nothing was changed." } },
        )
        .await);
    }
    let request = operation.fields_from_text(values)?;
    let answer = cx
        .operations
        .perform(caller, operation, request.clone())
        .await?;
    let (result, next) = (
        answers::answer(cx, operation, &request, &answer),
        answer.text("next"),
    );
    if answer.contains_key("confirm") {
        return Ok(cx.respond(&titled(cx, operation, html! { section { (result) } })));
    }
    if next.is_empty() || !operation.spec.is_mutating {
        return Ok(go_back(cx, result).await);
    }
    if let Some(id) = cx
        .services()
        .node()?
        .console
        .jobs
        .start(cx.session, operation, &request, &answer)
    {
        return Ok(ConsoleResponse::Redirect(url(
            "job",
            &[("id", id), (BACK_FIELD, cx.here())],
        )));
    }
    let content = html! {
        p.warning { "Only a part is done, because too many jobs are running. Continue when one has finished." }
        section { (result) (forms::resume(cx, operation, &request, next)) }
    };
    Ok(cx.respond(&titled(cx, operation, content)))
}

/// Shows `result` above the page from which the user came, or above its list if the action has deleted its subject.
async fn go_back(cx: &ConsoleContext<'_>, result: Markup) -> ConsoleResponse {
    let mut request = cx.request.back();
    let mut view = pages::view(&ConsoleContext {
        request: &request,
        ..*cx
    })
    .await;
    if view.is_err() && ["user", "room", "host", "report"].contains(&request.path.as_str()) {
        request.path.push('s');
        request.pairs.clear();
        view = pages::view(&ConsoleContext {
            request: &request,
            ..*cx
        })
        .await;
    }
    let view = View {
        status: 200,
        result: Some(result),
        ..view.unwrap_or_else(View::from)
    };
    ConsoleContext {
        request: &request,
        ..*cx
    }
    .respond(&view)
}
