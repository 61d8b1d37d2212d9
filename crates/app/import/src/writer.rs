//! Stores batches through the restore path. An owner's messages and files are written before the owner itself.

use std::cell::RefCell;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use rookery_config::RookeryConfig;
use rookery_import_stream::Report;
use rookery_muc::room::RoomImport;
use rookery_stanza::BareJid;
use rookery_storage::backup::AccountBackup;
use rookery_storage::{
    AccountRecordUpdate, AccountRecordWrite, EntityCreateOutcome, Roster, ScramCredentials,
    StoreError, StoredEntityKind, WriteFencingToken,
};
use tokio::sync::mpsc;

use crate::batching::{Batch, OwnerEnd};
use crate::entity::{EntityBody, to_backup};
use crate::journal::OwnerState;
use crate::login::Login;
use crate::owners::{Owner, OwnerKind};
use crate::pass::Context;
use crate::plan::Action;
use crate::{ImportError, ImportTarget, upload};

const CONCURRENT_BATCHES: usize = 4;
/// For the writes that a store takes only one by one, in each batch.
const CONCURRENT_OWNERS: usize = 16;

pub(crate) struct Writer<'a> {
    context: &'a Context<'a>,
    target: ImportTarget<'a>,
    /// For the threads that hash passwords.
    config: Arc<RookeryConfig>,
    written: RefCell<Written>,
}

#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) states: Vec<(BareJid, Box<OwnerState>)>,
    pub(crate) messages: u64,
    pub(crate) report: Report,
}

async fn run_all<T>(
    writes: impl Iterator<Item = impl Future<Output = Result<T, StoreError>>>,
) -> Result<Vec<T>, StoreError> {
    stream::iter(writes)
        .buffer_unordered(CONCURRENT_OWNERS)
        .try_collect()
        .await
}

impl<'a> Writer<'a> {
    pub(crate) fn new(context: &'a Context<'a>, target: ImportTarget<'a>) -> Self {
        Self {
            context,
            target,
            config: Arc::new(context.config.clone()),
            written: RefCell::default(),
        }
    }

    pub(crate) async fn run(
        self,
        mut batches: mpsc::Receiver<Batch<'_>>,
    ) -> Result<Written, ImportError> {
        let batches = stream::poll_fn(|cx| batches.poll_recv(cx)).map(Ok);
        batches
            .try_for_each_concurrent(CONCURRENT_BATCHES, |it| self.write(it))
            .await?;
        self.target.journal.sync()?;
        Ok(self.written.into_inner())
    }

    async fn write(&self, mut batch: Batch<'_>) -> Result<(), ImportError> {
        let ImportTarget {
            restore, journal, ..
        } = self.target;
        journal.append(
            batch
                .begun
                .iter()
                .map(|(owner, state)| (owner.jid.as_str(), Some(state))),
        )?;
        journal.sync()?;
        if let Some(previous) = batch.previous {
            previous
                .await
                .map_err(|_| ImportError::Failed("an earlier write has failed".to_owned()))?;
        }
        run_all(batch.begun.iter().map(|(owner, _)| self.clear(owner))).await?;
        self.written.borrow_mut().messages += batch
            .logs
            .iter()
            .map(|it| it.rows.len() as u64)
            .sum::<u64>();
        restore.put_logs.import_logs(batch.logs).await?;
        if let Some(next) = batch.next {
            next.send(()).unwrap_or_default();
        }
        let entities: Vec<_> = run_all(batch.ended.iter_mut().map(|it| self.prepare(it)))
            .await?
            .into_iter()
            .flatten()
            .collect();
        if !entities.is_empty()
            && restore
                .put_accounts
                .import_accounts(entities)
                .await?
                .contains(&EntityCreateOutcome::Exists)
        {
            return Err(ImportError::Failed("a running node has created an account or room of the source meanwhile: stop the nodes, and run the command again to replace it".to_owned()));
        }
        journal.append(
            batch
                .ended
                .iter()
                .map(|it| (it.owner.jid.as_str(), it.state.as_ref())),
        )?;
        let states = batch
            .ended
            .into_iter()
            .filter_map(|it| Some((it.owner.jid.clone(), Box::new(it.state?))));
        self.written.borrow_mut().states.extend(states);
        self.context.progress.advance(batch.weight);
        Ok(())
    }

