//! Peer messages are read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rookery_delivery::{
    BindTerms, BoundResource, Close, Custody, Delivery, FromSession, Notice, PeerMessage, Refusal,
    Registration, Returned, Sent, SessionId, SessionKey, Stanzas, ToSession, Unprocessed,
};
use rookery_stanza::payload::archive::{Extent, Mark, Metadata};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{
    BareJid, ClientId, IngressId, Jid, Kind, PayloadName, RowId, Stanza, StanzaError, ns,
};
use rookery_wire::forwarding as wire;
use rookery_xml::{Element, Limits, StreamNamespaces};
use wire::from_session::Said;
use wire::peer_message::Content as Written;
use wire::to_session::Said as Heard;

/// What a node has passed the limits of before.
const TRUSTED: Limits = Limits {
    max_stanza_bytes: usize::MAX,
    max_depth: usize::MAX,
    max_attributes: usize::MAX,
    max_namespaces: usize::MAX,
    max_name_bytes: usize::MAX,
};

/// A peer message that was read.
#[derive(Debug)]
pub struct Opened {
    /// What it says.
    pub message: PeerMessage,
    /// Whether somebody is told when it is settled.
    pub is_awaited: bool,
    /// When a server has read what caused it.
    pub since: Instant,
}

/// A peer message that makes no sense: what of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a peer message between nodes has no readable {0}")]
pub struct Unreadable(pub &'static str);

/// Reads a peer message that comes now.
///
/// # Errors
/// When it makes no sense.
pub fn open(message: wire::PeerMessage, now: Instant) -> Result<Opened, Unreadable> {
    let content = message.content.ok_or(Unreadable("content"))?;
    Ok(Opened {
        message: content_of(content, now)?,
        is_awaited: !message.unawaited,
        since: before(now, message.age),
    })
}

fn content_of(content: Written, now: Instant) -> Result<PeerMessage, Unreadable> {
    Ok(match content {
        Written::Stanza(single) => {
            let ingress = single.ingress.map(ingress);
            let stanza = stanza(single.stanza)?;
            if single.notice {
                PeerMessage::Notice(Notice::from_stanza(stanza))
            } else if single.for_service {
                PeerMessage::ForService(stanza, ingress)
            } else {
                PeerMessage::Stanzas(Stanzas::One(stanza, ingress))
            }
        }
        Written::FanOut(many) => {
            PeerMessage::Stanzas(Stanzas::Many(stanza(many.stanza)?, addresses(&many.to)?))
        }
        Written::Probe(probe) if probe.flush => PeerMessage::Flush,
        Written::Probe(probe) => {
            PeerMessage::Stanzas(Stanzas::Probe(address(&probe.from)?, addresses(&probe.to)?))
        }
        Written::FromSession(from) => {
            let said = from.said.ok_or(Unreadable("word of a session"))?;
            PeerMessage::FromSession(session(from.session)?, said_of(said, now)?)
        }
        Written::ToSession(to) => {
            let heard = to.said.ok_or(Unreadable("word to a session"))?;
            PeerMessage::ToSession(session(to.session)?, heard_of(heard, now)?)
        }
        Written::Register(it) => {
            let sessions = it.sessions.into_iter().map(registration);
            PeerMessage::Register(account(&it.account)?, sessions.collect::<Result<_, _>>()?)
        }
        Written::AskToRegister(it) => PeerMessage::AskToRegister(account(&it)?),
        Written::Recall(it) => PeerMessage::Recall(account(&it)?),
        Written::Returned(it) => PeerMessage::Returned(Returned {
            key: account(&it.account)?,
            unbegun: it.unbegun.into_iter().map(unbegun).collect(),
            upto: it.upto,
        }),
        Written::CloseAccount(it) => {
            PeerMessage::CloseAccount(account(&it.account)?, close(it.why))
        }
    })
}

fn registration(it: wire::Registration) -> Result<Registration, Unreadable> {
    Ok(Registration {
        key: session(it.session)?,
        state: own(&it.state),
        unconfirmed: it.unconfirmed.into_iter().map(row).collect(),
        confirmed: it.confirmed.into_iter().map(row).collect(),
        is_suspended: it.suspended,
    })
}

fn unbegun(it: wire::Unprocessed) -> Unprocessed {
    Unprocessed {
        number: it.number,
        items: it.items,
    }
}

fn ingress(id: wire::IngressId) -> IngressId {
    IngressId {
        session: id.session,
        count: id.count,
    }
}

fn said_of(said: Said, now: Instant) -> Result<FromSession, Unreadable> {
    Ok(match said {
        Said::Bind(terms) => FromSession::Bind(BindTerms {
            connected: terms.connected,
            client: client(&terms.client)?,
            carbons: terms.carbons,
            archive: terms.archive,
        }),
        Said::Submit(batch) => {
            let mut ids = batch.ingress.into_iter().map(ingress);
            let sent = batch.stanzas.into_iter().map(|it| {
                Ok(Sent {
                    stanza: stanza(Some(it))?,
                    ingress: ids.next().filter(|id| id.count > 0),
                })
            });
            FromSession::Submit(sent.collect::<Result<_, _>>()?)
        }
        Said::Unbind(batch) => FromSession::Unbind(deliveries(batch, now)?),
        Said::Confirmed(rows) => FromSession::Confirmed(rows.rows.into_iter().map(row).collect()),
        Said::Detached(batch) => FromSession::Detached(deliveries(batch, now)?),
        Said::Active(active) => FromSession::Connected(state(active)),
        Said::RefusedBusy(batch) => FromSession::Refused(Refusal::Busy, deliveries(batch, now)?),
        Said::RefusedGone(batch) => FromSession::Refused(Refusal::Gone, deliveries(batch, now)?),
        Said::Queued(bytes) => FromSession::Queued(usize::try_from(bytes).unwrap_or(usize::MAX)),
        Said::Suspend(_) => FromSession::Suspend,
    })
}

fn heard_of(heard: Heard, now: Instant) -> Result<ToSession, Unreadable> {
    Ok(match heard {
        Heard::Bound(bound) => ToSession::Bound(Ok(BoundResource {
            jid: address(&bound.jid)?,
            archive: bound.archive.map(archive).transpose()?,
        })),
        Heard::NotBound(error) => {
            let namespaces = StreamNamespaces::with_default(ns::CLIENT);
            let error = Element::parse(&error, &namespaces, &TRUSTED);
            let error = error.map_err(|_| Unreadable("stanza error"))?;
            ToSession::Bound(Err(StanzaError::parse(&error)))
        }
        Heard::Deliver(batch) => ToSession::Deliver(deliveries(batch, now)?),
        Heard::Close(why) => ToSession::Close(close(why)),
        Heard::Released(_) => ToSession::Released,
        Heard::State(state) => ToSession::State(own(&state)),
        Heard::Suspended(_) => ToSession::Suspended,
    })
}

fn deliveries(batch: wire::Deliveries, now: Instant) -> Result<Vec<Delivery>, Unreadable> {
    let delivery = |delivery: wire::Delivery| {
        Ok(Delivery {
            stanza: stanza(delivery.stanza)?,
            custody: match (delivery.row, delivery.copy) {
                (Some(owed), _) => Custody::Log(row(owed)),
                (None, true) => match delivery.copied.map(row) {
                    Some(copied) if delivery.repeated => Custody::RepeatedCopy(copied),
                    copied => Custody::Copy(copied),
                },
                (None, false) => Custody::Session,
            },
            since: delivery.age.map(|age| before(now, age)),
        })
    };
    batch.deliveries.into_iter().map(delivery).collect()
}

/// Reads a stanza.
fn stanza(written: Option<wire::Stanza>) -> Result<Stanza, Unreadable> {
    let written = written.ok_or(Unreadable("stanza"))?;
    let number = usize::try_from(written.kind).unwrap_or(usize::MAX);
    let kind = *Kind::ALL.get(number).ok_or(Unreadable("kind of stanza"))?;
    let names = written.children.iter().map(|child| {
        let range = child.begin as usize..child.end as usize;
        Ok(PayloadName::new(
            text(&child.namespace)?,
            text(&child.name)?,
            range,
        ))
    });
    let names = names.collect::<Result<Vec<_>, Unreadable>>()?;
    let (attributes, payload) = (own(&written.attributes), own(&written.payload));
    let address = |jid: &Bytes| (!jid.is_empty()).then(|| address(jid)).transpose();
    let word = |word: Option<Bytes>| word.map(|word| text(&word).map(Arc::from)).transpose();
    let mut stanza = Stanza::of_parts(kind, attributes, payload, names);
    stanza.from = address(&written.from)?;
    stanza.to = address(&written.to)?;
    stanza.id = word(written.id)?;
    stanza.lang = word(written.lang)?;
    Ok(stanza)
}

/// The same bytes in memory of their own: one that waits long for its client shall not keep a whole batch.
fn own(bytes: &Bytes) -> Bytes {
    if bytes.is_empty() {
        return Bytes::new();
    }
    Bytes::copy_from_slice(bytes)
}

fn text(bytes: &Bytes) -> Result<&str, Unreadable> {
    std::str::from_utf8(bytes).map_err(|_| Unreadable("address"))
}

fn address(bytes: &Bytes) -> Result<Jid, Unreadable> {
    Jid::parse(text(bytes)?).map_err(|_| Unreadable("address"))
}

fn addresses(list: &[Bytes]) -> Result<Vec<Jid>, Unreadable> {
    list.iter().map(address).collect()
}

fn account(bytes: &Bytes) -> Result<BareJid, Unreadable> {
    BareJid::parse(text(bytes)?).map_err(|_| Unreadable("account"))
}

fn session(session: Option<wire::SessionKey>) -> Result<SessionKey, Unreadable> {
    let session = session.ok_or(Unreadable("session"))?;
    Ok(SessionKey {
        jid: address(&session.jid)?,
        id: SessionId(session.id),
    })
}

fn client(bytes: &Bytes) -> Result<Option<ClientId>, Unreadable> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let id = <[u8; 16]>::try_from(&**bytes).map_err(|_| Unreadable("client"))?;
    Ok(Some(ClientId::new(id)))
}

