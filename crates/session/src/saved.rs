//! A session as one value: what goes from one node to another when its client does, or when its node stops.
//!
//! Nothing that proves who the client is belongs to it: whoever resumes the stream has logged in before.

use bytes::Bytes;
use prost::Message;
use rookery_delivery::{Delivery, SessionId, SessionKey};
use rookery_stanza::{Jid, RowId};
use rookery_storage::record::{Record, RecordError};

use crate::positions::Positions;
use crate::repeats::Repeats;
use crate::requests::Requests;
use crate::stream_management::{StreamManagement, Unacknowledged, UnacknowledgedMessage};

/// A session that waits for its client, written down: nothing is under way for it.
#[derive(Debug)]
pub struct SavedSession {
    /// Its full JID, and which session it is.
    pub key: SessionKey,
    /// What is acknowledged, what is not, and until when the stream can be resumed.
    pub management: StreamManagement,
    /// What waits, in order, since nobody looks at the client (XEP-0352); `None` while somebody does.
    pub inactive: Option<Vec<Delivery>>,
    /// Whether its home knows that the client is away.
    pub is_away: bool,
    /// Whether it was to end on its way: it does so where it arrives.
    pub is_over: bool,
    /// What its home knows of it ([`SessionPort::suspended`](rookery_delivery::SessionPort::suspended)); empty if it was written down
    /// by a version that had this elsewhere.
    pub state: Bytes,
    /// The newest rows that it was handed.
    pub positions: Positions,
    /// The latest requests of its client.
    pub requests: Requests,
    /// The last messages that its client has got from rooms, which may come once more.
    pub repeats: Option<Box<Repeats>>,
}

#[derive(Clone, PartialEq, Message)]
struct SavedSessionMessage {
    #[prost(string, tag = "1")]
    jid: String,
    #[prost(fixed64, tag = "2")]
    session: u64,
    /// A record of its own, with its own version.
    #[prost(bytes = "vec", tag = "3")]
    management: Vec<u8>,
    #[prost(message, optional, tag = "4")]
    inactive: Option<InactiveMessage>,
    #[prost(bool, tag = "5")]
    is_away: bool,
    #[prost(bool, tag = "6")]
    is_over: bool,
    #[prost(bytes = "bytes", tag = "7")]
    state: Bytes,
    #[prost(fixed64, repeated, tag = "8")]
    repeats: Vec<u64>,
    #[prost(message, repeated, tag = "9")]
    positions: Vec<PositionMessage>,
    #[prost(fixed32, repeated, tag = "10")]
    requests: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct PositionMessage {
    /// Empty for the log of the account.
    #[prost(string, tag = "1")]
    room: String,
    #[prost(fixed64, tag = "2")]
    order: u64,
    #[prost(fixed64, tag = "3")]
    salt: u64,
}

fn write_positions(positions: &Positions) -> Vec<PositionMessage> {
    let account = positions.account.map(|row| ("", row));
    let rooms = positions.rooms.iter();
    let write = |(room, row): (&str, RowId)| PositionMessage {
        room: room.to_owned(),
        order: row.order(),
        salt: row.salt(),
    };
    account.into_iter().chain(rooms).map(write).collect()
}

fn read_positions(messages: Vec<PositionMessage>) -> Positions {
    let (mut account, mut rooms) = (None, Vec::new());
    for PositionMessage { room, order, salt } in messages {
        let row = RowId::from_halves(order, salt);
        if room.is_empty() {
            account = Some(row);
        } else {
            rooms.push((room.into(), row));
        }
    }
    let rooms = rooms.into_iter().collect();
    Positions { account, rooms }
}

#[derive(Clone, PartialEq, Message)]
struct InactiveMessage {
    /// They have not been sent, so that it does not say when.
    #[prost(message, repeated, tag = "1")]
    waiting: Vec<UnacknowledgedMessage>,
}

impl Record for SavedSession {
    const NAME: &'static str = "session";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let inactive = self.inactive.as_ref().map(|waiting| InactiveMessage {
            waiting: waiting
                .iter()
                .map(|delivery| UnacknowledgedMessage::of(delivery, 0))
                .collect(),
        });
        SavedSessionMessage {
            jid: self.key.jid.as_str().to_owned(),
            session: self.key.id.0,
            management: self.management.to_record(),
            inactive,
            is_away: self.is_away,
            is_over: self.is_over,
            state: self.state.clone(),
            positions: write_positions(&self.positions),
            requests: self.requests.to_numbers(),
            repeats: self.repeats.iter().flat_map(|it| it.hashes()).collect(),
        }
        .encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        let message = SavedSessionMessage::decode(body)?;
        let jid: Jid = (message.jid.parse()).map_err(|_| RecordError::Field("its address"))?;
        if jid.resource().is_none() {
            return Err(RecordError::Field("it has no resource"));
        }
        let management = StreamManagement::from_record(&message.management)
            .map_err(|_| RecordError::Field("its stream management"))?;
        if management.expires().is_none() || management.unsettled() > 0 {
            return Err(RecordError::Field("its stream cannot be resumed"));
        }
        let read = |inactive: InactiveMessage| {
            let waiting = inactive.waiting.into_iter();
            let read = waiting.map(|message| Ok(Unacknowledged::try_from(message)?.delivery));
            read.collect::<Result<Vec<_>, RecordError>>()
        };
        Ok(Self {
            key: SessionKey {
                jid,
                id: SessionId(message.session),
            },
            management,
            inactive: message.inactive.map(read).transpose()?,
            is_away: message.is_away,
            is_over: message.is_over,
            state: message.state,
            positions: read_positions(message.positions),
            requests: Requests::from_numbers(&message.requests),
            repeats: Repeats::read(message.repeats),
        })
    }
}

