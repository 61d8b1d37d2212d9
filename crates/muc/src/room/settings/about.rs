//! Descriptive settings of a room.

use rookery_stanza::payload::data_form::Field;

use super::{FieldGroup, InvalidValue, line, write};

/// The name, description and language of a room.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Description {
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

impl FieldGroup for Description {
    fn fields(&self) -> Vec<Field> {
        vec![
            line(NAME, "Name", &self.name),
            line(DESCRIPTION, "Description", &self.description),
            line(LANGUAGE, "Language", &self.language),
            line(PUBSUB, "Publish-subscribe node", &self.pubsub),
        ]
    }

    fn take(&mut self, name: &str, field: &Field) -> Option<Result<(), InvalidValue>> {
        Some(match name {
            NAME => write(&mut self.name, field, 256),
            DESCRIPTION => write(&mut self.description, field, 4096),
            LANGUAGE => write(&mut self.language, field, 64),
            PUBSUB => write(&mut self.pubsub, field, 1024),
            _ => return None,
        })
    }
}
