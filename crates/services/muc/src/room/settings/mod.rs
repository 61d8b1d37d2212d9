//! The configuration of a room (XEP-0045 §10.2), with the form of §16.5.3. Each group of fields has a file.

mod access;
mod description;
mod dialects;
mod import;
mod messaging;
mod record;
mod visibility;
mod visitors;

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, StanzaError};

use crate::ns;

pub(crate) use access::RoomAccessSettings;
pub(crate) use description::RoomDescription;
pub(crate) use messaging::{PrivateMessagePolicy, RoomMessagingSettings};
pub(crate) use record::RoomConfigRecord;
pub(crate) use visibility::RoomPrivacySettings;
pub(crate) use visitors::{VisitorRecipients, VisitorSettings};

/// How a room is configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoomSettings {
    /// The room's name, description and language.
    pub(crate) about: RoomDescription,
    /// Settings for who may join and discover the room.
    pub(crate) access: RoomAccessSettings,
    /// Settings for who may send messages, and for history and mentions.
    pub(crate) messaging: RoomMessagingSettings,
    /// Settings for what the room discloses about its occupants and archive.
    pub(crate) visibility: RoomPrivacySettings,
    /// Settings for what visitors may do.
    pub(crate) visitors: VisitorSettings,
}

/// The complete admin and owner lists of a configuration form, if it has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AdminAndOwnerLists {
    pub(crate) admins: Option<Vec<BareJid>>,
    pub(crate) owners: Option<Vec<BareJid>>,
}

const ADMINS: &str = "muc#roomconfig_roomadmins";
const OWNERS: &str = "muc#roomconfig_roomowners";

/// A group of related room settings that maps to fields of the configuration form.
trait RoomSettingsGroup {
    /// The group's form fields, with their current values.
    fn fields(&self) -> Vec<FormField>;

    /// Applies a submitted field. `None` if it does not belong to this group.
    fn apply_field(
        &mut self,
        name: &str,
        field: &FormField,
    ) -> Option<Result<(), InvalidFieldValue>>;
}

/// A field has an invalid value.
struct InvalidFieldValue;

// === impl RoomSettings ===

impl RoomSettings {
    /// These settings, changed by options of the form `OPTION=VALUE`. An option's name may lack its prefix.
    pub(crate) fn with_options(self, options: &[String]) -> Result<Self, String> {
        let (mut settings, mut form) = (self, DataForm::new(FormType::Submit));
        let known = settings.fields();
        for option in options {
            let (name, value) = option
                .split_once('=')
                .ok_or("must have entries of the form OPTION=VALUE")?;
            let var = dialects::find(&known, name).and_then(|it| it.var.as_ref());
            let var = var.ok_or_else(|| format!("has the unknown option {name}"))?;
            match form
                .fields
                .iter_mut()
                .find(|it| it.var.as_ref() == Some(var))
            {
                Some(field) => field.values.push(value.to_owned().into()),
                None => form
                    .fields
                    .push(FormField::new(var.clone()).with_value(value.to_owned())),
            }
        }
        settings
            .apply_form(&form)
            .map_err(|error| format!("is refused by a room: {error}"))?;
        Ok(settings)
    }

    /// Builds the room configuration form, filled in with the current settings.
    pub(crate) fn form(&self, room: &BareJid, people: &AdminAndOwnerLists) -> DataForm {
        let title = format!("Configuration of {room}");
        let form = DataForm::of_kind(FormType::Form, ns::ROOM_CONFIG).with_title(title);
        let fields = self.fields().into_iter();
        let list = |name, label, people: &Option<Vec<BareJid>>| {
            let people = people.iter().flatten().map(BareJid::to_string);
            let field = FormField::new(name).with_type(FormFieldType::JidMulti);
            field.with_label(label).with_values(people)
        };
        let lists = [
            list(ADMINS, "Administrators", &people.admins),
            list(OWNERS, "Owners", &people.owners),
        ];
        fields.chain(lists).fold(form, DataForm::with_field)
    }

