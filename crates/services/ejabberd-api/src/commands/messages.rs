//! Commands that send stanzas.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_stanza::{Jid, MessageType, Stanza, ns};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

use super::prelude::*;
use super::random_text;

pub(super) async fn send_message(call: &Call) -> CommandResult<Reply> {
    let kind = match call.arguments.text("type")? {
        "chat" => MessageType::Chat,
        "groupchat" => MessageType::Groupchat,
        "headline" => MessageType::Headline,
        "error" => MessageType::Error,
        // RFC 6121 §5.2.2
        _ => MessageType::Normal,
    };
    let (subject, body) = (
        call.arguments.text("subject")?,
        call.arguments.text("body")?,
    );
    let mut message = Stanza::message(kind).with_id(random_text()?);
    if !subject.is_empty() {
        message.append(Element::new("subject", ns::CLIENT).with_text(subject));
    }
    // Only a message without a body changes a room's subject (XEP-0045 §8.1).
    if !body.is_empty() || subject.is_empty() {
        message.append(Element::new("body", ns::CLIENT).with_text(body));
    }
    send(
        call,
        call.arguments.jid("from")?.as_str(),
        message.with_to(call.arguments.jid("to")?),
    )
    .await
}

pub(super) async fn send_stanza(call: &Call) -> CommandResult<Reply> {
    let stanza = parse_stanza(call)?.with_to(call.arguments.jid("to")?);
    send(call, call.arguments.jid("from")?.as_str(), stanza).await
}

pub(super) async fn send_stanza_c2s(call: &Call) -> CommandResult<Reply> {
    call.require("send_stanza").await?;
    let (session, stanza) = (call.arguments.session()?, parse_stanza(call)?);
    if !super::sessions::is_online(call, session.to_string()).await? {
        return Err(CommandError::bad_request("no_session"));
    }
    let from = stanza
        .from
        .as_ref()
        .map_or(session.domain(), Jid::as_str)
        .to_owned();
    send(call, &from, stanza.with_to(session)).await
}

/// Invites the users who are not in the room (XEP-0249).
pub(super) async fn send_direct_invitation(call: &Call) -> CommandResult<Reply> {
    call.require("send_stanza").await?;
    let (jid, room) = (
        call.arguments.room()?,
        super::rooms::show(call, "room_not_found").await?,
    );
    let mut invitation =
        Element::new("x", "jabber:x:conference").with_attribute("jid", jid.clone());
    for name in ["password", "reason"] {
        if let Some(value) = call.arguments.optional(name)?.filter(|it| *it != "none") {
            invitation.set_attribute(name, value.to_owned());
        }
    }
    let present: BTreeSet<_> = room
        .rows("occupants")
        .iter()
        .filter_map(|it| it.text("jid").split('/').next())
        .collect();
    let mut users = bounded(
        "users",
        call.arguments
            .list("users", ":")?
            .into_iter()
            .map(|it| parse_jid("users", it)),
    )?;
    if users.iter().any(|it| it.local().is_none()) {
        return Err(invalid("users", "must have users, not domains"));
    }
    users.retain(|it| !present.contains(it.bare_str()));
    let (jid, message) = (
        &jid,
        &Stanza::message(MessageType::Normal).with_payload(invitation),
    );
    let replies: Vec<_> = stream::iter(users)
        .map(|user| send(call, jid, message.clone().with_to(user)))
        .buffer_unordered(CONCURRENT_OPERATIONS)
        .try_collect()
        .await?;
    Ok(Reply::Code(
        replies.iter().all(|it| matches!(it, Reply::Code(true))),
    ))
}

fn parse_stanza(call: &Call) -> CommandResult<Stanza> {
    let xml = call.arguments.text("stanza")?.trim().to_owned();
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    Stanza::parse(xml.into(), &namespaces, &XmlLimits::default())
        .map_err(|error| invalid("stanza", &error.to_string()))
}

async fn send(call: &Call, from: &str, stanza: Stanza) -> CommandResult<Reply> {
    let mut xml = Vec::new();
    stanza.write(&mut xml);
    let request = json!({ "from": from, "xml": String::from_utf8_lossy(&xml), "exact_from": true });
    let refusals = [
        ErrorCode::StanzaError,
        ErrorCode::RoomNotFound,
        ErrorCode::AccountNotFound,
    ];
    let sent = call.perform("send_stanza", request).await;
    Ok(Reply::Code(sent.unless(&refusals)?.is_some()))
}
