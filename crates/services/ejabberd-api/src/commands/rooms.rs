//! Commands for rooms, their occupants and their affiliations.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::prelude::*;
use super::room_options::{self, NewRoom};
use super::subscriptions;

pub(super) async fn create_room(call: &Call) -> CommandResult<Reply> {
    let (jid, room) = (call.arguments.room()?, NewRoom::parse(&call.arguments)?);
    super::accounts::check_host(call).await?;
    call.perform(
        "create_room",
        json!({ "jid": jid, "options": room.options, "public_by_default": true }),
    )
    .await
    .reword(ErrorCode::RoomExists, "Room already exists")
    .reword(ErrorCode::HostNotFound, "Invalid 'service'")?;
    let populated = populate(call, &jid, room).await;
    if populated.is_err() {
        // Otherwise the corrected request would find that the room exists.
        drop(call.perform("destroy_room", json!({ "jid": jid })).await);
    }
    populated.map(|()| Reply::DONE)
}

pub(super) async fn create_room_with_opts(call: &Call) -> CommandResult<Reply> {
    create_room(call).await
}

async fn populate(call: &Call, jid: &str, room: NewRoom) -> CommandResult<()> {
    let set = |(user, affiliation): (String, String)| async move {
        affiliate(call, jid, &user, &affiliation).await
    };
    stream::iter(room.affiliations)
        .map(Ok)
        .try_for_each_concurrent(CONCURRENT_OPERATIONS, set)
        .await?;
    for (events, subscribers) in &room.subscribers {
        subscriptions::subscribe(call, subscribers, events).await?;
    }
    Ok(())
}

pub(super) async fn destroy_room(call: &Call) -> CommandResult<Reply> {
    call.perform("destroy_room", json!({ "jid": call.arguments.room()? }))
        .await
        .reword(ErrorCode::RoomNotFound, "Room doesn't exists")?;
    Ok(Reply::DONE)
}

pub(super) async fn muc_online_rooms(call: &Call) -> CommandResult<Reply> {
    let service = call.arguments.jid("service")?;
    let (host, suffix) = match service.as_str() {
        "global" => (None, String::new()),
        domain => (
            domain.split_once('.').map(|(_, parent)| parent),
            format!("@{domain}"),
        ),
    };
    let pages = Pages::new("list_rooms", "rooms", json!({ "host": host }))
        .empty_if(&[ErrorCode::HostNotFound]);
    Ok(pages.reply(move |_, room| room.as_str()?.ends_with(&suffix).then(|| room.clone())))
}

pub(super) async fn get_room_options(call: &Call) -> CommandResult<Reply> {
    let answer = call
        .perform(
            "list_room_options",
            json!({ "jid": call.arguments.room()? }),
        )
        .await
        .unless(&[ErrorCode::RoomNotFound])?;
    let options = answer.map(|it| room_options::describe(it.rows("options"), call.version));
    Ok(Reply::Json(options.unwrap_or_default().into()))
}

pub(super) async fn change_room_option(call: &Call) -> CommandResult<Reply> {
    const NO_ROOM: &str = "Room not found";
    let options = room_options::translate(
        call.arguments.text("option")?,
        call.arguments.text("value")?,
    )?;
    if options.is_empty() {
        call.require("configure_room").await?;
        room_options::check_has_effect(
            call.arguments.text("option")?,
            call.arguments.text("value")?,
        )?;
        show(call, NO_ROOM).await?;
    } else {
        let request = json!({ "jid": call.arguments.room()?, "options": options });
        call.perform("configure_room", request)
            .await
            .reword(ErrorCode::RoomNotFound, NO_ROOM)?;
    }
    Ok(Reply::DONE)
}

pub(super) async fn get_room_occupants(call: &Call) -> CommandResult<Reply> {
    let room = show(call, "room_not_found").await?;
    let item = |it: &Value| json!({ "jid": it.text("jid"), "nick": it.text("nick"), "role": it.text("role") });
    Ok(Reply::Json(
        room.rows("occupants").iter().map(item).collect(),
    ))
}

pub(super) async fn get_room_occupants_number(call: &Call) -> CommandResult<Reply> {
    let room = show(call, "room_not_found").await?;
    Ok(Reply::Named(
        "occupants",
        room.rows("occupants").len().into(),
    ))
}

pub(super) async fn get_room_affiliations(call: &Call) -> CommandResult<Reply> {
    let room = show(call, "The room does not exist.").await?;
    let item = |row: &Value| {
        let (jid, affiliation) = (row.text("jid"), row.text("affiliation"));
        if call.version >= 3 {
            return json!({ "jid": jid, "affiliation": affiliation, "reason": "" });
        }
        let (user, domain) = jid.split_once('@').unwrap_or(("", jid));
        json!({ "username": user, "domain": domain, "affiliation": affiliation, "reason": "" })
    };
    Ok(Reply::Json(
        room.rows("affiliations").iter().map(item).collect(),
    ))
}

pub(super) async fn get_room_affiliation(call: &Call) -> CommandResult<Reply> {
    let (user, room) = (
        call.arguments.jid("jid")?,
        show(call, "The room does not exist.").await?,
    );
    let find = |jid| {
        room.rows("affiliations")
            .iter()
            .find(|it| it.text("jid") == jid)
    };
    let row = find(user.bare_str()).or_else(|| find(user.domain()));
    Ok(Reply::Named(
        "affiliation",
        row.map_or("none", |it| it.text("affiliation")).into(),
    ))
}

pub(super) async fn set_room_affiliation(call: &Call) -> CommandResult<Reply> {
    let affiliation = call.arguments.text("affiliation")?;
    // An empty name is more likely a backend's fault than the wish to admit every user of the host.
    let user = match affiliation {
        "outcast" | "none" => call.arguments.user_or_domain()?,
        _ => call.arguments.user()?,
    };
    affiliate(call, &call.arguments.room()?, &user, affiliation).await?;
    Ok(Reply::DONE)
}

async fn affiliate(call: &Call, room: &str, user: &str, affiliation: &str) -> CommandResult<()> {
    let request = json!({ "jid": room, "user": user, "affiliation": affiliation });
    call.perform("set_affiliation", request)
        .await
        .reword(ErrorCode::RoomNotFound, "Room doesn't exists")
        .reword(ErrorCode::InvalidValue, "Invalid affiliation")
        .map(drop)
}

pub(super) async fn get_user_rooms(call: &Call) -> CommandResult<Reply> {
    Ok(of_user(call)?
        .reply(|_, room| (room.field("joined") == true).then(|| room.field("jid").clone())))
}

pub(super) fn of_user(call: &Call) -> CommandResult<Pages> {
    let request = json!({ "jid": call.arguments.user()?, "limit": PAGE });
    Ok(Pages::new("list_user_rooms", "rooms", request).empty_if(NO_ACCOUNT))
}

/// Reads the command's room. Each command has its own message for a missing one.
pub(super) async fn show(call: &Call, if_missing: &str) -> CommandResult<Value> {
    call.perform("show_room", json!({ "jid": call.arguments.room()? }))
        .await
        .reword(ErrorCode::RoomNotFound, if_missing)
}
