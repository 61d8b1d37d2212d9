//! Reads the configuration of a room from another server. An access option that is missing or invalid stays closed.

use rookery_import_stream::{FormOption, Report};
use rookery_stanza::BareJid;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};

use super::access::{PROTECTED, SECRET};
use super::{PrivateMessagePolicy, RoomSettings, RoomSettingsGroup};

impl RoomSettings {
    pub(crate) fn import(room: &BareJid, options: Vec<FormOption>, report: &mut Report) -> Self {
        let (mut settings, mut password) = (Self::closed(), DataForm::new(FormType::Submit));
        for FormOption { var, values } in options {
            let field = FormField::new(var.clone()).with_values(values);
            if [PROTECTED, SECRET].contains(&var.as_str()) {
                password.fields.push(field);
                continue;
            }
            let problem = match settings.apply_field(&var, &field) {
                Some(Ok(())) => continue,
                Some(Err(_)) => "invalid or too long values of",
                None => "values of the unknown",
            };
            report.omitted(&format!("{problem} room option {var}"), 1, room);
        }
        if settings.access.apply_password(&password).is_err() && settings.access.password.is_none()
        {
            settings.access.is_members_only = true;
            report.lost(
                "empty room passwords; those rooms are members-only",
                1,
                room,
            );
        }
        // On ejabberd and Prosody, any user who may join an open room can read its archive.
        settings.visibility.is_logged =
            !settings.access.is_members_only && settings.access.password.is_none();
        settings
    }

    fn closed() -> Self {
        let mut settings = Self::default();
        settings.access.is_members_only = true;
        settings.access.is_persistent = true;
        settings.access.allows_registration = false;
        settings.messaging.is_moderated = true;
        settings.messaging.private_messages = PrivateMessagePolicy::Nobody;
        settings
    }
}
