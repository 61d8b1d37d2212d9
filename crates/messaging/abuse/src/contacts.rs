//! The settings for first contacts and strangers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::InvalidSetting;

settings! {
    /// Stanzas between strangers: addresses that have no subscription to each other, and have not written to each other.
    ContactsConfig => ContactRules {
        /// How many strangers an account may contact at once, by message, request or invitation. 0 is no limit. Public: 40.
        first_contacts: u32 = 0, public 40;
        /// How many more it may contact each day. Public: 100.
        first_contacts_per_day: u32 = 100, public 100;
        /// `refuse` bounces the messages and invitations of local and remote strangers, and removes the text from their
        /// presence and contact requests. Public: `refuse`.
        strangers: Strangers = Strangers::Accept, public Strangers::Refuse;
    }
}

/// What an account takes from strangers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Strangers {
    /// Everything that the block lists and phrases allow.
    Accept,
    /// Only contact requests.
    Refuse,
}

impl ContactsConfig {
    pub(crate) fn validate(&self) -> Result<(), InvalidSetting> {
        if self.first_contacts_per_day == Some(0) {
            let key = "contacts.first_contacts_per_day";
            return Err(InvalidSetting::new(key, "must be at least 1"));
        }
        InvalidSetting::unless_at_most("contacts.first_contacts", self.first_contacts, 100_000)
    }
}
