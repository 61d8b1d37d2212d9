//! One pass over a source.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_backup::RestoreTarget;
use rookery_config::RookeryConfig;
use rookery_files::UploadManager;
use rookery_import_stream::{ReadError, Report, Sink, Sorted, Sorter};
use rookery_lifecycle::{DomainSet, ReloadableSettings};
use rookery_muc::room::SharedRoomConfig;
use rookery_stanza::ns;
use rookery_storage::AccountDataStore;
use rookery_xml::StreamNamespaces;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use twox_hash::XxHash3_64;

use crate::batching::{Batch, Batcher, weight};
use crate::conclusion::conclude;
use crate::entity::EntityReader;
use crate::intake::Intake;
use crate::owners::{Digest, Owners};
use crate::plan::{self, Action, Origin};
use crate::survey::Survey;
use crate::writer::{Writer, Written};
use crate::{ImportError, Journal, Outcome, Phase, Progress, check, gaps, survey};

/// An import of one source. Its methods block, and must be called outside the runtime.
pub struct Import<'a> {
    /// The configuration of the server that gets the data.
    pub config: &'a RookeryConfig,
    /// Reads the source. A pass calls it once or twice.
    pub read: &'a dyn Fn(&mut dyn Sink) -> Result<(), ReadError>,
    /// The name of the source's format. Formats with one name hold the same data.
    pub format: &'a str,
    /// Whether the reader has a directory of uploads.
    pub has_uploads: bool,
    /// The time in Unix milliseconds.
    pub now: u64,
    /// Gets the progress.
    pub progress: &'a Progress,
}

/// Where an import writes.
#[derive(Clone, Copy)]
pub struct ImportTarget<'a> {
    /// The restore path of the store.
    pub restore: RestoreTarget<'a>,
    /// The same store, for the records of hosts.
    pub store: &'a dyn AccountDataStore,
    /// `None` if the server stores no uploads.
    pub uploads: Option<&'a UploadManager>,
    /// The server's secret.
    pub secret: &'a [u8],
    /// The state file.
    pub journal: &'a Journal,
    /// The runtime of the store.
    pub runtime: &'a Handle,
}

/// The operator's answers to what would otherwise stop an import.
#[derive(Clone, Copy, Debug, Default)]
pub struct ImportOptions {
    /// Continue although data exceeds a limit or the retention.
    pub allows_loss: bool,
    /// Replace the accounts and rooms that are in conflict.
    pub overwrites: bool,
    /// `None` deletes missing owners, unless they are most of their domain.
    pub missing: Option<MissingOwners>,
}

/// Action for imported accounts and rooms that the source no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingOwners {
    /// They are deleted.
    Delete,
    /// They stay.
    Keep,
}

/// Settings and keys that all steps of a pass share.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a RookeryConfig,
    pub(crate) now: u64,
    pub(crate) progress: &'a Progress,
    pub(crate) rooms: Arc<SharedRoomConfig>,
    pub(crate) namespaces: StreamNamespaces,
    seed: u64,
}

fn derive(secret: &[u8], purpose: &str) -> u64 {
    let hash = Sha256::new()
        .chain_update(purpose)
        .chain_update(secret)
        .finalize();
    u64::from_le_bytes(hash.first_chunk().copied().unwrap_or_default())
}

impl Context<'_> {
    /// A hash that depends on the server's secret, so that the state file alone does not confirm a guessed password.
    pub(crate) fn hash(&self, position: u64, bytes: &[u8]) -> u64 {
        let parts = [XxHash3_64::oneshot(bytes), position].map(u64::to_le_bytes);
        XxHash3_64::oneshot_with_seed(self.seed, parts.as_flattened())
    }
}

