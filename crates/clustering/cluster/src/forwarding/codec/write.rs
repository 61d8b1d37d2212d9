//! Encodes peer messages.

use std::ops::Range;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use rookery_delivery::{
    AccountToSessionMessage, BatchRejectReason, ClientStanza, FlowControlPermit, PeerEnvelope,
    PeerMessage, RoutedPayload, SessionCloseReason, SessionDelivery, SessionKey,
    SessionRegistration, SessionToAccountMessage, UndeliveredStanzaRecovery,
    UnprocessedPeerMessageRef,
};
use rookery_stanza::payload::archive::{ArchiveMetadata, ArchivedMessageIdAndTime};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{
    BareJid, Jid, PayloadName, Stanza, StanzaDedupId, StanzaType, StoredMessageId, ns,
};
use rookery_telemetry::TraceSpan;
use rookery_wire::forwarding as wire;
use wire::from_session::Said as FromSessionEvent;
use wire::peer_message::Content as WireContent;
use wire::to_session::Said as ToSessionEvent;

/// Size of the buffers that a batch is encoded into.
const BUFFER_BYTES: usize = 16 << 10;

/// Encodes the deduplication id of each stanza in a batch; empty if no stanza has one.
fn ingress_of(batch: &[ClientStanza]) -> Vec<wire::IngressId> {
    let ids = batch.iter().map(|sent| sent.ingress.map(encode_ingress));
    if ids.clone().all(|id| id.is_none()) {
        return Vec::new();
    }
    ids.map(Option::unwrap_or_default).collect()
}

fn encode_ingress(id: StanzaDedupId) -> wire::IngressId {
    wire::IngressId {
        session: id.session,
        count: id.count,
    }
}

/// Encodes peer messages. Their strings are packed into a few shared buffers.
#[derive(Debug)]
pub struct PeerMessageEncoder {
    now: Instant,
    texts: BytesMut,
}

// === impl PeerMessageEncoder ===

impl PeerMessageEncoder {
    /// Creates an encoder. It encodes each timestamp as the time elapsed between that timestamp and `now`.
    pub fn new(now: Instant) -> Self {
        Self {
            now,
            texts: BytesMut::new(),
        }
    }

    /// Updates the encoder's current time. Each timestamp is encoded as its age relative to `now`.
    pub fn set_send_time(&mut self, now: Instant) {
        self.now = now;
    }

    /// Encodes a peer message as protobuf.
    pub fn write(&mut self, envelope: &PeerEnvelope) -> wire::PeerMessage {
        let permit = envelope.permit.as_ref();
        wire::PeerMessage {
            unawaited: permit.is_some_and(|permit| !permit.is_awaited()),
            age: permit.map_or(0, |permit| self.age(permit.since())),
            traceparent: permit
                .and_then(FlowControlPermit::span)
                .map(TraceSpan::traceparent)
                .unwrap_or_default(),
            content: Some(self.content(&envelope.message)),
        }
    }

    fn content(&mut self, message: &PeerMessage) -> WireContent {
        match message {
            PeerMessage::Stanzas(RoutedPayload::One(stanza, ingress))
            | PeerMessage::ForService(stanza, ingress) => WireContent::Stanza(wire::Single {
                stanza: Some(self.stanza(stanza)),
                ingress: ingress.map(encode_ingress),
                for_service: matches!(message, PeerMessage::ForService(..)),
                notice: false,
            }),
            PeerMessage::Notice(notice) => WireContent::Stanza(wire::Single {
                stanza: Some(self.stanza(&notice.to_stanza())),
                notice: true,
                ..wire::Single::default()
            }),
            PeerMessage::Stanzas(RoutedPayload::Many(stanza, to)) => {
                WireContent::FanOut(wire::FanOut {
                    stanza: Some(self.stanza(stanza)),
                    to: self.addresses(to),
                })
            }
            PeerMessage::Stanzas(RoutedPayload::Probe(from, to)) => {
                WireContent::Probe(wire::Probe {
                    from: self.text(from.as_str()),
                    to: self.addresses(to),
                    flush: false,
                })
            }
            PeerMessage::Flush => WireContent::Probe(wire::Probe {
                from: self.text(crate::forwarding::probing::PROBE_SENDER),
                to: Vec::new(),
                flush: true,
            }),
            PeerMessage::FromSession(key, body) => WireContent::FromSession(wire::FromSession {
                session: Some(self.session(key)),
                said: Some(self.encode_from_session(body)),
            }),
            PeerMessage::ToSession(session, heard) => WireContent::ToSession(wire::ToSession {
                session: Some(self.session(session)),
                said: Some(self.encode_to_session(heard)),
            }),
            PeerMessage::Register(account, sessions) => WireContent::Register(wire::Register {
                account: self.account(account),
                sessions: sessions.iter().map(|it| self.registration(it)).collect(),
            }),
            PeerMessage::AskToRegister(account) => {
                WireContent::AskToRegister(self.account(account))
            }
            PeerMessage::Recall(account) => WireContent::Recall(self.account(account)),
            PeerMessage::Returned(back) => WireContent::Returned(wire::Returned {
                account: self.account(&back.key),
                unbegun: back.unprocessed.iter().map(encode_unprocessed).collect(),
                upto: back.last_examined,
            }),
            PeerMessage::CloseAccount(account, why) => {
                WireContent::CloseAccount(wire::CloseAccount {
                    account: self.account(account),
                    why: close(*why).into(),
                })
            }
        }
    }

