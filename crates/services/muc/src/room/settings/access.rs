//! Settings for who may join and discover a room.

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType};

use super::{InvalidFieldValue, RoomSettingsGroup, boolean, set_boolean};

/// Access settings of a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoomAccessSettings {
    /// Whether only members may join (XEP-0045 §3.2, *Members-Only Room*).
    pub(crate) is_members_only: bool,
    /// The password required to join.
    pub(crate) password: Option<String>,
    /// Whether users without an affiliation may register as members (XEP-0045 §7.10).
    pub(crate) allows_registration: bool,
    /// Whether users may subscribe (MUC/Sub).
    pub(crate) allows_subscription: bool,
    /// The occupant limit; `None` for the service's limit.
    pub(crate) max_occupants: Option<usize>,
    /// Whether members may invite others into a room that is for members only.
    pub(crate) members_invite: bool,
    /// Whether service discovery lists the room.
    pub(crate) is_public: bool,
    /// Whether the room continues to exist after its last occupant leaves.
    pub(crate) is_persistent: bool,
}

const MEMBERS_ONLY: &str = "muc#roomconfig_membersonly";
pub(super) const PROTECTED: &str = "muc#roomconfig_passwordprotectedroom";
pub(super) const SECRET: &str = "muc#roomconfig_roomsecret";
const OCCUPANTS: &str = "muc#roomconfig_maxusers";
const INVITES: &str = "muc#roomconfig_allowinvites";
/// Non-standard configuration field that controls whether users may register as members.
const REGISTRATION: &str = "muc#roomconfig_allowregistration";
/// COMPAT: ejabberd's name, which has no prefix.
const SUBSCRIPTION: &str = "allow_subscription";
const PUBLIC: &str = "muc#roomconfig_publicroom";
const PERSISTENT: &str = "muc#roomconfig_persistentroom";

/// The form's options for the occupant limit.
const OCCUPANT_LIMITS: [&str; 7] = ["10", "20", "50", "100", "500", "1000", "5000"];

// === impl RoomAccessSettings ===

impl RoomAccessSettings {
    /// Sets the room password from the form's password field and its password-protected flag. The flag is optional,
    /// because Prosody accepts the password alone and the Dino client relies on that.
    pub(super) fn apply_password(&mut self, form: &DataForm) -> Result<(), InvalidFieldValue> {
        if let Some(field) = form.field(SECRET) {
            self.password = field.value().filter(|it| !it.is_empty()).map(str::to_owned);
        }
        match form.field(PROTECTED).map(FormField::boolean) {
            None => {}
            Some(Some(true)) if self.password.is_some() => {}
            Some(Some(false)) => self.password = None,
            Some(_) => return Err(InvalidFieldValue),
        }
        Ok(())
    }

    fn max_occupants_field(&self) -> FormField {
        let value = self
            .max_occupants
            .map_or_else(|| "none".to_owned(), |it| it.to_string());
        let field = FormField::new(OCCUPANTS).with_type(FormFieldType::ListSingle);
        let field = field.with_label("Maximum number of occupants");
        let is_offered = value == "none" || OCCUPANT_LIMITS.contains(&value.as_str());
        let field = if is_offered {
            field
        } else {
            field.with_option(value.clone(), value.clone())
        };
        let field = field.with_value(value);
        let field = OCCUPANT_LIMITS
            .into_iter()
            .fold(field, |field, it| field.with_option(it, it));
        field.with_option("As many as the service allows", "none")
    }
}

impl RoomSettingsGroup for RoomAccessSettings {
    fn fields(&self) -> Vec<FormField> {
        let secret = FormField::new(SECRET).with_type(FormFieldType::TextPrivate);
        let secret = secret.with_label("Password");
        let secret = match &self.password {
            Some(password) => secret.with_value(password.clone()),
            None => secret,
        };
        vec![
            boolean(
                PERSISTENT,
                "The room stays when it is empty",
                self.is_persistent,
            ),
            boolean(PUBLIC, "List the room publicly", self.is_public),
            boolean(MEMBERS_ONLY, "Only members may enter", self.is_members_only),
            boolean(INVITES, "Members may invite others", self.members_invite),
            boolean(
                REGISTRATION,
                "Users may register as members",
                self.allows_registration,
            ),
            boolean(
                PROTECTED,
                "A password is required to join",
                self.password.is_some(),
            ),
            secret,
            self.max_occupants_field(),
            boolean(
                SUBSCRIPTION,
                "Users may subscribe without joining",
                self.allows_subscription,
            ),
        ]
    }

    fn apply_field(
        &mut self,
        name: &str,
        field: &FormField,
    ) -> Option<Result<(), InvalidFieldValue>> {
        Some(match name {
            PERSISTENT => set_boolean(&mut self.is_persistent, field),
            PUBLIC => set_boolean(&mut self.is_public, field),
            MEMBERS_ONLY => set_boolean(&mut self.is_members_only, field),
            INVITES => set_boolean(&mut self.members_invite, field),
            REGISTRATION => set_boolean(&mut self.allows_registration, field),
            SUBSCRIPTION => set_boolean(&mut self.allows_subscription, field),
            OCCUPANTS => match field.value() {
                None | Some("none" | "") => {
                    self.max_occupants = None;
                    Ok(())
                }
                Some(number) => match number.parse() {
                    Ok(number) if number > 0 => {
                        self.max_occupants = Some(number);
                        Ok(())
                    }
                    _ => Err(InvalidFieldValue),
                },
            },
            _ => return None,
        })
    }
}

impl Default for RoomAccessSettings {
    fn default() -> Self {
        Self {
            is_members_only: false,
            password: None,
            allows_registration: true,
            allows_subscription: false,
            max_occupants: None,
            members_invite: false,
            is_public: false,
            is_persistent: false,
        }
    }
}