impl<'a> Import<'a> {
    /// Reads and checks the whole source.
    pub fn dry_run(&self, report: &mut Report) -> Result<(), ImportError> {
        let (context, mut owners) = (self.context(&[]), Owners::new(self.config, self.now));
        let (records, messages) = self.read_all(&context, &mut owners, report)?;
        let mut entities = EntityReader {
            context: &context,
            records: records.read()?,
            hashes: BTreeMap::new(),
            names: BTreeMap::new(),
        };
        check::records(
            &mut entities,
            Some(messages.finish()?.read()?),
            &mut owners,
            report,
        )?;
        check::archives(&owners, report);
        gaps::report_missing_archives(&owners, report);
        Ok(())
    }

    /// Makes the store equal to the source.
    pub fn run(
        &self,
        target: ImportTarget<'_>,
        options: ImportOptions,
        outcome: &mut Outcome,
    ) -> Result<(), ImportError> {
        let (context, mut owners) = (self.context(target.secret), self.earlier_owners(target)?);
        let (records, mut messages) = self.read_all(&context, &mut owners, &mut outcome.report)?;
        let mut entities = EntityReader {
            context: &context,
            records: records.read()?,
            hashes: BTreeMap::new(),
            names: BTreeMap::new(),
        };
        let survey = Survey::of(&owners, |it| it.kind.is_some() || it.state.is_some());
        let (survey, checked) = in_parallel(
            || target.runtime.block_on(survey.read(target)),
            || check::records(&mut entities, None, &mut owners, &mut outcome.report),
        );
        checked?;
        survey?.apply(&mut owners);
        forget_if_emptied(target.journal, &mut owners)?;
        let origin = Origin::find(
            &owners,
            (derive(&[], self.format) >> 48) as u16,
            self.has_uploads,
        );
        plan::decide(&mut owners, origin, options, outcome)?;
        self.read_rewritten(&context, &mut owners, &mut messages, &mut outcome.report)?;
        check::archives(&owners, &mut outcome.report);
        gaps::report_missing_archives(&owners, &mut outcome.report);
        if !outcome.report.limits.is_empty() && !options.allows_loss {
            let settings: Vec<_> = outcome.report.limits.keys().copied().collect();
            return Err(ImportError::Refused(format!(
                "nothing was imported: raise {}, or add --allow-loss",
                settings.join(", ")
            )));
        }
        entities.records = records.read()?;
        let written = write(
            target,
            &owners,
            origin,
            entities,
            &messages.finish()?,
            outcome,
        )?;
        conclude(target, &mut owners, written, outcome)
    }

