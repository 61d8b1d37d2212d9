//! A room in the store: an account without a password, its records and its log.

use std::sync::Arc;

use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, IngressId, RowId, Stanza, ns as names};
use rookery_storage::message_log::{
    Appended, End, MessageLog, NewMessage, NewRow, Opened, PageQuery, Paged, Purpose, Row,
};
use rookery_storage::record::Record as _;
use rookery_storage::{Credentials, DataUpdate, DataWrite, DataWritten, Store, StoreError};

use crate::home::{Said, Stored, Write};
use crate::ns;
use crate::room::record::OccupiedRecord;
use crate::room::{Past, Room, Rules, record};

/// The most bytes of the records of a room.
const MOST_BYTES: u64 = 64 << 20;

/// How many messages the next home resends at most.
const MAX_REPLAY: usize = 1000;

/// Versions without checkpoints may have had the room since its last one. For them, the next home resends so many messages of the last
/// so many milliseconds.
const UNCHECKED_REPLAY: usize = 50;
const UNCHECKED_TIME: u64 = 60_000;

/// Where rooms are stored.
pub(super) struct RoomStore {
    pub(super) store: Arc<dyn Store>,
    pub(super) log: Arc<dyn MessageLog>,
}

// === impl RoomStore ===

impl RoomStore {
    /// The run that may still be sending for a room; 0 if there is none.
    pub(super) async fn holder(&self, room: &BareJid) -> Result<u64, StoreError> {
        let found = self
            .store
            .read_data(room, OccupiedRecord::KIND, Some(""))
            .await?;
        let record = found
            .first()
            .map(|it| OccupiedRecord::from_record(&it.value));
        Ok(record.transpose()?.map_or(0, |it| it.holder))
    }

    /// The newest rows of a room, oldest first.
    async fn newest(&self, room: &BareJid, limit: usize) -> Result<Vec<Row>, StoreError> {
        let query = PageQuery {
            end: End::Newest,
            limit,
            ..PageQuery::default()
        };
        Ok(match self.log.page(room, query).await? {
            Paged::Page(page) => page.rows,
            Paged::NoSuchRow(_) => Vec::new(),
        })
    }

    /// Reads a room, and the messages since its checkpoint. This node is its home from now on.
    pub(super) async fn load(
        &self,
        room: BareJid,
        (epoch, now): (u64, u64),
        rules: Arc<Rules>,
    ) -> Result<Option<Stored>, StoreError> {
        if epoch > 0
            && let Opened::Fenced { epoch } = self.log.open(&room, epoch).await?
        {
            return Err(StoreError::Unavailable(format!(
                "a home of epoch {epoch} has the room"
            )));
        }
        let Some(state) = self.store.load_account(&room, record::KINDS).await? else {
            return Ok(None);
        };
        let mut loaded = Room::load(room.clone(), rules, &state.data)?;
        let checkpoint = &loaded.checkpoint;
        let (unsettled_after, max_replay) = if checkpoint.holder == 0 {
            (
                checkpoint
                    .settled_until
                    .max(now.saturating_sub(UNCHECKED_TIME)),
                UNCHECKED_REPLAY,
            )
        } else {
            (checkpoint.settled_until, MAX_REPLAY)
        };
        let limit = loaded.remembers().max(UNCHECKED_REPLAY);
        let mut rows = self.newest(&room, limit).await?;
        if rows.len() == limit
            && limit < max_replay
            && rows.first().is_some_and(|it| it.received > unsettled_after)
        {
            rows = self.newest(&room, max_replay).await?;
        }
        let (first, newest) = (
            rows.len().saturating_sub(max_replay),
            rows.last().map(|row| row.id),
        );
        let mut repeated = Vec::new();
        for (at, row) in rows.into_iter().enumerate() {
            let Ok(mut stanza) = Stanza::parse_again(row.payload) else {
                continue;
            };
            stanza.retain(|child| !child.is("x", ns::USER));
            StanzaId::add(&mut stanza, row.id, &room);
            let received = row.received;
            if !is_subject(&stanza) {
                loaded.remember(stanza.clone(), received);
            }
            if at >= first && received > unsettled_after {
                repeated.push(Past { stanza, received });
            }
        }
        Ok(Some(Stored {
            room: loaded,
            unsettled_after,
            repeated,
            newest,
        }))
    }

