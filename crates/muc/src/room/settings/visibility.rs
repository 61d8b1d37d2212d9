//! Settings for what a room discloses about its occupants and archive.

use rookery_stanza::payload::data_form::{Field, FieldType};

use super::{FieldGroup, InvalidValue, boolean, set};
use crate::affiliation::Role;

/// Privacy settings of a room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Visibility {
    /// Everybody sees the JIDs of occupants (§3.2, *Non-Anonymous Room*); else only moderators do.
    pub(crate) shows_jids: bool,
    /// The roles whose presence is broadcast.
    pub(crate) announced: Vec<Role>,
    /// The roles that may see the member list.
    pub(crate) see_members: Vec<Role>,
    /// Users who could join may read the archive without joining.
    pub(crate) is_logged: bool,
}

const WHOIS: &str = "muc#roomconfig_whois";
const ANNOUNCED: &str = "muc#roomconfig_presencebroadcast";
const MEMBERS: &str = "muc#roomconfig_getmemberlist";
const LOGGING: &str = "muc#roomconfig_enablelogging";

impl FieldGroup for Visibility {
    fn fields(&self) -> Vec<Field> {
        let whois = Field::new(WHOIS).with_type(FieldType::ListSingle);
        let whois = whois
            .with_label("Who may see the addresses of occupants")
            .with_value(if self.shows_jids {
                "anyone"
            } else {
                "moderators"
            })
            .with_option("Moderators", "moderators")
            .with_option("Everybody", "anyone");
        vec![
            whois,
            roles(ANNOUNCED, "Whose presence is announced", &self.announced),
            roles(
                MEMBERS,
                "Who may see the list of members",
                &self.see_members,
            ),
            boolean(
                LOGGING,
                "Users who may join can read the archive without joining",
                self.is_logged,
            ),
        ]
    }

    fn take(&mut self, name: &str, field: &Field) -> Option<Result<(), InvalidValue>> {
        Some(match name {
            WHOIS => match field.value() {
                Some("anyone") => {
                    self.shows_jids = true;
                    Ok(())
                }
                Some("moderators") => {
                    self.shows_jids = false;
                    Ok(())
                }
                _ => Err(InvalidValue),
            },
            ANNOUNCED => choose(&mut self.announced, field),
            MEMBERS => choose(&mut self.see_members, field),
            LOGGING => set(&mut self.is_logged, field),
            _ => return None,
        })
    }
}

fn roles(name: &'static str, label: &'static str, chosen: &[Role]) -> Field {
    let field = Field::new(name).with_type(FieldType::ListMulti);
    let field = field
        .with_label(label)
        .with_values(chosen.iter().map(|role| role.as_str()));
    let offered = Role::OF_OCCUPANTS.into_iter();
    offered.fold(field, |field, role| {
        let label = match role {
            Role::Moderator => "Moderators",
            Role::Participant => "Participants",
            _ => "Visitors",
        };
        field.with_option(label, role.as_str())
    })
}

fn choose(chosen: &mut Vec<Role>, field: &Field) -> Result<(), InvalidValue> {
    let values = field.values.iter().filter(|value| !value.is_empty());
    let roles = values.map(|value| Role::from_name(value).filter(|role| *role != Role::None));
    *chosen = roles.collect::<Option<_>>().ok_or(InvalidValue)?;
    Ok(())
}

impl Default for Visibility {
    fn default() -> Self {
        let all = Role::OF_OCCUPANTS.to_vec();
        Self {
            shows_jids: false,
            announced: all.clone(),
            see_members: all,
            is_logged: false,
        }
    }
}
