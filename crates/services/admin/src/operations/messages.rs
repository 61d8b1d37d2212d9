//! Sends messages and stanzas as a user or as a host.

use rookery_abuse::Strangers;
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaType, ns};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

use super::prelude::*;
use crate::error::ErrorCode;
use crate::user_session::{check_no_error, random_id};

/// Send a message as an account or as a host.
///
/// An account's message is archived and copied to its clients like any other. The answer comes when the message is
/// stored, or queued for another server. A host's message is not confirmed, and errors are not reported.
///
/// A message to a room of this server is posted as by `post_to_room`; a host's is from the room itself.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SendMessage {
    /// The account or host that sends the message.
    from: BareAddress,
    /// The recipient's JID.
    to: AnyAddress,
    /// The text of the message. It may be empty if there is a payload.
    body: String,
    /// The subject of the message.
    subject: Option<String>,
    /// XML elements to add to the message.
    payload: Option<String>,
}

/// A stanza was sent.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Sent {
    /// The stanza's `id`.
    id: String,
    /// The stanzas that came back, such as the result of an IQ request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replies: Vec<String>,
}

impl Operation for SendMessage {
    type Answer = Sent;
    const SPEC: OperationSpec = OperationSpec::write("send_message", "sent", ADMINS)
        .host_field("from")
        .command("message", "send")
        .message("sent to {to} with the id {id}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Sent> {
        let is_room = self.to.0.is_bare() && has_rooms(cx, self.to.0.domain());
        let kind = if is_room {
            MessageType::Groupchat
        } else {
            MessageType::Chat
        };
        let message = message_with_payload(
            kind,
            &self.body,
            self.subject.as_deref(),
            self.payload.as_deref(),
        )?;
        send(cx, &self.from.0, message.with_to(self.to.0)).await
    }
}

/// Send any stanza as an account, or a message or presence as a host.
///
/// A groupchat message to a room of this server is posted as by `post_to_room`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SendStanza {
    /// The account or host that sends the stanza. It replaces the stanza's `from`.
    from: AnyAddress,
    /// The stanza. Only an IQ request may lack `to`.
    xml: String,
    /// Show the recipient exactly `from`, which may then have a resource, be a name without an account, or be a room.
    /// Replies and bounces go to that address.
    #[serde(default)]
    exact_from: bool,
}

impl Operation for SendStanza {
    type Answer = Sent;
    const SPEC: OperationSpec = OperationSpec::write("send_stanza", "sent", ADMINS)
        .host_field("from")
        .command("message", "stanza");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Sent> {
        let mut stanza = parse("xml", self.xml.trim().to_owned())?;
        stanza.from = None;
        if self.exact_from {
            let id = stanza.id.as_deref().unwrap_or_default().to_owned();
            super::exact_sender::send(cx, &self.from.0, stanza).await?;
            return Ok(Sent {
                id,
                replies: Vec::new(),
            });
        }
        if self.from.0.is_full() {
            return Err(AdminError::invalid(
                "from",
                "the JID must not have a resource",
            ));
        }
        if stanza.to.is_none() && !stanza.is_request() {
            return Err(AdminError::invalid("xml", "needs the attribute `to`"));
        }
        if self.from.0.local().is_none() && matches!(stanza.kind, StanzaType::Iq(_)) {
            return Err(AdminError::invalid("from", "must be an account for an IQ"));
        }
        send(cx, &self.from.0.bare(), stanza).await
    }
}

fn parse(field: &str, xml: String) -> AdminResult<Stanza> {
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    let stanza = Stanza::parse(xml.into(), &namespaces, &XmlLimits::default());
    stanza.map_err(|error| AdminError::invalid(field, error))
}

/// Parses a sequence of elements.
fn parse_payload(xml: &str) -> AdminResult<Vec<Element>> {
    let invalid = |problem: String| AdminError::invalid("payload", problem);
    let wrapper = Element::parse_str(&format!("<payload xmlns='{}'>{xml}</payload>", ns::CLIENT));
    let wrapper = wrapper.map_err(|error| invalid(error.to_string()))?;
    if !wrapper.text().trim().is_empty() {
        return Err(invalid(
            "must be XML elements, with no text between them".to_owned(),
        ));
    }
    Ok(wrapper.into_children().collect())
}

/// Builds a message with a random id.
pub(crate) fn message(kind: MessageType, body: &str, subject: Option<&str>) -> AdminResult<Stanza> {
    message_with_payload(kind, body, subject, None)
}

/// Builds a message with a random id and the XML elements in `payload`.
pub(super) fn message_with_payload(
    kind: MessageType,
    body: &str,
    subject: Option<&str>,
    payload: Option<&str>,
) -> AdminResult<Stanza> {
    let payload = payload.map(parse_payload).transpose()?.unwrap_or_default();
    if body.is_empty() && payload.is_empty() {
        return Err(AdminError::invalid("body", "must not be empty"));
    }
    let text = |name, text| Element::new(name, ns::CLIENT).with_text(text);
    let mut message = Stanza::message(kind).with_id(message_id()?);
    if let Some(subject) = subject {
        message.append(text("subject", subject));
    }
    if !body.is_empty() {
        message.append(text("body", body));
    }
    check_size("body", &message)?;
    let message = payload.into_iter().fold(message, Stanza::with_payload);
    check_size("payload", &message).map(|()| message)
}

pub(super) fn message_id() -> AdminResult<String> {
    Ok(format!("{:016x}", random_id()?))
}

/// Fails if `field` has made the message larger than a stanza may be.
pub(super) fn check_size(field: &str, message: &Stanza) -> AdminResult<()> {
    let limit = XmlLimits::default().max_stanza_bytes;
    let fits = (message.size() <= limit).then_some(());
    fits.ok_or_else(|| AdminError::invalid(field, format!("must fit a stanza of {limit} bytes")))
}