    fn context(&self, secret: &[u8]) -> Context<'a> {
        let rooms = SharedRoomConfig {
            hooks: rookery_delivery::Hooks::default(),
            config: ReloadableSettings::new(self.config.muc.clone()),
            secret: secret.to_vec(),
            searchable: DomainSet::default(),
            administrators: ReloadableSettings::default(),
            defences: rookery_muc::room::RoomDefences::default(),
        };
        Context {
            config: self.config,
            now: self.now,
            progress: self.progress,
            rooms: Arc::new(rooms),
            namespaces: StreamNamespaces::with_default(ns::CLIENT),
            seed: derive(secret, "import digests"),
        }
    }

    fn earlier_owners(&self, target: ImportTarget<'_>) -> Result<Owners<'a>, ImportError> {
        let (mut owners, store) = (
            Owners::new(self.config, self.now),
            derive(target.secret, "import store"),
        );
        let is_ours = target.journal.read(store, |name, state| {
            if let Some((_, owner)) = owners.entry(name) {
                let stored = state
                    .as_ref()
                    .filter(|it| it.is_finished && it.archive.count > 0);
                owner.archive.first_new = stored.map_or(0, |it| it.last_order.saturating_add(1));
                owner.state = state.map(Box::new);
            }
        })?;
        if !is_ours {
            target.journal.reset(store)?;
        }
        Ok(owners)
    }

    fn read_all(
        &self,
        context: &Context<'a>,
        owners: &mut Owners<'a>,
        report: &mut Report,
    ) -> Result<(Sorted, Sorter), ImportError> {
        let (mut records, mut messages) = (Sorter::default(), Sorter::default());
        let mut intake = Intake {
            context,
            owners,
            report,
            messages: &mut messages,
            records: Some(&mut records),
            deferred: Sorter::default(),
        };
        (self.read)(&mut intake)?;
        intake.finish()?;
        if owners.list.iter().all(|it| it.kind.is_none()) {
            return Err(ImportError::Refused(
                "the source has no accounts, rooms or pubsub nodes; name all of the old server's databases in one command".to_owned(),
            ));
        }
        Ok((records.finish()?, messages))
    }

    /// Reads the old messages of the logs that are written again. The first reading has only summed them.
    fn read_rewritten(
        &self,
        context: &Context<'a>,
        owners: &mut Owners<'a>,
        messages: &mut Sorter,
        report: &mut Report,
    ) -> Result<(), ImportError> {
        let mut is_needed = false;
        for owner in owners.list.iter_mut().filter(|it| it.action.rewrites_log()) {
            is_needed |= std::mem::take(&mut owner.archive.old) != Digest::default();
        }
        let damaged =
            |owners: &Owners<'_>| owners.list.iter().map(|it| it.archive.damaged).sum::<u64>();
        let (reported, mut again) = (damaged(owners), Report::default());
        if is_needed {
            (self.read)(&mut Intake {
                context,
                owners,
                report: &mut again,
                messages,
                records: None,
                deferred: Sorter::default(),
            })?;
        }
        if again.is_incomplete && !report.is_incomplete {
            return Err(ImportError::Failed(
                "the source has changed while it was read; run the command again".to_owned(),
            ));
        }
        let kept = owners
            .list
            .iter()
            .filter(|it| matches!(it.action, Action::Unchanged | Action::Update { .. }));
        let earlier = kept
            .filter_map(|it| Some(it.state.as_ref()?.left_out.damaged))
            .sum::<u64>()
            + damaged(owners)
            - reported;
        if earlier > 0 {
            report.damaged += earlier;
            report.warn(format!(
                "{earlier} messages of an earlier pass are damaged; --dry-run names them"
            ));
        }
        Ok(())
    }
}

/// Starts again if the store was emptied, as after a rehearsal.
fn forget_if_emptied(journal: &Journal, owners: &mut Owners<'_>) -> Result<(), ImportError> {
    if owners
        .list
        .iter()
        .any(|it| it.state.is_some() && it.exists && it.jid.local().is_some())
    {
        return Ok(());
    }
    journal.append(owners.list.iter_mut().filter_map(|owner| {
        let state = owner.state.as_deref_mut()?;
        state.is_finished = false;
        Some((owner.jid.as_str(), Some(&*state)))
    }))
}

fn write(
    target: ImportTarget<'_>,
    owners: &Owners<'_>,
    origin: Origin,
    entities: EntityReader<'_>,
    messages: &Sorted,
    outcome: &mut Outcome,
) -> Result<Written, ImportError> {
    let (context, changed) = (
        entities.context,
        owners.list.iter().filter(|it| it.action.is_change()),
    );
    context.progress.set(
        Phase::Writing,
        0,
        changed.map(|it| weight(it) + it.archive.new.count).sum(),
    );
    let (output, batches) = mpsc::channel(1);
    let stored_offline = target.runtime.block_on(survey::offline(target, owners))?;
    let batcher = Batcher {
        owners,
        origin,
        entities,
        messages: messages.read()?,
        stored_offline,
        batch: Batch::default(),
        output,
    };
    let (converted, written) = in_parallel(
        || batcher.run(&mut outcome.report),
        || {
            target
                .runtime
                .block_on(Writer::new(context, target).run(batches))
        },
    );
    written.and_then(|written| converted.map(|()| written))
}

fn in_parallel<A: Send, B>(one: impl FnOnce() -> A + Send, other: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let (one, other) = (scope.spawn(one), other());
        (
            one.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            other,
        )
    })
}
