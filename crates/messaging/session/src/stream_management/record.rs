//! Serialisation of a session's stream management state.

use prost::Message;
use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::{Stanza, StoredMessageId};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use super::inbound::SavedInboundCounts;
use super::outbound::UnacknowledgedQueue;
use super::{
    EnabledSmState, InboundStanzaCounter, ResumptionId, SmResumptionState, StreamManagement,
    StreamManagementLimits, UnacknowledgedStanza,
};

#[derive(Clone, PartialEq, Message)]
struct StreamManagementProto {
    /// The counters, queue and resumption state; `None` if the client has not enabled stream management.
    #[prost(message, optional, tag = "1")]
    managed: Option<EnabledSmStateProto>,
}

#[derive(Clone, PartialEq, Message)]
struct EnabledSmStateProto {
    #[prost(message, optional, tag = "1")]
    resumption: Option<SmResumptionProto>,
    #[prost(uint64, tag = "2")]
    received: u64,
    #[prost(uint64, tag = "3")]
    settled: u64,
    #[prost(uint64, repeated, tag = "4")]
    ahead: Vec<u64>,
    #[prost(uint64, tag = "5")]
    asked: u64,
    #[prost(uint64, tag = "6")]
    answered: u64,
    #[prost(uint64, tag = "7")]
    acknowledged: u64,
    #[prost(message, repeated, tag = "8")]
    queue: Vec<UnackedStanzaProto>,
}

#[derive(Clone, PartialEq, Message)]
struct SmResumptionProto {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(uint32, tag = "2")]
    max: u32,
    #[prost(uint64, optional, tag = "3")]
    detached: Option<u64>,
}

/// The serialised form of a stanza that is queued for a client.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UnackedStanzaProto {
    /// The stanza as it is written to a client.
    #[prost(bytes = "vec", tag = "1")]
    xml: Vec<u8>,
    /// The first part of the stored message's id; `salt` is the second. `None` if the stanza is not
    /// stored.
    #[prost(uint64, optional, tag = "2")]
    order: Option<u64>,
    #[prost(uint64, tag = "3")]
    sent: u64,
    #[prost(fixed64, tag = "4")]
    salt: u64,
    /// Whether the stanza is a copy, such as a carbon, which is not rerouted if undelivered.
    #[prost(bool, tag = "5")]
    copy: bool,
    /// Both halves of the position in its room's log, for a message that the session got as an occupant.
    #[prost(fixed64, repeated, tag = "6")]
    occupant: Vec<u64>,
}

/// The serialised state omits any unanswered `<r/>` and the queue limits. The node that reads it applies its own
/// limits with [`StreamManagement::with_limits`].
impl VersionedRecord for StreamManagement {
    const NAME: &'static str = "stream management";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        StreamManagementProto {
            managed: self.managed.as_ref().map(EnabledSmState::to_message),
        }
        .encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let StreamManagementProto { managed } = StreamManagementProto::decode(body)?;
        Ok(Self {
            limits: StreamManagementLimits::default(),
            managed: managed.map(EnabledSmState::from_message).transpose()?,
        })
    }
}

impl EnabledSmState {
    fn to_message(&self) -> EnabledSmStateProto {
        let inbound = &self.inbound;
        EnabledSmStateProto {
            resumption: self.resumption.as_ref().map(SmResumptionState::to_message),
            received: inbound.received,
            settled: inbound.settled,
            ahead: inbound.ahead().collect(),
            asked: inbound.asked,
            answered: inbound.answered,
            acknowledged: self.outbound.acknowledged(),
            queue: self
                .outbound
                .unacknowledged()
                .map(|one| UnackedStanzaProto::of(&one.delivery, one.sent))
                .collect(),
        }
    }

    fn from_message(message: EnabledSmStateProto) -> Result<Self, RecordDecodeError> {
        let counts = SavedInboundCounts {
            received: message.received,
            settled: message.settled,
            asked: message.asked,
            answered: message.answered,
        };
        let inbound = InboundStanzaCounter::restore(counts, &message.ahead);
        let queue = message
            .queue
            .into_iter()
            .map(UnacknowledgedStanza::try_from)
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            inbound: inbound.ok_or(RecordDecodeError::Field("inconsistent stanza counts"))?,
            outbound: UnacknowledgedQueue::restore(message.acknowledged, queue),
            resumption: message.resumption.map(SmResumptionState::from_message),
        })
    }
}

impl SmResumptionState {
    fn to_message(&self) -> SmResumptionProto {
        SmResumptionProto {
            id: self.id.as_str().to_owned(),
            max: self.max,
            detached: self.detached,
        }
    }

    fn from_message(message: SmResumptionProto) -> Self {
        Self {
            id: ResumptionId::new(message.id),
            max: message.max,
            detached: message.detached,
        }
    }
}

impl UnackedStanzaProto {
    /// Serialises a stanza that was sent at `sent`, in Unix milliseconds.
    pub(crate) fn of(delivery: &SessionDelivery, sent: u64) -> Self {
        let mut xml = Vec::with_capacity(delivery.stanza.size());
        delivery.stanza.write(&mut xml);
        let row = delivery.recovery.row();
        Self {
            xml,
            order: row.map(StoredMessageId::order),
            salt: row.map_or(0, StoredMessageId::salt),
            copy: delivery.recovery.is_copy(),
            occupant: delivery
                .recovery
                .occupant_position()
                .map(|it| vec![it.order(), it.salt()])
                .unwrap_or_default(),
            sent,
        }
    }
}

impl TryFrom<UnackedStanzaProto> for UnacknowledgedStanza {
    type Error = RecordDecodeError;

    fn try_from(message: UnackedStanzaProto) -> Result<Self, RecordDecodeError> {
        let stanza = Stanza::parse_trusted(message.xml.into())
            .map_err(|_| RecordDecodeError::Field("cannot parse a queued stanza"))?;
        let mut delivery = SessionDelivery::from(stanza);
        delivery.recovery = match message.order {
            Some(order) => {
                UndeliveredStanzaRecovery::Log(StoredMessageId::from_halves(order, message.salt))
            }
            None if message.copy => UndeliveredStanzaRecovery::Copy(None),
            None => match message.occupant[..] {
                [order, salt] => {
                    UndeliveredStanzaRecovery::Occupant(StoredMessageId::from_halves(order, salt))
                }
                _ => UndeliveredStanzaRecovery::Session,
            },
        };
        Ok(Self {
            delivery,
            sent: message.sent,
        })
    }
}