    /// Removes an owner that is deleted or written again. A former holder of its name never sees the new messages.
    async fn clear(&self, owner: &Owner) -> Result<(), StoreError> {
        if !matches!(owner.action, Action::Write | Action::Delete)
            || owner.kind == Some(OwnerKind::Host)
        {
            return Ok(());
        }
        // The last writes of an interrupted pass may have taken effect after the survey.
        if owner.exists || owner.state.is_some() || owner.kind == Some(OwnerKind::Service) {
            self.target
                .restore
                .accounts
                .delete_account(&owner.jid)
                .await?;
        }
        if owner.stored.tail.last.is_some() || owner.state.is_some() {
            self.target.restore.logs.erase(&owner.jid).await?;
        }
        Ok(())
    }

    /// Does all that precedes the creation of an owner, and returns the owner to create.
    async fn prepare(&self, end: &mut OwnerEnd<'_>) -> Result<Option<AccountBackup>, StoreError> {
        let (jid, store) = (&end.owner.jid, self.target.store);
        let is_update = matches!(end.owner.action, Action::Update { .. });
        if !end.delivered.is_empty() {
            self.target
                .restore
                .logs
                .confirm(jid, std::mem::take(&mut end.delivered))
                .await?;
        }
        if end.entity.is_some() || end.state.is_none() {
            self.write_uploads(end).await?;
        }
        let Some((entity, state)) = end.entity.take().zip(end.state.as_mut()) else {
            return Ok(None);
        };
        let mut writes = entity.writes;
        let (kind, roster) = match entity.body {
            EntityBody::Account(login, roster) => {
                let (credentials, records) = self.credentials(*login).await?;
                writes.extend(records);
                (StoredEntityKind::Account(credentials), roster)
            }
            EntityBody::Room(_) if end.owner.action.keeps_records() => {
                let update = AccountRecordUpdate {
                    account: jid.clone(),
                    writes,
                    limit: u64::MAX,
                };
                store.update_data(update, WriteFencingToken::NONE).await?;
                return Ok(None);
            }
            EntityBody::Room(_) => {
                if is_update {
                    writes.extend(RoomImport::stored_authors(store, jid).await?);
                }
                (StoredEntityKind::Room, Roster::default())
            }
            EntityBody::Service => (StoredEntityKind::PubSub, Roster::default()),
            EntityBody::Host(host) => {
                state.host_records = host.write(store, writes, &state.host_records).await?;
                return Ok(None);
            }
        };
        if is_update {
            store.delete_account(jid).await?;
        }
        Ok(Some(AccountBackup {
            account: jid.clone(),
            entity: kind,
            roster,
            data: to_backup(writes),
        }))
    }

    async fn credentials(
        &self,
        login: Login,
    ) -> Result<(ScramCredentials, Vec<AccountRecordWrite>), StoreError> {
        let (config, now) = (Arc::clone(&self.config), self.context.now);
        if !login.needs_hashing() {
            return login.finish(&config, now);
        }
        let hashed = self
            .target
            .runtime
            .spawn_blocking(move || login.finish(&config, now));
        hashed
            .await
            .map_err(|error| StoreError::Unavailable(error.to_string()))?
    }

    async fn write_uploads(&self, end: &mut OwnerEnd<'_>) -> Result<(), StoreError> {
        let has_uploads = end
            .state
            .as_ref()
            .or(end.owner.state.as_deref())
            .is_some_and(|it| it.has_uploads);
        let Some(files) = self.target.uploads.filter(|_| has_uploads) else {
            return Ok(());
        };
        let uploads = end
            .entity
            .as_mut()
            .map(|it| std::mem::take(&mut it.uploads))
            .unwrap_or_default();
        let mut report = Report::default();
        let records = upload::write(files, &end.owner.jid, uploads, &mut report).await?;
        if let Some((entity, state)) = end.entity.as_mut().zip(end.state.as_mut()) {
            entity.writes.extend(records);
            if report.damaged > 0 {
                // The next pass tries again.
                state.records = 0;
            }
        }
        self.written.borrow_mut().report.absorb_damage(report);
        Ok(())
    }
}