    fn registration(&mut self, session: &SessionRegistration) -> wire::Registration {
        wire::Registration {
            session: Some(self.session(&session.key)),
            state: session.state.clone(),
            unconfirmed: session.unconfirmed.iter().copied().map(row).collect(),
            confirmed: session.confirmed.iter().copied().map(row).collect(),
            suspended: session.is_suspended,
        }
    }

    fn encode_from_session(&mut self, said: &SessionToAccountMessage) -> FromSessionEvent {
        match said {
            SessionToAccountMessage::Bind(terms) => FromSessionEvent::Bind(wire::Bind {
                connected: terms.connected_at,
                credential_version: terms.credential_version,
                client: terms
                    .client
                    .map_or_else(Bytes::new, |client| Bytes::copy_from_slice(&client.bytes())),
                carbons: terms.carbons,
                archive: terms.archive,
            }),
            SessionToAccountMessage::Submit(batch) => FromSessionEvent::Submit(wire::Stanzas {
                stanzas: batch.iter().map(|sent| self.stanza(&sent.stanza)).collect(),
                ingress: ingress_of(batch),
            }),
            SessionToAccountMessage::Unbind(batch) => {
                FromSessionEvent::Unbind(self.deliveries(batch))
            }
            SessionToAccountMessage::Confirmed(rows) => FromSessionEvent::Confirmed(wire::Rows {
                rows: rows.iter().copied().map(row).collect(),
            }),
            SessionToAccountMessage::Detached(batch) => {
                FromSessionEvent::Detached(self.deliveries(batch))
            }
            SessionToAccountMessage::Connected(state) => {
                FromSessionEvent::Active(*state == ClientState::Active)
            }
            SessionToAccountMessage::Refused(BatchRejectReason::Busy, batch) => {
                FromSessionEvent::RefusedBusy(self.deliveries(batch))
            }
            SessionToAccountMessage::Refused(BatchRejectReason::Gone, batch) => {
                FromSessionEvent::RefusedGone(self.deliveries(batch))
            }
            SessionToAccountMessage::Queued(bytes) => {
                FromSessionEvent::Queued(u64::try_from(*bytes).unwrap_or(u64::MAX))
            }
            SessionToAccountMessage::Suspend => FromSessionEvent::Suspend(true),
        }
    }

    fn encode_to_session(&mut self, heard: &AccountToSessionMessage) -> ToSessionEvent {
        match heard {
            AccountToSessionMessage::Bound(Ok(bound)) => ToSessionEvent::Bound(wire::Bound {
                jid: self.text(bound.jid.as_str()),
                archive: bound.archive.as_ref().map(archive),
            }),
            AccountToSessionMessage::Bound(Err(error)) => {
                ToSessionEvent::NotBound(error.to_element().to_bytes(ns::CLIENT))
            }
            AccountToSessionMessage::Deliver(batch) => {
                ToSessionEvent::Deliver(self.deliveries(batch))
            }
            AccountToSessionMessage::Close(why) => ToSessionEvent::Close(close(*why).into()),
            AccountToSessionMessage::Released => ToSessionEvent::Released(true),
            AccountToSessionMessage::State(state) => ToSessionEvent::State(state.clone()),
            AccountToSessionMessage::Suspended => ToSessionEvent::Suspended(true),
        }
    }

