//! XEP-0133: Service Administration. Offers operations as ad-hoc commands to the accounts in `admin.accounts`.

mod commands;
mod run;

use std::sync::{Arc, OnceLock};

use rookery_extension::{
    AccountView, AdHocCommand, Feature, FeatureAction, FeatureRegistry, FeatureSpec, IqAnswer,
    IqContext, PresenceEvent, SessionEventHandler, SupportStatus, SupportedStandard,
};
use rookery_stanza::payload::command::{
    AdHocCommandError, AdHocCommandPayload, AdHocCommandStatus,
};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{Condition, StanzaError};

use self::commands::{COMMANDS, CommandDefinition};
use self::run::CommandRun;
use crate::access::{AdminCaller, AdminRole};
use crate::error::AdminError;
use crate::executor::AdminOperations;

/// The `FORM_TYPE` of all forms.
const FORM_TYPE: &str = "http://jabber.org/protocol/admin";
/// The id of every command session. The server keeps no state for it.
const SESSION: &str = "1";

/// The feature that installs the commands. It offers them once it is [open](Self::open). Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ServiceAdministration(Arc<OnceLock<AdminOperations>>);

struct AdminCommand {
    definition: &'static CommandDefinition,
    feature: ServiceAdministration,
}

impl ServiceAdministration {
    /// Sets the operations that the commands run.
    pub fn open(&self, operations: AdminOperations) {
        self.0.get_or_init(|| operations);
    }
}

impl Feature for ServiceAdministration {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "service_administration",
            source: "crates/services/admin/src/ad_hoc",
            standards: &[SupportedStandard {
                document: "XEP-0133",
                title: "Service Administration",
                version: "1.3.1",
                status: SupportStatus::Partial,
                note: "For the administrator's own host. No commands edit the configuration (§4.11, §4.12, §4.29) or stop the server (§4.30, §4.31).",
            }],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.session_events((*self).clone());
        for definition in COMMANDS {
            registry.command(AdminCommand {
                definition,
                feature: (*self).clone(),
            });
        }
    }
}

impl SessionEventHandler for ServiceAdministration {
    fn on_presence(
        &self,
        event: PresenceEvent<'_>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        if event.initial
            && let Some(operations) = self.0.get()
        {
            operations.queue_login_messages(account.jid);
        }
        Vec::new()
    }
}

impl AdHocCommand for AdminCommand {
    fn node(&self) -> &'static str {
        self.definition.node
    }

    fn name(&self) -> &'static str {
        self.definition.name
    }

    fn is_allowed(&self, context: &IqContext<'_>) -> bool {
        let operations = self.feature.0.get();
        // A bare sender is a privileged component (XEP-0356), which does not inherit administrator rights.
        context.from.is_full()
            && operations.is_some_and(|it| it.services.is_admin_account(&context.from.bare()))
    }

    fn execute(&self, command: AdHocCommandPayload, context: &IqContext<'_>) -> IqAnswer {
        let (definition, Some(operations)) = (self.definition, self.feature.0.get().cloned())
        else {
            return IqAnswer::Now(Err(Condition::ServiceUnavailable.into()));
        };
        let needs_form = command.form.is_none() && !definition.fields.is_empty();
        let host = context.host.name().to_owned();
        let caller = AdminCaller {
            name: context.from.bare().to_string(),
            role: AdminRole::Admin,
            host: Some(host.clone()),
            from: None,
        };
        let form = command
            .form
            .clone()
            .unwrap_or_else(|| DataForm::new(FormType::Submit));
        let is_missing = |name| form.value(name).is_none_or(str::is_empty);
        if !needs_form
            && definition
                .fields
                .iter()
                .any(|field| field.is_required && is_missing(field.name))
        {
            return IqAnswer::Now(Err(AdHocCommandError::BadPayload.into()));
        }
        IqAnswer::Later(Box::pin(async move {
            let run = CommandRun {
                operations,
                caller,
                host,
                form,
            };
            if needs_form {
                let lines = run
                    .current_text(definition.action)
                    .await
                    .map_err(stanza_error)?;
                let form = [input_form(definition, &lines).to_element()];
                return Ok(Some(command.answer(
                    AdHocCommandStatus::Executing,
                    SESSION,
                    form,
                )));
            }
            let result = run.execute(definition.action).await.map_err(stanza_error)?;
            let result = result.unwrap_or_else(|| AdHocCommandPayload::note("Done."));
            Ok(Some(command.answer(
                AdHocCommandStatus::Completed,
                SESSION,
                [result],
            )))
        }))
    }
}

/// Builds the form of a command. `lines` is the text that the command edits, if any.
fn input_form(definition: &CommandDefinition, lines: &[String]) -> DataForm {
    let fields = definition.fields.iter().map(|field| {
        let mut input = FormField::new(field.name)
            .with_type(field.kind)
            .with_label(field.label);
        input.required = field.is_required;
        if field.kind != FormFieldType::ListSingle {
            return input.with_values(lines.to_vec());
        }
        ["25", "50", "75", "100", "150", "200", "none"]
            .into_iter()
            .fold(input, |input, it| input.with_option(it, it))
    });
    fields.fold(
        DataForm::of_kind(FormType::Form, FORM_TYPE).with_title(definition.name),
        DataForm::with_field,
    )
}

/// Maps an operation's error to a condition of XEP-0133 §5.
fn stanza_error(error: AdminError) -> StanzaError {
    let condition = match error {
        AdminError::Refused { field: Some(_), .. } => Condition::BadRequest,
        AdminError::Refused { .. } | AdminError::Unconfirmed { .. } => Condition::Conflict,
        AdminError::Forbidden { .. } => Condition::Forbidden,
        AdminError::Busy { .. } => Condition::ResourceConstraint,
        AdminError::Failed { .. } | AdminError::NoServer => Condition::InternalServerError,
    };
    StanzaError::new(condition).with_text(error.to_string())
}
