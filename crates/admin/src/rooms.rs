//! Rooms (XEP-0045) as operators see them.

use std::fmt;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::request::{Request, Response};

/// The maximum number of rooms in one [`Response::Rooms`].
pub const MAX_ROOMS_PER_PAGE: usize = 512;

/// Administration of the rooms of a server or cluster. Errors carry a reason for the caller.
#[async_trait]
pub trait RoomControl: Send + Sync + fmt::Debug {
    /// Lists the JIDs of up to 512 rooms in order, starting after the room `after`.
    async fn list(&self, after: Option<&str>) -> Result<Vec<String>, RoomOperationError>;

    /// Returns a room's settings, occupants and affiliations.
    async fn show(&self, room: &str) -> Result<Room, RoomOperationError>;

    /// Creates a persistent room.
    async fn create(
        &self,
        room: &str,
        owner: &str,
        name: Option<String>,
    ) -> Result<(), RoomOperationError>;

    /// Removes all occupants and destroys the room.
    async fn destroy(&self, room: &str, reason: Option<String>) -> Result<(), RoomOperationError>;

    /// Gives an account an affiliation with a room.
    async fn affiliate(
        &self,
        room: &str,
        user: &str,
        affiliation: &str,
    ) -> Result<(), RoomOperationError>;

    /// Erases all of an account's messages in a room, and returns their number.
    async fn erase(&self, room: &str, user: &str) -> Result<usize, RoomOperationError>;
}

/// Why a room operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoomOperationError {
    /// The operation is not allowed or not needed; a retry will not help.
    Permanent(String),
    /// The operation failed; a retry may succeed.
    Temporary(String),
}

/// A room with its settings, occupants and affiliations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Room {
    /// The room's JID.
    pub jid: String,
    /// The room's display name.
    pub name: String,
    /// The room's description.
    pub description: String,
    /// The room's enabled options: `public`, `persistent`, `members_only`, `moderated`, `password`, `non_anonymous`.
    pub settings: Vec<String>,
    /// The room's current occupants.
    pub occupants: Vec<Occupant>,
    /// The room's affiliations, including bans.
    pub affiliations: Vec<Affiliation>,
}

/// A room occupant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Occupant {
    /// The occupant's nickname in the room.
    pub nick: String,
    /// The full JID of one of the occupant's clients.
    pub jid: String,
    /// The occupant's role.
    pub role: String,
}

/// An account's affiliation with a room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Affiliation {
    /// The account's JID.
    pub jid: String,
    /// The account's affiliation: `owner`, `admin`, `member` or `outcast`.
    pub affiliation: String,
}

/// Executes a request about rooms.
pub(crate) async fn execute(rooms: &dyn RoomControl, request: Request) -> Response {
    let done = match request {
        Request::ListRooms { after } => {
            let rooms = rooms.list(after.as_deref()).await;
            rooms.map(|rooms| Response::Rooms { rooms })
        }
        Request::ShowRoom { jid } => rooms.show(&jid).await.map(Response::Room),
        Request::CreateRoom { jid, owner, name } => {
            let created = rooms.create(&jid, &owner, name).await;
            created.map(|()| Response::Done)
        }
        Request::DestroyRoom { jid, reason } => {
            rooms.destroy(&jid, reason).await.map(|()| Response::Done)
        }
        Request::SetAffiliation {
            jid,
            user,
            affiliation,
        } => {
            let set = rooms.affiliate(&jid, &user, &affiliation).await;
            set.map(|()| Response::Done)
        }
        Request::EraseMessages { jid, user } => {
            let erased = rooms.erase(&jid, &user).await;
            erased.map(|messages| Response::Erased { messages })
        }
        _ => Err(RoomOperationError::Permanent(
            "not a room operation".to_owned(),
        )),
    };
    done.unwrap_or_else(|refused| match refused {
        RoomOperationError::Permanent(reason) => Response::Refused { reason },
        RoomOperationError::Temporary(reason) => Response::Failed { reason },
    })
}
