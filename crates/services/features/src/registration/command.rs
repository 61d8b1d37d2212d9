//! Ad-hoc command (XEP-0050) for changing the password from any client.

use futures_util::FutureExt;
use rookery_extension::{AdHocCommand, IqAnswer, IqAnswerWithActions, IqContext};
use rookery_stanza::payload::command::{
    AdHocCommandError, AdHocCommandPayload, AdHocCommandStatus,
};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};

use super::AccountManagementIqHandler;
use super::form::RegistrationFields;
use crate::commands::command_reply;

const PASSWORD: &str = "password";
const PASSWORD_VERIFY: &str = "password-verify";

/// Changes the requester's password.
pub(super) struct ChangePasswordCommand(pub(super) AccountManagementIqHandler);

impl AdHocCommand for ChangePasswordCommand {
    fn node(&self) -> &'static str {
        "urn:rookery:command:password"
    }

    fn name(&self) -> &'static str {
        "Change your password"
    }

    fn is_allowed(&self, _: &IqContext<'_>) -> bool {
        self.0.settings.get().registration.change_password
    }

    fn execute(&self, command: AdHocCommandPayload, context: &IqContext<'_>) -> IqAnswer {
        let Some(submitted) = &command.form else {
            return command_reply(
                &command,
                AdHocCommandStatus::Executing,
                [form().to_element()],
            );
        };
        let password = submitted.value(PASSWORD).filter(|it| !it.is_empty());
        let Some(password) = password.filter(|it| submitted.value(PASSWORD_VERIFY) == Some(it))
        else {
            return IqAnswer::Now(Err(AdHocCommandError::BadPayload.into()));
        };
        let account = context.account.jid.local().unwrap_or_default();
        let submission = RegistrationFields::new(account, password);
        match self.0.change_password(context, submission) {
            IqAnswer::Ordered(change) => {
                let changed = change.map(move |outcome| IqAnswerWithActions {
                    answer: outcome.answer.map(|_| {
                        let note = AdHocCommandPayload::note(
                            "Your password is changed. All other sessions have ended.",
                        );
                        Some(command.answer(AdHocCommandStatus::Completed, "1", [note]))
                    }),
                    ..outcome
                });
                IqAnswer::Ordered(changed.boxed())
            }
            refused => refused,
        }
    }
}

fn form() -> DataForm {
    let private = |var, label| {
        let field = FormField::new(var).with_type(FormFieldType::TextPrivate);
        field.with_label(label).required()
    };
    DataForm::new(FormType::Form)
        .with_title("Change your password")
        .with_instructions("All other sessions will end and must log in with the new password.")
        .with_field(private(PASSWORD, "New password"))
        .with_field(private(PASSWORD_VERIFY, "Repeat the new password"))
}