    fn deliveries(&mut self, batch: &[SessionDelivery]) -> wire::Deliveries {
        let delivery = |delivery: &SessionDelivery| wire::Delivery {
            stanza: Some(self.stanza(&delivery.stanza)),
            row: delivery.recovery.row().map(row),
            copy: delivery.recovery.is_copy(),
            copied: match delivery.recovery {
                UndeliveredStanzaRecovery::Copy(copied) => copied.map(row),
                UndeliveredStanzaRecovery::RepeatedCopy(copied) => Some(row(copied)),
                UndeliveredStanzaRecovery::Session
                | UndeliveredStanzaRecovery::Unstored(_)
                | UndeliveredStanzaRecovery::Log(_)
                | UndeliveredStanzaRecovery::Occupant(_) => None,
            },
            repeated: matches!(
                delivery.recovery,
                UndeliveredStanzaRecovery::RepeatedCopy(_)
            ),
            digest: delivery.recovery.digest(),
            occupant: delivery.recovery.occupant_position().map(row),
            age: delivery.since.map(|since| self.age(since)),
        };
        wire::Deliveries {
            deliveries: batch.iter().map(delivery).collect(),
        }
    }

    fn session(&mut self, session: &SessionKey) -> wire::SessionKey {
        wire::SessionKey {
            jid: self.text(session.jid.as_str()),
            id: session.id.0,
        }
    }

    fn stanza(&mut self, stanza: &Stanza) -> wire::Stanza {
        let kind = StanzaType::ALL.iter().position(|kind| *kind == stanza.kind);
        let mut address = |jid: &Option<Jid>| {
            let jid = jid.as_ref();
            jid.map_or_else(Bytes::new, |jid| self.text(jid.as_str()))
        };
        wire::Stanza {
            kind: kind.map_or(u32::MAX, |kind| u32::try_from(kind).unwrap_or(u32::MAX)),
            from: address(&stanza.from),
            to: address(&stanza.to),
            id: stanza.id.as_ref().map(|id| self.text(id)),
            lang: stanza.lang.as_ref().map(|lang| self.text(lang)),
            attributes: stanza.attributes().clone(),
            payload: stanza.payload().clone(),
            children: stanza.names().iter().map(child).collect(),
        }
    }

    fn addresses(&mut self, addresses: &[Jid]) -> Vec<Bytes> {
        let addresses = addresses.iter().map(Jid::as_str);
        addresses.map(|address| self.text(address)).collect()
    }

    fn account(&mut self, account: &BareJid) -> Bytes {
        self.text(account.as_str())
    }

    fn text(&mut self, text: &str) -> Bytes {
        copy_to_buffer(&mut self.texts, text.as_bytes())
    }

    /// Microseconds elapsed since `since`.
    fn age(&self, since: Instant) -> u64 {
        let age = self.now.saturating_duration_since(since).as_micros();
        u64::try_from(age).unwrap_or(u64::MAX)
    }
}

fn encode_unprocessed(it: &UnprocessedPeerMessageRef) -> wire::Unprocessed {
    wire::Unprocessed {
        number: it.number,
        items: it.items.clone(),
    }
}

fn child(child: &PayloadName) -> wire::Child {
    let [namespace, name] = child.to_bytes();
    let Range { start, end } = child.range();
    let place = |place| u32::try_from(place).unwrap_or(u32::MAX);
    wire::Child {
        namespace,
        name,
        begin: place(start),
        end: place(end),
    }
}

/// Copies `bytes` into the encoder's shared buffer, and returns that slice of the buffer.
fn copy_to_buffer(block: &mut BytesMut, bytes: &[u8]) -> Bytes {
    if block.capacity() < bytes.len() {
        *block = BytesMut::with_capacity(BUFFER_BYTES.max(bytes.len()));
    }
    block.extend_from_slice(bytes);
    block.split().freeze()
}

fn row(row: StoredMessageId) -> wire::RowId {
    wire::RowId {
        order: row.order(),
        salt: row.salt(),
    }
}

fn archive(metadata: &ArchiveMetadata) -> wire::Archive {
    let mark = |mark: &ArchivedMessageIdAndTime| wire::Mark {
        id: mark.id.to_string(),
        timestamp: mark.timestamp,
    };
    let extent = metadata.extent.as_ref();
    wire::Archive {
        start: extent.map(|extent| mark(&extent.start)),
        end: extent.map(|extent| mark(&extent.end)),
    }
}

fn close(why: SessionCloseReason) -> wire::Close {
    match why {
        SessionCloseReason::Conflict => wire::Close::Conflict,
        // An administrator closes a session on its own node, so that reason needs no code.
        SessionCloseReason::NotAuthorized
        | SessionCloseReason::Administrator
        | SessionCloseReason::HostGone => wire::Close::NotAuthorized,
        SessionCloseReason::SystemShutdown => wire::Close::SystemShutdown,
        SessionCloseReason::SlowConsumer => wire::Close::SlowConsumer,
        SessionCloseReason::Internal => wire::Close::Internal,
        SessionCloseReason::Moved => wire::Close::Moved,
    }
}
