//! An account's unfinished work: notifications that no service has taken, and failed reads and writes of the store.
//!
//! The account repeats it at its deadlines. A home that closes passes it on to the next one in a *handover*, which is an
//! IQ result, so that it cannot bounce and release 0.2.0 ignores it.

use std::collections::BTreeMap;

use bytes::Bytes;
use data_encoding::BASE64;
use prost::Message;
use rookery_stanza::{BareJid, IqType, Stanza, StanzaDedupId};
use rookery_xml::Element;

use super::background_writes::WriteRecord;
use super::effect::{AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects};
use super::push::PushHandoverRecord;
use super::{Account, AccountInput, AccountInputContext};

const NAMESPACE: &str = "urn:rookery:handover:0";

/// Marks a handover in its ingress id, which no sender can choose.
const NO_SESSION: u64 = u64::MAX;

#[derive(Clone, PartialEq, Message)]
struct HandoverRecord {
    #[prost(message, optional, tag = "1")]
    push: Option<PushHandoverRecord>,
    #[prost(message, repeated, tag = "2")]
    writes: Vec<WriteRecord>,
    /// The positions in rooms that could not be stored, because the subscriptions could not be read.
    #[prost(btree_map = "fixed64, uint64", tag = "3")]
    room_confirmations: BTreeMap<u64, u64>,
}

impl AccountInput {
    /// The input that gives an account the result of [`Account::handover`].
    pub fn handover(account: &BareJid, work: &[u8]) -> Self {
        let payload = Element::new("handover", NAMESPACE).with_text(BASE64.encode(work));
        let stanza = Stanza::iq(IqType::Result, "handover").with_payload(payload);
        let stanza = stanza.with_from(account.to_jid()).with_to(account.to_jid());
        Self::Received(stanza, Some(StanzaDedupId::of_redelivery(NO_SESSION, 0)))
    }

    /// Whether [`Self::handover`] has made this input.
    pub fn is_handover(&self) -> bool {
        matches!(self, Self::Received(_, ingress) if is_handover(*ingress))
    }

    /// The work that [`Self::handover`] has put into this input.
    pub(super) fn handover_work(&self) -> Option<Bytes> {
        match self {
            Self::Received(stanza, _) if self.is_handover() => work_in(stanza),
            _ => None,
        }
    }
}

fn work_in(handover: &Stanza) -> Option<Bytes> {
    let text = handover.child_text("handover", NAMESPACE).ok()??;
    BASE64.decode(text.as_bytes()).ok().map(Bytes::from)
}

pub(super) fn is_handover(ingress: Option<StanzaDedupId>) -> bool {
    ingress.and_then(StanzaDedupId::redelivery_session) == Some(NO_SESSION)
}

impl Account {
    /// When the account needs an [`AccountInput::DeadlinePassed`], in unix milliseconds. Until then it has unfinished work.
    pub fn deadline(&self) -> Option<u64> {
        if !self.is_loaded() && self.push.has_waiting() {
            return Some(0);
        }
        self.push
            .deadline()
            .into_iter()
            .chain(self.records.deadline())
            .chain(self.owed.deadline())
            .min()
    }

    pub(super) fn deadline_passed(
        &mut self,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        self.repeat_notifications(cx, step);
        self.owed.deadline_passed(cx.now);
        if self.records.deadline().is_some_and(|it| it <= cx.now) {
            self.repeat_writes(step);
        }
    }

    pub(super) fn repeat_writes(&mut self, step: &mut AccountInputOutcome) {
        for update in self.records.take_retries(&self.jid) {
            step.write(StoreOperationWithEffects::new(AccountStoreOperation::Data(
                Box::new(update),
            )));
        }
    }

    /// Serialises the unfinished work of a home that closes, if it has any.
    pub fn handover(&self) -> Option<Bytes> {
        let (writes, room_confirmations) = (self.records.handover(), self.rooms.handover());
        let has_push = self.push.has_waiting() || self.push.deadline().is_some();
        if writes.is_empty() && room_confirmations.is_empty() && !has_push {
            return None;
        }
        // One of the writes may hold the positions, and the next home has already read the store.
        let push = self.push.handover();
        let record = HandoverRecord {
            push,
            writes,
            room_confirmations,
        };
        Some(record.encode_to_vec().into())
    }

    pub(super) fn take_over(
        &mut self,
        handover: &Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        step.next_effects().ignore(handover);
        let Some(record) = work_in(handover).and_then(|it| HandoverRecord::decode(it).ok()) else {
            return tracing::error!(account = %self.jid, "cannot decode the unfinished work of the account's previous home");
        };
        if let Some(push) = record.push {
            self.push.take_over(push, cx.now);
        }
        self.rooms.take_over(record.room_confirmations, step);
        self.records.take_over(record.writes, cx.now);
        if self.records.deadline().is_some() {
            self.repeat_writes(step);
        }
    }
}