    /// Applies a submitted form. Settings that it omits are unchanged.
    pub(crate) fn apply_form(
        &mut self,
        form: &DataForm,
    ) -> Result<AdminAndOwnerLists, StanzaError> {
        let mut people = AdminAndOwnerLists::default();
        let mut settings = self.clone();
        for field in &form.fields {
            let Some(name) = field.var.as_deref() else {
                continue;
            };
            let taken = match name {
                ADMINS => addresses(field).map(|list| people.admins = Some(list)),
                OWNERS => addresses(field).map(|list| people.owners = Some(list)),
                _ => {
                    // A setting can have two fields, so one that repeats the current value must not undo the other.
                    let mut alone = self.clone();
                    let taken = alone.apply_field(name, field).unwrap_or(Ok(()));
                    if alone != *self {
                        settings.apply_field(name, field);
                    }
                    taken
                }
            };
            if taken.is_err() {
                let text = format!("invalid value for field {name}");
                return Err(StanzaError::new(Condition::NotAcceptable).with_text(text));
            }
        }
        if settings.access.apply_password(form).is_err() {
            let text = "a room that is protected by a password needs one";
            return Err(StanzaError::new(Condition::NotAcceptable).with_text(text));
        }
        *self = settings;
        Ok(people)
    }
}

impl RoomSettingsGroup for RoomSettings {
    fn fields(&self) -> Vec<FormField> {
        let groups: [&dyn RoomSettingsGroup; 5] = [
            &self.about,
            &self.access,
            &self.messaging,
            &self.visibility,
            &self.visitors,
        ];
        groups
            .into_iter()
            .flat_map(RoomSettingsGroup::fields)
            .collect()
    }

    fn apply_field(
        &mut self,
        name: &str,
        field: &FormField,
    ) -> Option<Result<(), InvalidFieldValue>> {
        let groups: [&mut dyn RoomSettingsGroup; 5] = [
            &mut self.about,
            &mut self.access,
            &mut self.messaging,
            &mut self.visibility,
            &mut self.visitors,
        ];
        groups
            .into_iter()
            .find_map(|it| it.apply_field(name, field))
    }
}

/// Parses the values of a form field as bare JIDs, sorted and without duplicates.
fn addresses(field: &FormField) -> Result<Vec<BareJid>, InvalidFieldValue> {
    let values = field.values.iter().map(|value| value.trim());
    let jids = values.filter(|value| !value.is_empty()).map(|value| {
        let jid = rookery_stanza::Jid::parse(value);
        jid.map(|jid| jid.bare()).map_err(|_| InvalidFieldValue)
    });
    let mut jids = jids.collect::<Result<Vec<_>, _>>()?;
    jids.sort();
    jids.dedup();
    Ok(jids)
}

fn boolean(name: &'static str, label: &'static str, value: bool) -> FormField {
    let field = FormField::new(name).with_type(FormFieldType::Boolean);
    field
        .with_label(label)
        .with_value(if value { "1" } else { "0" })
}

fn text_field(name: &'static str, label: &'static str, value: &str) -> FormField {
    let field = FormField::new(name).with_type(FormFieldType::TextSingle);
    let field = field.with_label(label);
    if value.is_empty() {
        field
    } else {
        field.with_value(value.to_owned())
    }
}

/// Sets a boolean from a field.
fn set_boolean(value: &mut bool, field: &FormField) -> Result<(), InvalidFieldValue> {
    *value = field.boolean().ok_or(InvalidFieldValue)?;
    Ok(())
}

/// Sets a text setting from a form field. Fails if the value is longer than `most` bytes.
fn set_text(text: &mut String, field: &FormField, most: usize) -> Result<(), InvalidFieldValue> {
    let value = field.value().unwrap_or_default().trim();
    if value.len() > most {
        return Err(InvalidFieldValue);
    }
    value.clone_into(text);
    Ok(())
}