fn row(row: wire::RowId) -> RowId {
    RowId::from_halves(row.order, row.salt)
}

fn archive(archive: wire::Archive) -> Result<Metadata, Unreadable> {
    let mark = |mark: wire::Mark| Mark {
        id: mark.id.into(),
        timestamp: mark.timestamp,
    };
    let extent = match (archive.start, archive.end) {
        (Some(start), Some(end)) => Some(Extent {
            start: mark(start),
            end: mark(end),
        }),
        (None, None) => None,
        _ => return Err(Unreadable("archive")),
    };
    Ok(Metadata { extent })
}

fn state(active: bool) -> ClientState {
    if active {
        ClientState::Active
    } else {
        ClientState::Inactive
    }
}

/// A reason that a later version has is a mistake of the server for this one.
fn close(why: i32) -> Close {
    match wire::Close::try_from(why) {
        Ok(wire::Close::Conflict) => Close::Conflict,
        Ok(wire::Close::NotAuthorized) => Close::NotAuthorized,
        Ok(wire::Close::SystemShutdown) => Close::SystemShutdown,
        Ok(wire::Close::SlowConsumer) => Close::SlowConsumer,
        Ok(wire::Close::Moved) => Close::Moved,
        Ok(wire::Close::Internal | wire::Close::Unspecified) | Err(_) => Close::Internal,
    }
}

/// So many microseconds before now; now when that is before this machine was started.
fn before(now: Instant, age: u64) -> Instant {
    now.checked_sub(Duration::from_micros(age)).unwrap_or(now)
}
