//! Decodes peer messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rookery_delivery::{
    AccountToSessionMessage, BatchRejectReason, BindParams, BoundResource, ClientStanza,
    FederationBlockUpdate, PeerMessage, ReturnedPeerMessages, RoutedPayload, SessionCloseReason,
    SessionDelivery, SessionId, SessionKey, SessionRegistration, SessionToAccountMessage,
    UndeliveredStanzaRecovery, UnprocessedPeerMessageRef,
};
use rookery_stanza::payload::archive::{
    ArchiveMetadata, ArchivedMessageIdAndTime, FirstAndLastMessage,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{
    BareJid, ClientId, Jid, PayloadName, Stanza, StanzaDedupId, StanzaError, StanzaType,
    StoredMessageId, ns,
};
use rookery_wire::forwarding as wire;
use rookery_xml::{Element, StreamNamespaces, XmlLimits};
use wire::from_session::Said as FromSessionEvent;
use wire::peer_message::Content as WireContent;
use wire::to_session::Said as ToSessionEvent;

/// No parser limits: the sending node has already enforced them.
const NO_LIMITS: XmlLimits = XmlLimits {
    max_stanza_bytes: usize::MAX,
    max_depth: usize::MAX,
    max_attributes: usize::MAX,
    max_namespaces: usize::MAX,
    max_name_bytes: usize::MAX,
};

/// A decoded peer message.
#[derive(Debug)]
pub struct DecodedPeerMessage {
    /// The message from the other node.
    pub message: PeerMessage,
    /// Whether the sending node is holding back a client's XEP-0198 acknowledgement until this
    /// message is delivered, stored or bounced.
    pub is_awaited: bool,
    /// The time of the event on the sending node that caused this message, usually the arrival of a stanza.
    pub since: Instant,
}

/// A peer message cannot be decoded. Names the invalid part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message from another node has a missing or invalid {0}")]
pub struct PeerMessageDecodeError(pub &'static str);

/// Decodes a peer message that was received at `now`.
///
/// # Errors
/// When a part is missing or invalid.
pub fn decode(
    message: wire::PeerMessage,
    now: Instant,
) -> Result<DecodedPeerMessage, PeerMessageDecodeError> {
    let content = message.content.ok_or(PeerMessageDecodeError("content"))?;
    Ok(DecodedPeerMessage {
        message: content_of(content, now)?,
        is_awaited: !message.unawaited,
        since: instant_before(now, message.age),
    })
}

fn content_of(content: WireContent, now: Instant) -> Result<PeerMessage, PeerMessageDecodeError> {
    Ok(match content {
        WireContent::Stanza(single) => {
            let ingress = single.ingress.map(ingress);
            let stanza = stanza(single.stanza)?;
            if single.notice {
                PeerMessage::Notice(FederationBlockUpdate::from_stanza(stanza))
            } else if single.for_service {
                PeerMessage::ForService(stanza, ingress)
            } else {
                PeerMessage::Stanzas(RoutedPayload::One(stanza, ingress))
            }
        }
        WireContent::FanOut(many) => PeerMessage::Stanzas(RoutedPayload::Many(
            stanza(many.stanza)?,
            addresses(&many.to)?,
        )),
        WireContent::Probe(probe) if probe.flush => PeerMessage::Flush,
        WireContent::Probe(probe) => PeerMessage::Stanzas(RoutedPayload::Probe(
            address(&probe.from)?,
            addresses(&probe.to)?,
        )),
        WireContent::FromSession(from) => {
            let said = from
                .said
                .ok_or(PeerMessageDecodeError("event from a session"))?;
            PeerMessage::FromSession(session(from.session)?, decode_from_session(said, now)?)
        }
        WireContent::ToSession(to) => {
            let heard = to
                .said
                .ok_or(PeerMessageDecodeError("event for a session"))?;
            PeerMessage::ToSession(session(to.session)?, decode_to_session(heard, now)?)
        }
        WireContent::Register(it) => {
            let sessions = it.sessions.into_iter().map(registration);
            PeerMessage::Register(account(&it.account)?, sessions.collect::<Result<_, _>>()?)
        }
        WireContent::AskToRegister(it) => PeerMessage::AskToRegister(account(&it)?),
        WireContent::Recall(it) => PeerMessage::Recall(account(&it)?),
        WireContent::Returned(it) => PeerMessage::Returned(ReturnedPeerMessages {
            key: account(&it.account)?,
            unprocessed: it.unbegun.into_iter().map(decode_unprocessed).collect(),
            last_examined: it.upto,
        }),
        WireContent::CloseAccount(it) => {
            PeerMessage::CloseAccount(account(&it.account)?, close(it.why))
        }
    })
}

fn registration(it: wire::Registration) -> Result<SessionRegistration, PeerMessageDecodeError> {
    Ok(SessionRegistration {
        key: session(it.session)?,
        state: copy_bytes(&it.state),
        unconfirmed: it.unconfirmed.into_iter().map(row).collect(),
        confirmed: it.confirmed.into_iter().map(row).collect(),
        is_suspended: it.suspended,
    })
}

fn decode_unprocessed(it: wire::Unprocessed) -> UnprocessedPeerMessageRef {
    UnprocessedPeerMessageRef {
        number: it.number,
        items: it.items,
    }
}

fn ingress(id: wire::IngressId) -> StanzaDedupId {
    StanzaDedupId {
        session: id.session,
        count: id.count,
    }
}

fn decode_from_session(
    said: FromSessionEvent,
    now: Instant,
) -> Result<SessionToAccountMessage, PeerMessageDecodeError> {
    Ok(match said {
        FromSessionEvent::Bind(terms) => SessionToAccountMessage::Bind(BindParams {
            connected_at: terms.connected,
            credential_version: terms.credential_version,
            client: client(&terms.client)?,
            carbons: terms.carbons,
            archive: terms.archive,
        }),
        FromSessionEvent::Submit(batch) => {
            let mut ids = batch.ingress.into_iter().map(ingress);
            let sent = batch.stanzas.into_iter().map(|it| {
                Ok(ClientStanza {
                    stanza: stanza(Some(it))?,
                    ingress: ids.next().filter(|id| id.count > 0),
                })
            });
            SessionToAccountMessage::Submit(sent.collect::<Result<_, _>>()?)
        }
        FromSessionEvent::Unbind(batch) => SessionToAccountMessage::Unbind(deliveries(batch, now)?),
        FromSessionEvent::Confirmed(rows) => {
            SessionToAccountMessage::Confirmed(rows.rows.into_iter().map(row).collect())
        }
        FromSessionEvent::Detached(batch) => {
            SessionToAccountMessage::Detached(deliveries(batch, now)?)
        }
        FromSessionEvent::Active(active) => SessionToAccountMessage::Connected(state(active)),
        FromSessionEvent::RefusedBusy(batch) => {
            SessionToAccountMessage::Refused(BatchRejectReason::Busy, deliveries(batch, now)?)
        }
        FromSessionEvent::RefusedGone(batch) => {
            SessionToAccountMessage::Refused(BatchRejectReason::Gone, deliveries(batch, now)?)
        }
        FromSessionEvent::Queued(bytes) => {
            SessionToAccountMessage::Queued(usize::try_from(bytes).unwrap_or(usize::MAX))
        }
        FromSessionEvent::Suspend(_) => SessionToAccountMessage::Suspend,
    })
}

fn decode_to_session(
    heard: ToSessionEvent,
    now: Instant,
) -> Result<AccountToSessionMessage, PeerMessageDecodeError> {
    Ok(match heard {
        ToSessionEvent::Bound(bound) => AccountToSessionMessage::Bound(Ok(BoundResource {
            jid: address(&bound.jid)?,
            archive: bound.archive.map(archive).transpose()?,
        })),
        ToSessionEvent::NotBound(error) => {
            let namespaces = StreamNamespaces::with_default(ns::CLIENT);
            let error = Element::parse(&error, &namespaces, &NO_LIMITS);
            let error = error.map_err(|_| PeerMessageDecodeError("stanza error"))?;
            AccountToSessionMessage::Bound(Err(StanzaError::parse(&error)))
        }
        ToSessionEvent::Deliver(batch) => AccountToSessionMessage::Deliver(deliveries(batch, now)?),
        ToSessionEvent::Close(why) => AccountToSessionMessage::Close(close(why)),
        ToSessionEvent::Released(_) => AccountToSessionMessage::Released,
        ToSessionEvent::State(state) => AccountToSessionMessage::State(copy_bytes(&state)),
        ToSessionEvent::Suspended(_) => AccountToSessionMessage::Suspended,
    })
}

fn deliveries(
    batch: wire::Deliveries,
    now: Instant,
) -> Result<Vec<SessionDelivery>, PeerMessageDecodeError> {
    let delivery = |delivery: wire::Delivery| {
        Ok(SessionDelivery {
            stanza: stanza(delivery.stanza)?,
            recovery: match (delivery.row, delivery.copy) {
                (Some(owed), _) => UndeliveredStanzaRecovery::Log(row(owed)),
                (None, true) => match delivery.copied.map(row) {
                    Some(copied) if delivery.repeated => {
                        UndeliveredStanzaRecovery::RepeatedCopy(copied)
                    }
                    copied => UndeliveredStanzaRecovery::Copy(copied),
                },
                (None, false) => delivery.occupant.map(row).map_or(
                    UndeliveredStanzaRecovery::unstored(delivery.digest),
                    UndeliveredStanzaRecovery::Occupant,
                ),
            },
            since: delivery.age.map(|age| instant_before(now, age)),
        })
    };
    batch.deliveries.into_iter().map(delivery).collect()
}

/// Decodes a stanza from its protobuf form.
fn stanza(written: Option<wire::Stanza>) -> Result<Stanza, PeerMessageDecodeError> {
    let written = written.ok_or(PeerMessageDecodeError("stanza"))?;
    let number = usize::try_from(written.kind).unwrap_or(usize::MAX);
    let kind = *StanzaType::ALL
        .get(number)
        .ok_or(PeerMessageDecodeError("kind of stanza"))?;
    let names = written.children.iter().map(|child| {
        let range = child.begin as usize..child.end as usize;
        Ok(PayloadName::new(
            text(&child.namespace)?,
            text(&child.name)?,
            range,
        ))
    });
    let names = names.collect::<Result<Vec<_>, PeerMessageDecodeError>>()?;
    let (attributes, payload) = (
        copy_bytes(&written.attributes),
        copy_bytes(&written.payload),
    );
    let address = |jid: &Bytes| (!jid.is_empty()).then(|| address(jid)).transpose();
    let word = |word: Option<Bytes>| word.map(|word| text(&word).map(Arc::from)).transpose();
    let mut stanza = Stanza::of_parts(kind, attributes, payload, names);
    stanza.from = address(&written.from)?;
    stanza.to = address(&written.to)?;
    stanza.id = word(written.id)?;
    stanza.lang = word(written.lang)?;
    Ok(stanza)
}

/// Copies the bytes, so that a stanza queued for a slow client does not keep the whole batch in memory.
fn copy_bytes(bytes: &Bytes) -> Bytes {
    if bytes.is_empty() {
        return Bytes::new();
    }
    Bytes::copy_from_slice(bytes)
}

fn text(bytes: &Bytes) -> Result<&str, PeerMessageDecodeError> {
    std::str::from_utf8(bytes).map_err(|_| PeerMessageDecodeError("address"))
}

fn address(bytes: &Bytes) -> Result<Jid, PeerMessageDecodeError> {
    Jid::parse(text(bytes)?).map_err(|_| PeerMessageDecodeError("address"))
}

fn addresses(list: &[Bytes]) -> Result<Vec<Jid>, PeerMessageDecodeError> {
    list.iter().map(address).collect()
}

fn account(bytes: &Bytes) -> Result<BareJid, PeerMessageDecodeError> {
    BareJid::parse(text(bytes)?).map_err(|_| PeerMessageDecodeError("account"))
}

fn session(session: Option<wire::SessionKey>) -> Result<SessionKey, PeerMessageDecodeError> {
    let session = session.ok_or(PeerMessageDecodeError("session"))?;
    Ok(SessionKey {
        jid: address(&session.jid)?,
        id: SessionId(session.id),
    })
}

fn client(bytes: &Bytes) -> Result<Option<ClientId>, PeerMessageDecodeError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let id = <[u8; 16]>::try_from(&**bytes).map_err(|_| PeerMessageDecodeError("client"))?;
    Ok(Some(ClientId::new(id)))
}

fn row(row: wire::RowId) -> StoredMessageId {
    StoredMessageId::from_halves(row.order, row.salt)
}

fn archive(archive: wire::Archive) -> Result<ArchiveMetadata, PeerMessageDecodeError> {
    let mark = |mark: wire::Mark| ArchivedMessageIdAndTime {
        id: mark.id.into(),
        timestamp: mark.timestamp,
    };
    let extent = match (archive.start, archive.end) {
        (Some(start), Some(end)) => Some(FirstAndLastMessage {
            start: mark(start),
            end: mark(end),
        }),
        (None, None) => None,
        _ => return Err(PeerMessageDecodeError("archive")),
    };
    Ok(ArchiveMetadata { extent })
}

fn state(active: bool) -> ClientState {
    if active {
        ClientState::Active
    } else {
        ClientState::Inactive
    }
}

/// Decodes the reason for closing a session. A reason that only a later version knows becomes an internal error.
fn close(why: i32) -> SessionCloseReason {
    match wire::Close::try_from(why) {
        Ok(wire::Close::Conflict) => SessionCloseReason::Conflict,
        Ok(wire::Close::NotAuthorized) => SessionCloseReason::NotAuthorized,
        Ok(wire::Close::SystemShutdown) => SessionCloseReason::SystemShutdown,
        Ok(wire::Close::SlowConsumer) => SessionCloseReason::SlowConsumer,
        Ok(wire::Close::Moved) => SessionCloseReason::Moved,
        Ok(wire::Close::Internal | wire::Close::Unspecified) | Err(_) => {
            SessionCloseReason::Internal
        }
    }
}

/// Returns the time `age` microseconds before `now`. Falls back to `now` if an `Instant` cannot go
/// back that far.
fn instant_before(now: Instant, age: u64) -> Instant {
    now.checked_sub(Duration::from_micros(age)).unwrap_or(now)
}
