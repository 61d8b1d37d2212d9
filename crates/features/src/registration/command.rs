//! Ad-hoc command (XEP-0050) for changing the password from any client.

use futures_util::FutureExt;
use rookery_extension::{AdHocCommand, Answer, IqContext, Outcome};
use rookery_stanza::payload::command::{Command, CommandError, CommandStatus};
use rookery_stanza::payload::data_form::{Field, FieldType, Form, FormType};

use super::AccountHandler;
use super::form::Submission;
use crate::commands::done;

const PASSWORD: &str = "password";
const AGAIN: &str = "password-verify";

/// Changes the requester's password.
pub(super) struct ChangePassword(pub(super) AccountHandler);

impl AdHocCommand for ChangePassword {
    fn node(&self) -> &'static str {
        "urn:rookery:command:password"
    }

    fn name(&self) -> &'static str {
        "Change your password"
    }

    fn is_for(&self, _: &IqContext<'_>) -> bool {
        self.0.settings.get().registration.change_password
    }

    fn execute(&self, command: Command, context: &IqContext<'_>) -> Answer {
        let Some(submitted) = &command.form else {
            return done(&command, CommandStatus::Executing, [form().to_element()]);
        };
        let password = submitted.value(PASSWORD).filter(|it| !it.is_empty());
        let Some(password) = password.filter(|it| submitted.value(AGAIN) == Some(it)) else {
            return Answer::Now(Err(CommandError::BadPayload.into()));
        };
        let account = context.account.jid.local().unwrap_or_default();
        let submission = Submission::new(account, password);
        match self.0.change_password(context, submission) {
            Answer::Ordered(change) => {
                let changed = change.map(move |outcome| Outcome {
                    answer: outcome.answer.map(|_| {
                        let note = Command::note(
                            "Your password is changed. All other sessions have ended.",
                        );
                        Some(command.answer(CommandStatus::Completed, "1", [note]))
                    }),
                    ..outcome
                });
                Answer::Ordered(changed.boxed())
            }
            refused => refused,
        }
    }
}

fn form() -> Form {
    let private = |var, label| {
        let field = Field::new(var).with_type(FieldType::TextPrivate);
        field.with_label(label).required()
    };
    Form::new(FormType::Form)
        .with_title("Change your password")
        .with_instructions("All other sessions will end and must log in with the new password.")
        .with_field(private(PASSWORD, "New password"))
        .with_field(private(AGAIN, "Repeat the new password"))
}