pub(super) fn has_rooms(cx: &OperationContext<'_>, domain: &str) -> bool {
    cx.rooms().is_ok_and(|rooms| rooms.serves(domain))
}

/// Posts a groupchat message to a room of this server. A host's message is from the room itself.
pub(super) async fn post(
    cx: &OperationContext<'_>,
    from: &BareJid,
    nick: Option<String>,
    room: &BareJid,
    message: Stanza,
) -> AdminResult<()> {
    cx.check_host(from.as_str())?;
    if from.local().is_none() {
        cx.host(from.as_str())?;
        cx.check_host(room.as_str())?;
        return cx.rooms()?.post(room, message).await;
    }
    let message = cx.rooms()?.mark_post(room, message, from, nick).await?;
    check_no_error(&send_for_user(cx, from, message).await?)
}

async fn send(cx: &OperationContext<'_>, from: &BareJid, stanza: Stanza) -> AdminResult<Sent> {
    let room = stanza.to.clone().filter(|to| has_rooms(cx, to.domain()));
    match (room, stanza.kind) {
        (Some(room), StanzaType::Message(MessageType::Groupchat)) if room.is_bare() => {
            let id = stanza
                .id
                .as_deref()
                .map_or_else(message_id, |id| Ok(id.to_owned()))?;
            post(cx, from, None, &room.bare(), stanza.with_id(id.clone())).await?;
            Ok(Sent {
                id,
                replies: Vec::new(),
            })
        }
        // The room's error would go unnoticed.
        (Some(_), StanzaType::Message(_)) if from.local().is_none() => Err(AdminError::invalid(
            "from",
            "a host can send a room only groupchat messages, and none to an occupant",
        )),
        _ => route(cx, from, stanza).await,
    }
}

/// Sends a stanza as an account, which then counts as used.
pub(super) async fn send_for_user(
    cx: &OperationContext<'_>,
    from: &BareJid,
    stanza: Stanza,
) -> AdminResult<Vec<Stanza>> {
    let replies = cx.send_as(from, vec![stanza]).await?;
    cx.record_use(from).await;
    Ok(replies)
}

/// Fails if a local recipient holds the message `id` inside the sender's contact request (`docs/adr/0051`).
async fn check_not_held(
    cx: &OperationContext<'_>,
    from: &BareJid,
    to: &BareJid,
    id: &str,
) -> AdminResult<()> {
    let strangers = cx
        .node()?
        .hosts
        .get()
        .abuse_policy(to.domain())
        .contacts
        .strangers;
    if strangers != Strangers::Refuse || !cx.is_host(to.domain()) {
        return Ok(());
    }
    let items = cx
        .data
        .store
        .load_account(to, &[])
        .await?
        .unwrap_or_default()
        .roster
        .items;
    let request = items
        .into_iter()
        .find(|it| it.jid == *from)
        .and_then(|it| it.pending_in);
    let request = request.and_then(|it| Stanza::parse_trusted(it.into()).ok());
    let payloads = request
        .and_then(|it| it.children().ok())
        .unwrap_or_default();
    let held = payloads
        .iter()
        .filter(|it| it.is("held", "urn:rookery:held:0"));
    let mut held = held.filter_map(|it| Stanza::parse_trusted(it.text().into_owned().into()).ok());
    if held.any(|it| it.id.as_deref().unwrap_or_default() == id) {
        return Err(AdminError::refused(format!(
            "the message waits until {to} approves the sender's contact request; abuse.exempt lets a sender through"
        )));
    }
    Ok(())
}

/// Fails if a message is for a missing local account. This is for senders whose bounces the caller would not get.
pub(super) async fn check_recipient(cx: &OperationContext<'_>, stanza: &Stanza) -> AdminResult<()> {
    let (StanzaType::Message(_), Some(to)) = (stanza.kind, &stanza.to) else {
        return Ok(());
    };
    // An anonymous login has no account.
    let needs_account = (cx.node()?.hosts.get().get(to.domain())).is_some_and(|it| !it.anonymous);
    if needs_account && to.local().is_some() && !cx.accounts.exists(to.bare_str()).await? {
        return Err(
            ErrorCode::AccountNotFound.refuse(format!("there is no account {}", to.bare_str()))
        );
    }
    Ok(())
}

async fn route(cx: &OperationContext<'_>, from: &BareJid, stanza: Stanza) -> AdminResult<Sent> {
    let id = stanza.id.as_deref().unwrap_or_default().to_owned();
    if from.local().is_none() {
        let host = cx.host(from.as_str())?;
        let stanza = stanza.with_from(host.to_jid());
        if rookery_delivery::is_reload_notice(&stanza) {
            return Err(AdminError::invalid("xml", "is reserved for the server"));
        }
        check_recipient(cx, &stanza).await?;
        cx.send_without_session(host.as_str(), stanza).await?;
        return Ok(Sent {
            id,
            replies: Vec::new(),
        });
    }
    let message_to = stanza
        .to
        .as_ref()
        .map(Jid::bare)
        .filter(|_| matches!(stanza.kind, StanzaType::Message(_)));
    let replies = send_for_user(cx, from, stanza).await?;
    check_no_error(&replies)?;
    if let Some(to) = message_to {
        check_not_held(cx, from, &to, &id).await?;
    }
    let replies = replies.iter().map(|reply| {
        let mut xml = Vec::new();
        reply.write(&mut xml);
        String::from_utf8_lossy(&xml).into_owned()
    });
    Ok(Sent {
        id,
        replies: replies.collect(),
    })
}
