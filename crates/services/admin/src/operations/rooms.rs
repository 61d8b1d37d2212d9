//! Lists, creates, moderates and destroys rooms.

use std::time::Duration;

use rookery_stanza::{BareJid, MessageType};

use super::messages::{message_with_payload, post};
use super::prelude::*;
use super::room_options::OptionChanges;
use crate::rooms::{Lockdown, MAX_ROOMS_PER_PAGE, Room, UserRoom};
use crate::values::DomainName;

/// List rooms in order, at most 512.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListRooms {
    /// Only the rooms at the direct subdomains of this host, which may have been removed.
    pub host: Option<String>,
    /// Start after this room.
    pub after: Option<String>,
}

/// A page of rooms.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RoomPage {
    /// The rooms' JIDs, in order.
    pub rooms: Vec<String>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl Operation for ListRooms {
    type Answer = RoomPage;
    const SPEC: OperationSpec = OperationSpec::read("list_rooms", "rooms", VIEWERS)
        .host_field("host")
        .command("room", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<RoomPage> {
        let host = self.host.map(DomainName::try_from).transpose();
        let host = host
            .map_err(|problem| AdminError::invalid("host", problem))?
            .map(|it| it.0);
        let rooms = cx
            .rooms()?
            .list(host.as_deref(), self.after.as_deref())
            .await?;
        if let Some(host) = host.filter(|_| rooms.is_empty() && self.after.is_none()) {
            cx.host(&host)?;
        }
        let next = rooms
            .last()
            .filter(|_| rooms.len() == MAX_ROOMS_PER_PAGE)
            .cloned();
        Ok(RoomPage { rooms, next })
    }
}

/// List the rooms that an account is affiliated with, follows, has joined, or has written to.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListUserRooms {
    /// The account's JID.
    jid: BareAddress,
    /// Start after this room.
    after: Option<String>,
    /// The maximum number of rooms.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of an account's rooms.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct UserRoomPage {
    /// The rooms, in order. A token for one host gets only that host's.
    rooms: Vec<UserRoom>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

impl Operation for ListUserRooms {
    type Answer = UserRoomPage;
    const SPEC: OperationSpec = OperationSpec::read("list_user_rooms", "rooms", VIEWERS)
        .host_field("jid")
        .command("user", "rooms");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<UserRoomPage> {
        cx.check_account(&self.jid.0).await?;
        let mut rooms = rooms_of(cx, &self.jid.0).await?;
        rooms.retain(|it| Some(&it.jid) > self.after.as_ref() && cx.check_host(&it.jid).is_ok());
        let next = cut_page(&mut rooms, self.limit.count(), |it| it.jid.clone());
        Ok(UserRoomPage { rooms, next })
    }
}

/// All rooms of an account, sorted by JID.
pub(super) async fn rooms_of(
    cx: &OperationContext<'_>,
    account: &BareJid,
) -> AdminResult<Vec<UserRoom>> {
    let finder = cx.user_rooms.as_ref().ok_or(AdminError::NoServer)?;
    let mut rooms = finder.rooms_of(account).await?;
    rooms.sort_by(|one, other| one.jid.cmp(&other.jid));
    Ok(rooms)
}

/// Show a room with its occupants and affiliations.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowRoom {
    /// The room's JID.
    pub jid: String,
}

impl Operation for ShowRoom {
    type Answer = Room;
    const SPEC: OperationSpec = OperationSpec::read("show_room", "room", VIEWERS).host_field("jid");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Room> {
        cx.rooms()?.show(&self.jid).await
    }
}

/// Create a persistent room.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRoom {
    /// The JID of the new room.
    pub jid: String,
    /// The JID of the account that owns the room. Without one, only administrators can configure it.
    pub owner: Option<String>,
    /// The room's display name.
    pub name: Option<String>,
    /// Options as for `configure_room`. They apply before anybody can join.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// List the room, as ejabberd does, unless `options` or `muc.default_options` sets `publicroom`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub public_by_default: bool,
}

impl Operation for CreateRoom {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("create_room", "done", ADMINS)
        .host_field("jid")
        .message("{jid} created");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let rooms = cx.rooms()?;
        let changes =
            OptionChanges::parse(&self.options, &rooms.default_configuration(&self.jid)?, "")?;
        rooms
            .create(
                &self.jid,
                self.owner.as_deref(),
                self.name,
                changes.form,
                self.public_by_default,
            )
            .await?;
        if let (Some(subject), Ok(room)) = (changes.subject, BareJid::parse(&self.jid)) {
            rooms.post(&room, subject).await?;
        }
        Ok(Done {})
    }
}

/// Remove all occupants, then the room and its archive.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DestroyRoom {
    /// The room's JID.
    jid: String,
    /// The reason, which is sent to the occupants.
    reason: Option<String>,
}

