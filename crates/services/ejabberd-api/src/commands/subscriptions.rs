//! Commands for MUC/Sub.

use rookery_admin::operations::MAX_USERS_PER_BATCH;
use rookery_admin::rooms::{NODE_PREFIX, NODES};

use super::prelude::*;
use crate::arguments::Arguments;

const NO_ROOM: &str = "The room does not exist";

/// An account to subscribe.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) jid: String,
    pub(super) nick: String,
}

impl Subscriber {
    fn parse(arguments: &Arguments) -> CommandResult<Self> {
        let nick = arguments
            .optional("nick")?
            .ok_or_else(|| CommandError::bad_request("Nickname must be set"))?;
        let jid = arguments
            .user()
            .map_err(|_| CommandError::bad_request("Malformed user JID"))?;
        Ok(Self {
            jid,
            nick: nick.to_owned(),
        })
    }
}

pub(super) async fn subscribe_room(call: &Call) -> CommandResult<Reply> {
    let events = requested_events(call)?;
    subscribe(call, &[Subscriber::parse(&call.arguments)?], &events).await?;
    Ok(Reply::Json(nodes(&events)))
}

pub(super) async fn subscribe_room_many(call: &Call) -> CommandResult<Reply> {
    call.require("add_room_subscribers").await?;
    let users = call
        .arguments
        .records("users", "user|jid nick host|server?")?;
    let users = bounded("users", users.iter().map(Subscriber::parse))?;
    subscribe(call, &users, &requested_events(call)?).await?;
    Ok(Reply::DONE)
}

pub(super) async fn unsubscribe_room(call: &Call) -> CommandResult<Reply> {
    let request = json!({ "jid": call.arguments.room()?, "user": call.arguments.user()? });
    call.perform("remove_room_subscriber", request)
        .await
        .reword(ErrorCode::RoomNotFound, NO_ROOM)?;
    Ok(Reply::DONE)
}

pub(super) async fn get_subscribers(call: &Call) -> CommandResult<Reply> {
    let request = json!({ "jid": call.arguments.room()?, "limit": PAGE });
    let (mut pages, mut jids) = (
        Pages::new("list_room_followers", "followers", request),
        Vec::new(),
    );
    // The room's own limit bounds the list.
    while let Some(rows) = pages
        .next(call)
        .await
        .reword(ErrorCode::RoomNotFound, NO_ROOM)?
    {
        jids.extend(
            rows.iter()
                .filter(|it| it.field("events").is_array())
                .map(|it| it.field("jid").clone()),
        );
    }
    Ok(Reply::Json(jids.into()))
}

pub(super) async fn get_user_subscriptions(call: &Call) -> CommandResult<Reply> {
    Ok(super::rooms::of_user(call)?.reply(|_, room| {
        let (nick, nodes) = (room.text("follows_as"), nodes(&room.texts("events")));
        room.field("events")
            .is_array()
            .then(|| json!({ "roomjid": room.text("jid"), "usernick": nick, "nodes": nodes }))
    }))
}

pub(super) async fn subscribe(
    call: &Call,
    subscribers: &[Subscriber],
    events: &[&str],
) -> CommandResult<()> {
    let room = call.arguments.room()?;
    for batch in subscribers.chunks(MAX_USERS_PER_BATCH) {
        let (jids, nicks): (Vec<_>, Vec<_>) = batch.iter().map(|it| (&it.jid, &it.nick)).unzip();
        let request = json!({ "jid": room, "members": jids, "nicks": nicks, "events": events, "admit": true });
        let added = call.perform("add_room_subscribers", request).await;
        added
            .reword(ErrorCode::RoomNotFound, NO_ROOM)
            .map_err(reword_refusal)?;
    }
    Ok(())
}

fn reword_refusal(error: CommandError) -> CommandError {
    CommandError::bad_request(match error.condition.as_deref() {
        Some("not-allowed") => "Subscriptions are not allowed",
        Some("conflict") => "That nickname is already in use by another occupant",
        Some("forbidden") => "You have been banned from this room",
        _ => return error,
    })
}

fn requested_events(call: &Call) -> CommandResult<Vec<&'static str>> {
    let nodes = call.arguments.list("nodes", ",")?;
    Ok(known_events(
        nodes
            .iter()
            .filter_map(|it| it.trim().strip_prefix(NODE_PREFIX)),
    ))
}

/// Drops unknown and repeated events.
pub(super) fn known_events(names: impl Iterator<Item = impl AsRef<str>>) -> Vec<&'static str> {
    let mut events = Vec::new();
    for event in names.filter_map(|name| NODES.into_iter().find(|it| *it == name.as_ref())) {
        if !events.contains(&event) {
            events.push(event);
        }
    }
    events
}

fn nodes(events: &[&str]) -> Value {
    events
        .iter()
        .map(|it| format!("{NODE_PREFIX}{it}"))
        .collect()
}