impl SavedSession {
    /// The rows of its account's log that its client has not confirmed.
    pub(crate) fn rows(&self) -> Vec<RowId> {
        let sent = self.management.unacknowledged().map(|one| &one.delivery);
        let waiting = self.inactive.iter().flatten();
        let rows = sent.chain(waiting).filter_map(|it| it.custody.row());
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rookery_delivery::Custody;
    use rookery_stanza::{MessageType, PresenceType, Stanza};

    use super::*;
    use crate::stream_management::{Enable, Resumable, SmId};

    /// What must be read for ever: never change these, add to them.
    const GOLDEN: &[u8] = b"\x08\x01\x12\xa5\x01\
        \x0a\x1ajuliet@capulet.lit/balcony\
        \x11\x2a\x00\x00\x00\x00\x00\x00\x00\
        \x1a\x4f\x08\x01\x12\x4b\x0a\x49\
        \x0a\x18\x0a\x0fsome-long-sm-id\x10\xac\x02\x18\xc0\x84\x3d\
        \x42\x2d\x0a\x1d<message id='1' type='chat'/>\x10\x01\x18\xe9\x07\x21\x09\x00\x00\x00\x00\x00\x00\x00\
        \x22\x2b\x0a\x29\x0a\x27<presence from='romeo@montague.lit/0'/>\
        \x28\x01";

    fn management(messages: u64) -> StreamManagement {
        let mut management = StreamManagement::default();
        let enable = Enable {
            resume: true,
            max: None,
        };
        let offer = Resumable {
            id: SmId::new("some-long-sm-id"),
            max: 300,
            location: None,
        };
        management.enable(enable, true, Some(offer));
        for number in 1..=messages {
            let message = Stanza::message(MessageType::Chat).with_id(number.to_string());
            let mut delivery = Delivery::from(message);
            delivery.custody = Custody::Log(RowId::from_halves(number, 9));
            management.sent(&delivery, 1000 + number);
        }
        management.detach(1_000_000);
        management
    }

    fn saved(messages: u64, waiting: Option<usize>) -> SavedSession {
        let presence = |number: usize| {
            let from: Jid = format!("romeo@montague.lit/{number}").parse().unwrap();
            let presence = Stanza::presence(PresenceType::Available).with_from(from);
            Delivery::from(presence)
        };
        SavedSession {
            key: SessionKey {
                jid: "juliet@capulet.lit/balcony".parse().unwrap(),
                id: SessionId(42),
            },
            management: management(messages),
            inactive: waiting.map(|count| (0..count).map(presence).collect()),
            is_away: messages > 0,
            is_over: false,
            state: Bytes::new(),
            positions: Positions::default(),
            requests: Requests::default(),
            repeats: None,
        }
    }

    #[test]
    fn golden_bytes_are_written_and_read() {
        let written = saved(1, Some(1)).to_record();
        assert_eq!(written, GOLDEN, "{}", written.escape_ascii());
        let read = SavedSession::from_record(GOLDEN).unwrap();
        assert_eq!(read.key, saved(1, None).key);
        assert_eq!(read.management.expires(), Some(1_300_000));
        assert_eq!(read.inactive.unwrap().len(), 1);
        assert!(read.is_away && read.state.is_empty());
    }

    #[test]
    fn what_its_home_knows_and_its_client_has_not_confirmed_comes_along() {
        let session = SavedSession {
            state: Bytes::from_static(b"known"),
            positions: Positions {
                account: Some(RowId::from_halves(1, 2)),
                rooms: [("a@rooms.example".into(), RowId::from_halves(3, 4))]
                    .into_iter()
                    .collect(),
            },
            repeats: Repeats::read(vec![7]),
            ..saved(2, None)
        };
        let read = SavedSession::from_record(&session.to_record()).unwrap();
        assert_eq!((&*read.state, read.rows().len()), (&b"known"[..], 2));
        assert_eq!(read.positions, session.positions);
        assert!(read.repeats.unwrap().hashes().eq([7]));
    }

    #[test]
    fn what_cannot_be_resumed_is_no_session_that_waits() {
        let mut connected = saved(0, None);
        connected.management = StreamManagement::default();
        assert!(SavedSession::from_record(&connected.to_record()).is_err());
        let mut unsettled = saved(0, None);
        unsettled.management.received();
        assert!(SavedSession::from_record(&unsettled.to_record()).is_err());
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_again(messages in 0_u64..20, waiting in prop::option::of(0_usize..20)) {
            let record = saved(messages, waiting).to_record();
            let read = SavedSession::from_record(&record).unwrap();
            prop_assert_eq!(read.to_record(), record);
            prop_assert_eq!(read.inactive.map(|waiting| waiting.len()), waiting);
        }

        #[test]
        fn damage_is_an_error_or_another_session(place in 0..GOLDEN.len(), byte: u8) {
            let mut damaged = GOLDEN.to_vec();
            damaged[place] = byte;
            if let Ok(read) = SavedSession::from_record(&damaged) {
                let again = SavedSession::from_record(&read.to_record()).unwrap();
                prop_assert_eq!(again.to_record(), read.to_record());
            }
        }
    }
}
