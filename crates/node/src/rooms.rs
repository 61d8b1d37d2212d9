//! Sets up the room service and its administration.

use async_trait::async_trait;
use rookery_admin::rooms::{Affiliation, MAX_ROOMS_PER_PAGE, Occupant, Room, RoomError};
use rookery_lifecycle::Clock;
use rookery_muc::room::Overview;
use rookery_muc::{RoomAdminError, Rooms, RoomsDependencies};
use rookery_stanza::BareJid;
use rookery_telemetry::Registry;

use crate::{accounts, service_names};
use rookery_config::Config;

/// Creates the room service, not yet open.
pub(crate) fn prepare(config: &Config, clock: &Clock, registry: &Registry) -> Rooms {
    let hosts = accounts::prepared(config).map(|(jid, _)| jid.domain().to_owned());
    let hosts: Vec<String> = hosts.collect();
    Rooms::new(RoomsDependencies {
        config: config.muc.clone(),
        domains: service_names::rooms(config, &hosts),
        hosts,
        clock: clock.clone(),
        registry: registry.clone(),
    })
}

/// Administration of rooms.
#[derive(Debug)]
pub(crate) struct RoomAdmin(pub(crate) Rooms);

fn address(text: &str) -> Result<BareJid, RoomError> {
    BareJid::parse(text).map_err(|error| RoomError::Permanent(format!("\"{text}\": {error}")))
}

fn refused(error: RoomAdminError) -> RoomError {
    let text = error.to_string();
    match error {
        RoomAdminError::NoRoom(_) | RoomAdminError::Exists(_) | RoomAdminError::NoDomain(_) => {
            RoomError::Permanent(text)
        }
        RoomAdminError::Closed | RoomAdminError::Store(_) | RoomAdminError::TooLate => {
            RoomError::Temporary(text)
        }
    }
}

#[async_trait]
impl rookery_admin::Rooms for RoomAdmin {
    async fn list(&self, after: Option<&str>) -> Result<Vec<String>, RoomError> {
        let after = after.map(address).transpose()?;
        let rooms = self.0.list(after.as_ref(), MAX_ROOMS_PER_PAGE).await;
        let rooms = rooms.map_err(refused)?;
        Ok(rooms.iter().map(BareJid::to_string).collect())
    }

    async fn show(&self, room: &str) -> Result<Room, RoomError> {
        let read = self.0.read(&address(room)?).await.map_err(refused)?;
        let Overview {
            name,
            description,
            settings,
            occupants,
            affiliations,
        } = read.overview();
        let occupants = occupants.into_iter().map(|(nick, jid, role)| Occupant {
            nick,
            jid: jid.to_string(),
            role: role.as_str().to_owned(),
        });
        let affiliations = affiliations.into_iter().map(|(jid, it)| Affiliation {
            jid: jid.to_string(),
            affiliation: it.as_str().to_owned(),
        });
        Ok(Room {
            jid: read.jid().to_string(),
            name,
            description,
            settings: settings.into_iter().map(str::to_owned).collect(),
            occupants: occupants.collect(),
            affiliations: affiliations.collect(),
        })
    }

    async fn create(&self, room: &str, owner: &str, name: Option<String>) -> Result<(), RoomError> {
        let (room, owner) = (address(room)?, address(owner)?);
        self.0.create(&room, &owner, name).await.map_err(refused)
    }

    async fn destroy(&self, room: &str, reason: Option<String>) -> Result<(), RoomError> {
        let room = address(room)?;
        self.0.destroy(&room, reason).await.map_err(refused)
    }

    async fn affiliate(&self, room: &str, user: &str, affiliation: &str) -> Result<(), RoomError> {
        let (room, user) = (address(room)?, address(user)?);
        let named = rookery_muc::Affiliation::from_name(affiliation);
        let unknown = || RoomError::Permanent(format!("{affiliation} is not an affiliation"));
        let affiliation = named.ok_or_else(unknown)?;
        self.0
            .affiliate(&room, &user, affiliation)
            .await
            .map_err(refused)
    }

    async fn erase(&self, room: &str, user: &str) -> Result<usize, RoomError> {
        let (room, user) = (address(room)?, address(user)?);
        self.0.erase(&room, &user).await.map_err(refused)
    }
}
