//! Sends a stanza whose `from` the caller has chosen: any address at a host, or a room.
//!
//! Components and other services cannot be senders, because their addresses carry privileges on other hosts.

use rookery_stanza::{
    BareJid, Condition, Jid, MessageType, PresenceType, Stanza, StanzaError, StanzaType, ns,
};

use super::messages::{check_recipient, has_rooms, message_id, post, send_for_user};
use super::prelude::*;
use crate::user_session::check_no_error;

/// The start of the namespaces in which the parts of this server talk to each other.
const INTERNAL_NAMESPACES: &str = "urn:rookery:";

/// Sends a stanza, and waits until it is settled. The caller may use the host of `from`.
pub(super) async fn send(cx: &OperationContext<'_>, from: &Jid, stanza: Stanza) -> AdminResult<()> {
    let Some(to) = stanza.to.clone() else {
        return Err(AdminError::invalid("xml", "needs the attribute `to`"));
    };
    let (sender, is_from_room) = (from.bare(), has_rooms(cx, from.domain()));
    if !is_from_room {
        cx.host(from.domain())?;
    }
    let mut stanza = stanza.with_from(from.clone());
    if rookery_delivery::is_reload_notice(&stanza)
        || stanza
            .names()
            .iter()
            .any(|it| it.namespace().starts_with(INTERNAL_NAMESPACES))
    {
        return Err(AdminError::invalid("xml", "is reserved for the server"));
    }
    if stanza.kind == StanzaType::Message(MessageType::Groupchat)
        && to.is_bare()
        && has_rooms(cx, to.domain())
    {
        return send_to_room(cx, &sender, &to.bare(), stanza).await;
    }
    // Sessions track their rooms by the presence and the groupchat messages that they get from them.
    if is_from_room
        && !matches!(
            stanza.kind,
            StanzaType::Message(MessageType::Normal | MessageType::Chat | MessageType::Headline)
        )
    {
        return Err(AdminError::invalid(
            "from",
            "a room can send only normal, chat and headline messages",
        ));
    }
    check_recipient(cx, &stanza).await?;
    let is_for_room = matches!(stanza.kind, StanzaType::Message(_)) && has_rooms(cx, to.domain());
    if needs_session(&stanza, from, &to) && is_account(cx, &sender).await? {
        // The session must get a room's error. Only an invitation shows this address, and a full JID may be an occupant's.
        if is_for_room && from.is_bare() && (to.is_full() || !stanza.has("x", ns::MUC_USER)) {
            stanza.from = None;
        }
        return check_no_error(&send_for_user(cx, &sender, stanza).await?);
    }
    if is_for_room {
        return Err(StanzaError::new(Condition::NotAcceptable)
            .with_text("only an account can send this to a room")
            .into());
    }
    cx.send_without_session(from.domain(), stanza).await
}

/// Whether the sender's account has to handle the stanza: for its archive, its roster, or to receive a server's answer.
fn needs_session(stanza: &Stanza, from: &Jid, to: &Jid) -> bool {
    match stanza.kind {
        StanzaType::Message(_) => true,
        StanzaType::Presence(kind) => {
            !matches!(kind, PresenceType::Available | PresenceType::Unavailable)
        }
        StanzaType::Iq(kind) => kind.is_request() && from.is_bare() && to.is_bare(),
    }
}

async fn is_account(cx: &OperationContext<'_>, jid: &BareJid) -> AdminResult<bool> {
    Ok(jid.local().is_some() && cx.accounts.exists(jid.as_str()).await?)
}

async fn send_to_room(
    cx: &OperationContext<'_>,
    sender: &BareJid,
    room: &BareJid,
    mut message: Stanza,
) -> AdminResult<()> {
    // The session must get the room's error, and the occupants never see this address.
    message.from = None;
    if message.id.is_none() {
        message = message.with_id(message_id()?);
    }
    if sender.domain() == room.domain() {
        return cx.rooms()?.post(room, message).await;
    }
    post(cx, sender, None, room, message).await
}
