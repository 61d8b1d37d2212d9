//! Converts the changed owners, and groups their writes into batches. Runs on its own thread.

use std::collections::HashMap;
use std::mem;

use rookery_import_stream::{Report, SortedReader, decode};
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::backup::MessageLogBackup;
use tokio::sync::{mpsc, oneshot};

use crate::ImportError;
use crate::entity::{Entity, EntityBody, EntityReader};
use crate::journal::{LeftOut, OwnerState};
use crate::log::{LogBuilder, StoredOffline, Undelivered};
use crate::owners::{Owner, OwnerKind, Owners};
use crate::plan::{Action, Origin};

/// A batch ends after the owner that reaches either bound. A log is split at twice the bytes.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_OWNERS: usize = 500;

#[derive(Default)]
pub(crate) struct Batch<'a> {
    /// The owners whose writes begin in this batch, each with its unfinished state.
    pub(crate) begun: Vec<(&'a Owner, OwnerState)>,
    pub(crate) logs: Vec<MessageLogBackup>,
    pub(crate) ended: Vec<OwnerEnd<'a>>,
    /// These order the batches of a split log.
    pub(crate) previous: Option<oneshot::Receiver<()>>,
    pub(crate) next: Option<oneshot::Sender<()>>,
    /// Its share of the progress.
    pub(crate) weight: u64,
    bytes: usize,
}

/// The last writes of an owner.
pub(crate) struct OwnerEnd<'a> {
    pub(crate) owner: &'a Owner,
    /// Set if its records are written.
    pub(crate) entity: Option<Entity>,
    /// The offline messages that the old server has delivered since the earlier pass.
    pub(crate) delivered: Vec<StoredMessageId>,
    /// `None` for a deletion.
    pub(crate) state: Option<OwnerState>,
}

pub(crate) struct Batcher<'a> {
    pub(crate) owners: &'a Owners<'a>,
    pub(crate) origin: Origin,
    pub(crate) entities: EntityReader<'a>,
    pub(crate) messages: SortedReader,
    pub(crate) stored_offline: HashMap<BareJid, Vec<StoredOffline>>,
    pub(crate) batch: Batch<'a>,
    pub(crate) output: mpsc::Sender<Batch<'a>>,
}

/// The work of writing an owner's records, in messages.
pub(crate) fn weight(owner: &Owner) -> u64 {
    match owner.action {
        Action::Write | Action::Update { records: true, .. } => 5 + owner.records.count,
        _ => 2,
    }
}

fn finished(owner: &Owner, state: OwnerState, left_out: LeftOut) -> OwnerState {
    let damaged = owner.archive.damaged;
    OwnerState {
        is_finished: true,
        has_login: owner.contents.has_login,
        records: owner.records.sum,
        record_count: owner.records.count,
        sections: owner.sections(),
        has_damage: owner.contents.has_damage,
        offline: owner.offline.sum,
        archive: owner.archive.all(),
        last_order: owner.archive.last_order,
        left_out: LeftOut {
            all: left_out.all + damaged,
            damaged: left_out.damaged + damaged,
            ..left_out
        },
        ..state
    }
}

impl<'a> Batcher<'a> {
    /// Reports only what is wrong with archived messages: the records have been checked.
    pub(crate) fn run(mut self, report: &mut Report) -> Result<(), ImportError> {
        for (index, owner) in (0..).zip(&self.owners.list) {
            if !owner.action.is_change() {
                continue;
            }
            let end = self.convert(index, owner, report)?;
            self.batch.ended.push(end);
            self.batch.weight += weight(owner);
            if self.batch.bytes >= BATCH_BYTES
                || self.batch.ended.len() >= BATCH_OWNERS
                || self.batch.previous.is_some()
            {
                self.send()?;
            }
        }
        self.send()
    }

    fn send(&mut self) -> Result<(), ImportError> {
        let sent = self.output.blocking_send(mem::take(&mut self.batch));
        sent.map_err(|_| ImportError::Failed("the writer has stopped".to_owned()))
    }

