//! Reads and changes the configuration form of a room (XEP-0045 §10.2).

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};

use super::prelude::*;

const FORM_TYPE: &str = "http://jabber.org/protocol/muc#roomconfig";
/// The usual start of an option's name, which may be left out.
const PREFIX: &str = "muc#roomconfig_";

/// List a room's options. Its password is hidden.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListRoomOptions {
    /// The room's JID.
    jid: BareAddress,
}

/// The options of a room.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct RoomOptions {
    options: Vec<RoomOption>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct RoomOption {
    option: String,
    values: Vec<String>,
    description: Option<String>,
    /// The allowed values, if the option has a list of them.
    choices: Vec<String>,
}

impl Operation for ListRoomOptions {
    type Answer = RoomOptions;
    const SPEC: OperationSpec = OperationSpec::read("list_room_options", "room_options", VIEWERS)
        .host_field("jid")
        .command("room", "options");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<RoomOptions> {
        let form = cx.rooms()?.configuration(&self.jid.0).await?;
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
    /// Each as OPTION=VALUE, such as `moderatedroom=1`. Repeat an option that has several values.
    options: Vec<String>,
}

impl Operation for ConfigureRoom {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("configure_room", "done", SUPPORT)
        .host_field("jid")
        .command("room", "configure")
        .message("{jid} configured");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let invalid = |problem: String| AdminError::invalid("options", problem);
        if self.options.is_empty() {
            return Err(invalid("must not be empty".to_owned()));
        }
        let current = cx.rooms()?.configuration(&self.jid.0).await?;
        let mut form = DataForm::of_kind(FormType::Submit, FORM_TYPE);
        for option in &self.options {
            let (name, value) = option
                .split_once('=')
                .ok_or_else(|| invalid("each must be OPTION=VALUE".to_owned()))?;
            let name = name.strip_prefix(PREFIX).unwrap_or(name);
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
        cx.rooms()?.configure(&self.jid.0, form).await?;
        Ok(Done {})
    }
}

fn short_name(field: &FormField) -> Option<&str> {
    let name = field.var.as_deref().filter(|it| *it != "FORM_TYPE")?;
    Some(name.strip_prefix(PREFIX).unwrap_or(name))
}
