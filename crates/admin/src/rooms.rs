//! Rooms (XEP-0045) as operators see them.

use std::fmt;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::request::{Request, Response};

/// The most rooms in one [`Response::Rooms`].
pub const MAX_ROOMS_PER_PAGE: usize = 512;

/// Administration of the rooms of a server or cluster. Errors carry a reason for the caller.
#[async_trait]
pub trait Rooms: Send + Sync + fmt::Debug {
    /// Rooms in order, at most 512, those after `after`.
    async fn list(&self, after: Option<&str>) -> Result<Vec<String>, RoomError>;

    /// A room.
    async fn show(&self, room: &str) -> Result<Room, RoomError>;

    /// Creates a persistent room.
    async fn create(&self, room: &str, owner: &str, name: Option<String>) -> Result<(), RoomError>;

    /// Removes all occupants and destroys the room.
    async fn destroy(&self, room: &str, reason: Option<String>) -> Result<(), RoomError>;

    /// Gives an account an affiliation with a room.
    async fn affiliate(&self, room: &str, user: &str, affiliation: &str) -> Result<(), RoomError>;

    /// Erases all of an account's messages in a room, and returns their number.
    async fn erase(&self, room: &str, user: &str) -> Result<usize, RoomError>;
}

/// Why a room operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoomError {
    /// Permanent: it is not allowed or not needed.
    Permanent(String),
    /// It may be possible later.
    Temporary(String),
}

/// A room.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Room {
    /// Its address.
    pub jid: String,
    /// Its display name.
    pub name: String,
    /// Its description.
    pub description: String,
    /// Its enabled options: `public`, `persistent`, `members_only`, `moderated`, `password`, `non_anonymous`.
    pub settings: Vec<String>,
    /// Its occupants.
    pub occupants: Vec<Occupant>,
    /// Its affiliations, including bans.
    pub affiliations: Vec<Affiliation>,
}

/// A room occupant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Occupant {
    /// The nickname.
    pub nick: String,
    /// The full JID of one of the occupant's clients.
    pub jid: String,
    /// The occupant's role.
    pub role: String,
}

/// An account's affiliation with a room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Affiliation {
    /// The account.
    pub jid: String,
    /// `owner`, `admin`, `member` or `outcast`.
    pub affiliation: String,
}

/// Carries out a request about rooms.
pub(crate) async fn execute(rooms: &dyn Rooms, request: Request) -> Response {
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
        _ => Err(RoomError::Permanent("this is not about a room".to_owned())),
    };
    done.unwrap_or_else(|refused| match refused {
        RoomError::Permanent(reason) => Response::Refused { reason },
        RoomError::Temporary(reason) => Response::Failed { reason },
    })
}