    fn convert(
        &mut self,
        index: u64,
        owner: &'a Owner,
        report: &mut Report,
    ) -> Result<OwnerEnd<'a>, ImportError> {
        let (writes_records, writes_offline) = match owner.action {
            Action::Update { records, offline } => (records, offline),
            _ => (true, true),
        };
        // Some records of a room depend on its messages.
        let is_room = owner.kind == Some(OwnerKind::Room);
        let mut entity = if writes_records || writes_offline || is_room {
            self.entities.read(index, owner, &mut Report::default())?
        } else {
            None
        };
        let mut state = self.begin(owner, entity.as_ref());
        if owner.action == Action::Delete {
            return Ok(OwnerEnd {
                owner,
                entity: None,
                delivered: Vec::new(),
                state: None,
            });
        }
        let mut offline = entity
            .as_mut()
            .filter(|_| writes_offline)
            .map(|it| mem::take(&mut it.offline))
            .unwrap_or_default();
        let delivered = self
            .stored_offline
            .remove(&owner.jid)
            .map(|stored| Undelivered::subtract(&mut offline, &stored));
        let mut log = LogBuilder::new(
            self.entities.context,
            &owner.jid,
            self.owners.retention(owner).days,
            offline,
        );
        if !owner.action.rewrites_log() {
            (log.last, log.left_out) = (owner.stored.tail.last, state.left_out);
        }
        if owner.has_log() {
            self.add_log(index, owner, &mut log, entity.as_mut(), report)?;
        }
        // A log that has received messages here stays ahead of its state.
        if owner.action.rewrites_log() || owner.last_key() == state.last_key {
            state.last_key = log.last.map_or(0, StoredMessageId::order);
        }
        Ok(OwnerEnd {
            owner,
            entity: entity.filter(|_| writes_records || is_room),
            delivered: delivered.unwrap_or_default(),
            state: Some(finished(owner, state, log.left_out)),
        })
    }

    fn begin(&mut self, owner: &'a Owner, entity: Option<&Entity>) -> OwnerState {
        // A host keeps what another source has given it.
        let is_own = |it: &&OwnerState| {
            it.kind != OwnerKind::Host
                || (it.source, it.format) == (self.origin.source, self.origin.format)
        };
        let earlier = owner
            .state
            .as_deref()
            .filter(is_own)
            .cloned()
            .unwrap_or_default();
        let state = OwnerState {
            kind: owner.kind.unwrap_or(earlier.kind),
            source: self.origin.source,
            format: self.origin.format,
            is_finished: false,
            has_uploads: earlier.has_uploads || entity.is_some_and(|it| !it.uploads.is_empty()),
            ..earlier
        };
        self.batch.bytes += entity.map_or(0, |it| it.bytes);
        self.batch.begun.push((owner, state.clone()));
        state
    }

    fn add_log(
        &mut self,
        index: u64,
        owner: &Owner,
        log: &mut LogBuilder<'_>,
        mut entity: Option<&mut Entity>,
        report: &mut Report,
    ) -> Result<(), ImportError> {
        let mut room = match entity.as_mut().map(|it| &mut it.body) {
            Some(EntityBody::Room(room)) => room.take(),
            _ => None,
        };
        while let Some(value) = self.messages.next_of(index)? {
            log.add(&decode(value)?, room.as_deref_mut(), report);
            self.batch.bytes += value.len();
            self.batch.weight += 1;
            if self.batch.bytes >= 2 * BATCH_BYTES {
                let (next, previous) = oneshot::channel();
                self.take_rows(owner, log);
                self.batch.next = Some(next);
                self.send()?;
                self.batch.previous = Some(previous);
            }
        }
        log.add_offline(0);
        self.take_rows(owner, log);
        if let Some((mut room, entity)) = room.zip(entity) {
            if owner.action.keeps_records() {
                room.skip_settings();
            }
            let is_local = |it: &BareJid| {
                self.owners
                    .get(it.domain())
                    .is_some_and(|it| it.kind == Some(OwnerKind::Host) || it.state.is_some())
            };
            entity.writes = room.finish(log.last.map_or(0, StoredMessageId::order), is_local);
        }
        Ok(())
    }

    fn take_rows(&mut self, owner: &Owner, log: &mut LogBuilder<'_>) {
        if !log.rows.is_empty() {
            self.batch.logs.push(MessageLogBackup {
                account: owner.jid.clone(),
                rows: mem::take(&mut log.rows),
                end: None,
            });
        }
    }
}