impl Operation for DestroyRoom {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("destroy_room", "done", ADMINS)
        .host_field("jid")
        .command("room", "destroy")
        .message("{jid} removed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.rooms()?.destroy(&self.jid, self.reason).await?;
        Ok(Done {})
    }
}

/// Set an account's affiliation with a room.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAffiliation {
    /// The room's JID.
    pub jid: String,
    /// The JID of the account whose affiliation changes.
    pub user: String,
    /// The new affiliation: `owner`, `admin`, `member`, `outcast`, or `none`.
    pub affiliation: String,
}

impl Operation for SetAffiliation {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("set_affiliation", "done", SUPPORT)
        .host_field("jid")
        .message("{user}: {affiliation}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.rooms()?
            .affiliate(&self.jid, &self.user, &self.affiliation)
            .await?;
        Ok(Done {})
    }
}

/// Erase all of an account's messages in a room, and notify the occupants.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EraseMessages {
    /// The room's JID.
    jid: String,
    /// The JID of the account whose messages are erased, or a domain for those of all its users.
    user: String,
}

/// Messages were erased.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ErasedMessages {
    /// The number of erased messages.
    messages: usize,
}

impl Operation for EraseMessages {
    type Answer = ErasedMessages;
    const SPEC: OperationSpec = OperationSpec::write("erase_messages", "erased", SUPPORT)
        .host_field("jid")
        .command("room", "erase")
        .message("{messages} messages are erased");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ErasedMessages> {
        let messages = cx.rooms()?.erase(&self.jid, &self.user).await?;
        Ok(ErasedMessages { messages })
    }
}

/// Delete all messages of a room, also if its archive is off. Clients are not notified.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ClearRoom {
    /// The room's JID.
    jid: BareAddress,
}

impl Operation for ClearRoom {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("clear_room", "done", ADMINS)
        .host_field("jid")
        .command("room", "clear")
        .message("the messages of {jid} are deleted");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.rooms()?.clear(&self.jid.0).await?;
        Ok(Done {})
    }
}

/// Make a room members-only, and remove its guests and the members who registered themselves.
///
/// The room also becomes persistent, and refuses registrations. To reopen it, set its option `membersonly` to 0.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LockDownRoom {
    /// The room's JID.
    jid: BareAddress,
    /// Also erase what all users who are not members now have written in this many last minutes.
    erase_minutes: Option<u32>,
}

impl Operation for LockDownRoom {
    type Answer = Lockdown;
    const SPEC: OperationSpec = OperationSpec::write("lock_down_room", "lockdown", SUPPORT)
        .host_field("jid")
        .command("room", "lockdown")
        .message(
            "{jid} is members-only; users removed: {users} (self-registered members: {members}), messages erased: {messages}",
        );

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Lockdown> {
        let erase = self
            .erase_minutes
            .map(|it| Duration::from_secs(60 * u64::from(it)));
        cx.rooms()?.lock_down(&self.jid.0, erase).await
    }
}

/// Remove an occupant from a room. The user may join again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct KickOccupant {
    /// The room's JID.
    jid: BareAddress,
    /// The occupant's nickname.
    nick: String,
    /// The reason, which is sent to the occupants.
    reason: Option<String>,
}

impl Operation for KickOccupant {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("kick_occupant", "done", SUPPORT)
        .host_field("jid")
        .command("room", "kick")
        .message("{nick} was removed from {jid}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.rooms()?
            .kick(&self.jid.0, &self.nick, self.reason)
            .await?;
        Ok(Done {})
    }
}

/// Post a message as a user, or from the room itself. The answer comes when it is archived.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PostToRoom {
    /// The room's JID.
    jid: BareAddress,
    /// The text of the message. It may be empty if there is a payload.
    body: String,
    /// The account that posts. It need not be in the room, but must be allowed to speak there.
    from: Option<BareAddress>,
    /// The account's nickname. By default the one that it uses or has reserved in the room, or else its user name.
    nick: Option<String>,
    /// XML elements to add to the message.
    payload: Option<String>,
}

impl Operation for PostToRoom {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("post_to_room", "done", ADMINS)
        .host_field("jid")
        .command("room", "post")
        .message("posted to {jid}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let message = message_with_payload(
            MessageType::Groupchat,
            &self.body,
            None,
            self.payload.as_deref(),
        )?;
        if self.nick.is_some() && self.from.as_ref().is_none_or(|it| it.0.local().is_none()) {
            return Err(AdminError::invalid("nick", "needs an account in `from`"));
        }
        match self.from {
            Some(from) => post(cx, &from.0, self.nick, &self.jid.0, message).await?,
            None => cx.rooms()?.post(&self.jid.0, message).await?,
        }
        Ok(Done {})
    }
}
