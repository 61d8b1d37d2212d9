//! Ad-hoc command that lets users list and end their sessions.

use rookery_delivery::SessionCloseReason;
use rookery_extension::{AdHocCommand, FeatureAction, IqAnswer, IqAnswerWithActions, IqContext};
use rookery_stanza::Jid;
use rookery_stanza::payload::command::{AdHocCommandPayload, AdHocCommandStatus};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};

use super::command_reply;

const FIELD: &str = "sessions";

/// Ends sessions of the requester's account.
pub(super) struct EndSessionsCommand;

impl AdHocCommand for EndSessionsCommand {
    fn node(&self) -> &'static str {
        "urn:rookery:command:sessions"
    }

    fn name(&self) -> &'static str {
        "See and end your sessions"
    }

    fn execute(&self, command: AdHocCommandPayload, context: &IqContext<'_>) -> IqAnswer {
        let Some(form) = &command.form else {
            let form = form(context).to_element();
            return command_reply(&command, AdHocCommandStatus::Executing, [form]);
        };
        let chosen = form.field(FIELD).map_or(&[][..], |field| &field.values);
        let is_chosen = |jid: &Jid| {
            let resource = jid.resource().unwrap_or_default();
            jid != context.from && chosen.iter().any(|it| **it == *resource)
        };
        let mut after = Vec::new();
        context.account.sessions.each(&mut |session| {
            if is_chosen(session.jid) {
                after.push(FeatureAction::EndSession(
                    session.jid.clone(),
                    SessionCloseReason::NotAuthorized,
                ));
            }
        });
        let note = AdHocCommandPayload::note(match after.len() {
            0 => "No sessions were ended.".to_owned(),
            1 => "One session has ended.".to_owned(),
            ended => format!("{ended} sessions have ended."),
        });
        let answer = command.answer(AdHocCommandStatus::Completed, "1", [note]);
        let outcome = IqAnswerWithActions {
            after,
            ..IqAnswerWithActions::from(Ok(Some(answer)))
        };
        IqAnswer::Ordered(Box::pin(std::future::ready(outcome)))
    }
}

/// Builds a form that lists all sessions except the requester's.
fn form(context: &IqContext<'_>) -> DataForm {
    let mut field = FormField::new(FIELD)
        .with_type(FormFieldType::ListMulti)
        .with_label("Sessions to end");
    context.account.sessions.each(&mut |session| {
        if session.jid != context.from {
            let resource = session.jid.resource().unwrap_or_default().to_owned();
            let state = if session.is_connected {
                "connected"
            } else {
                "away"
            };
            let label = format!("{resource} ({state})");
            field = std::mem::take(&mut field).with_option(label, resource);
        }
    });
    DataForm::new(FormType::Form)
        .with_title("Where you are logged in")
        .with_instructions(
            "Anyone who knows your password can log in again. Change it if you think someone else knows it.",
        )
        .with_field(field)
}
