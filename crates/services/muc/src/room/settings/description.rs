//! Descriptive settings of a room.

use rookery_stanza::payload::data_form::FormField;

use super::{InvalidFieldValue, RoomSettingsGroup, set_text, text_field};

/// The name, description and language of a room.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RoomDescription {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) language: String,
    /// The XMPP URI of a pubsub node that is associated with the room.
    pub(crate) pubsub: String,
}

const NAME: &str = "muc#roomconfig_roomname";
const DESCRIPTION: &str = "muc#roomconfig_roomdesc";
const LANGUAGE: &str = "muc#roomconfig_lang";
const PUBSUB: &str = "muc#roomconfig_pubsub";

impl RoomSettingsGroup for RoomDescription {
    fn fields(&self) -> Vec<FormField> {
        vec![
            text_field(NAME, "Name", &self.name),
            text_field(DESCRIPTION, "Description", &self.description),
            text_field(LANGUAGE, "Language", &self.language),
            text_field(PUBSUB, "Publish-subscribe node", &self.pubsub),
        ]
    }

    fn apply_field(
        &mut self,
        name: &str,
        field: &FormField,
    ) -> Option<Result<(), InvalidFieldValue>> {
        Some(match name {
            NAME => set_text(&mut self.name, field, 256),
            DESCRIPTION => set_text(&mut self.description, field, 4096),
            LANGUAGE => set_text(&mut self.language, field, 64),
            PUBSUB => set_text(&mut self.pubsub, field, 1024),
            _ => return None,
        })
    }
}