    /// Makes a write: the ids of its messages. These come first: where they fail, nothing has changed.
    pub(super) async fn write(
        &self,
        room: &BareJid,
        epoch: u64,
        write: Write,
        ingress: impl Fn(usize) -> IngressId,
    ) -> Result<Vec<RowId>, StoreError> {
        if write.creates && !write.destroys {
            let credentials = Credentials::default();
            let rooms = vec![(room.clone(), credentials)];
            self.store.create_accounts(rooms).await?;
        }
        if write.destroys {
            self.log.erase(room).await?;
            self.store.delete_account(room).await?;
            return Ok(Vec::new());
        }
        let rows = self.append(room, epoch, write.messages, ingress).await?;
        if !write.records.is_empty() {
            let mut records = write.records;
            records.extend((epoch > 0).then_some(DataWrite::Fence(epoch)));
            self.update(room, records).await?;
        }
        Ok(rows)
    }

    async fn append(
        &self,
        room: &BareJid,
        epoch: u64,
        messages: Vec<Said>,
        ingress: impl Fn(usize) -> IngressId,
    ) -> Result<Vec<RowId>, StoreError> {
        if messages.is_empty() {
            return Ok(Vec::new());
        }
        let messages = messages.into_iter().enumerate();
        let messages = messages.map(|(at, said)| {
            let ingress = said.ingress.unwrap_or_else(|| ingress(at));
            new_message(room, epoch, ingress, said)
        });
        let messages: Vec<NewMessage> = messages.collect();
        let from_others = messages.iter().map(|message| {
            let is_from_others = message.ingress.is_of_content();
            is_from_others.then(|| message.clone())
        });
        let from_others: Vec<_> = from_others.collect();
        let mut rows = Vec::with_capacity(messages.len());
        let appended = self
            .log
            .append(messages)
            .await?
            .into_iter()
            .zip(from_others);
        for (at, (appended, message)) in appended.enumerate() {
            let row = match (appended, message) {
                (Appended::Repeat(earlier), Some(message)) if !message.is_repeat_of(earlier) => {
                    let ingress = ingress(at);
                    let anew = self.log.append(vec![NewMessage { ingress, ..message }]);
                    anew.await?.into_iter().next().unwrap_or(appended)
                }
                (appended, _) => appended,
            };
            rows.push(row_of(row)?);
        }
        Ok(rows)
    }

    async fn update(&self, room: &BareJid, writes: Vec<DataWrite>) -> Result<(), StoreError> {
        let update = DataUpdate {
            account: room.clone(),
            writes,
            limit: MOST_BYTES,
        };
        match self.store.update_data(update).await? {
            DataWritten::Done => Ok(()),
            DataWritten::NoSuchAccount => Err(gone()),
            DataWritten::Full => Err(StoreError::Unavailable("the room is full".to_owned())),
        }
    }
}

fn new_message(room: &BareJid, epoch: u64, ingress: IngressId, said: Said) -> NewMessage {
    let Said {
        append, received, ..
    } = said;
    let mut payload = Vec::with_capacity(append.stanza.size());
    append.stanza.write(&mut payload);
    NewMessage {
        ingress,
        received,
        origin: None,
        payload: payload.into(),
        rows: vec![NewRow {
            account: room.clone(),
            epoch,
            with: append.with,
            purpose: Purpose::Archive,
        }],
    }
}

fn row_of(appended: Appended) -> Result<RowId, StoreError> {
    match appended {
        Appended::At(row) | Appended::Repeat(row) => Ok(row),
        Appended::Fenced { epoch } => Err(StoreError::Unavailable(format!(
            "a home of epoch {epoch} has the room"
        ))),
    }
}

fn gone() -> StoreError {
    StoreError::Unavailable("the room was removed".to_owned())
}

fn is_subject(message: &Stanza) -> bool {
    message.has("subject", names::CLIENT) && !message.has("body", names::CLIENT)
}
