//! Reads and changes the configuration form of a room (XEP-0045 §10.2), and its subject (§8.1).

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{MessageType, Stanza, ns};
use rookery_xml::Element;

use super::messages::{check_size, message_id};
use super::prelude::*;

const FORM_TYPE: &str = "http://jabber.org/protocol/muc#roomconfig";
/// The usual start of an option's name, which may be left out.
const PREFIX: &str = "muc#roomconfig_";
/// The option for the subject, which is no field of the form.
const SUBJECT: &str = "subject";

/// List a room's options. Its password is hidden.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListRoomOptions {
    /// The room's JID.
    pub(super) jid: BareAddress,
}

/// The options of a room.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct RoomOptions {
    pub(super) options: Vec<RoomOption>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct RoomOption {
    option: String,
    values: Vec<String>,
    description: Option<String>,
    /// The allowed values, if the option has a list of them.
    choices: Vec<String>,
    /// The type of the form field (XEP-0004 §3.3), such as `boolean` or `list-multi`.
    #[serde(rename = "type")]
    field_type: Option<String>,
}

impl Operation for ListRoomOptions {
    type Answer = RoomOptions;
    const SPEC: OperationSpec = OperationSpec::read("list_room_options", "room_options", VIEWERS)
        .host_field("jid")
        .command("room", "options");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<RoomOptions> {
        let subject = FormField::new(SUBJECT)
            .with_type(FormFieldType::TextSingle)
            .with_label("Subject")
            .with_value(cx.rooms()?.show(self.jid.0.as_str()).await?.subject);
        let form = cx
            .rooms()?
            .configuration(&self.jid.0)
            .await?
            .with_field(subject);
        let options = form.fields.iter().filter_map(|field| {
            let is_secret = field.field_type == Some(FormFieldType::TextPrivate);
            let value = |text: &str| {
                if is_secret && !text.is_empty() {
                    "(hidden)"
                } else {
                    text
                }
                .to_owned()
            };
            Some(RoomOption {
                option: short_name(field)?.to_owned(),
                values: field.values.iter().map(|it| value(it)).collect(),
                description: field.label.as_deref().map(str::to_owned),
                field_type: field.field_type.map(|it| it.as_str().to_owned()),
                choices: field
                    .options
                    .iter()
                    .map(|it| it.value.to_string())
                    .collect(),
            })
        });
        Ok(RoomOptions {
            options: options.collect(),
        })
    }
}

/// Change options of a room, and notify its occupants.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigureRoom {
    /// The room's JID.
    jid: BareAddress,
    /// Each as OPTION=VALUE, such as `moderatedroom=1` or `subject=Hello`. Repeat an option that has several values.
    options: Vec<String>,
}

impl Operation for ConfigureRoom {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("configure_room", "done", SUPPORT)
        .host_field("jid")
        .command("room", "configure")
        .message("{jid} configured");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        if self.options.is_empty() {
            return Err(AdminError::invalid("options", "must not be empty"));
        }
        let current = cx.rooms()?.configuration(&self.jid.0).await?;
        let before = cx.rooms()?.show(self.jid.0.as_str()).await?.subject;
        let OptionChanges { form, subject } =
            OptionChanges::parse(&self.options, &current, &before)?;
        if let Some(form) = form {
            cx.rooms()?.configure(&self.jid.0, form).await?;
        }
        if let Some(subject) = subject {
            cx.rooms()?.post(&self.jid.0, subject).await?;
        }
        Ok(Done {})
    }
}

/// The requests that apply a list of options.
pub(super) struct OptionChanges {
    pub(super) form: Option<DataForm>,
    pub(super) subject: Option<Stanza>,
}

impl OptionChanges {
    pub(super) fn parse(
        options: &[String],
        current: &DataForm,
        current_subject: &str,
    ) -> AdminResult<Self> {
        let invalid = |problem: String| AdminError::invalid("options", problem);
        let mut form = DataForm::of_kind(FormType::Submit, FORM_TYPE);
        let mut subject = None;
        for option in options {
            let (name, value) = option
                .split_once('=')
                .ok_or_else(|| invalid("each must be OPTION=VALUE".to_owned()))?;
            let name = name.strip_prefix(PREFIX).unwrap_or(name);
            if name == SUBJECT {
                if subject.replace(value).is_some() {
                    return Err(invalid("a room has only one subject".to_owned()));
                }
                continue;
            }
            let known = current
                .fields
                .iter()
                .find(|it| short_name(it) == Some(name));
            let var = known
                .and_then(|it| it.var.clone())
                .ok_or_else(|| invalid(format!("a room has no option {name}")))?;
            match form
                .fields
                .iter_mut()
                .find(|it| it.var.as_ref() == Some(&var))
            {
                Some(field) => field.values.push(value.to_owned().into()),
                None => form
                    .fields
                    .push(FormField::new(var).with_value(value.to_owned())),
            }
        }
        let subject = subject.filter(|it| *it != current_subject);
        Ok(Self {
            form: Some(form).filter(|it| it.fields.iter().any(|it| short_name(it).is_some())),
            subject: subject.map(subject_change).transpose()?,
        })
    }
}

fn subject_change(text: &str) -> AdminResult<Stanza> {
    let message = Stanza::message(MessageType::Groupchat)
        .with_id(message_id()?)
        .with_payload(Element::new("subject", ns::CLIENT).with_text(text));
    check_size("options", &message).map(|()| message)
}

fn short_name(field: &FormField) -> Option<&str> {
    let name = field.var.as_deref().filter(|it| *it != "FORM_TYPE")?;
    Some(name.strip_prefix(PREFIX).unwrap_or(name))
}
