//! `rookery backup restore`: restores a backup into the store.
//!
//! The backup is verified first, so nothing is restored from a damaged one.

use clap::Args;
use rookery_admin::AdminClient;
use rookery_backup::{BackupSummary, RestoreScope, RestoreSummary, RestoreTarget, restore};
use rookery_config::{RookeryConfig, StoreKind};
use rookery_files::UploadManager;
use rookery_identity::{Heartbeat, ServerKeys};
use rookery_node::{
    DataDirectory, NodeError, OpenedStoreBackend, OpenedStores, TenantBackup, TenantRestore,
};
use rookery_stanza::BareJid;
use rookery_storage::backup::UploadBackupStore;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use super::choice::{BackupChoice, ChosenBackup};
use super::place::OpenBackup;
use super::progress::BackupProgressLine;
use super::report::{HostSettings, RestoreReport};
use super::{failed, format_time, local_installation, replacing, skipping, staging, uploads};
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::store::import_target;
use crate::{output, store};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    backup: BackupChoice,
    /// Restore only this account, unless it already exists
    #[arg(long, value_name = "JID", conflicts_with = "host")]
    account: Option<String>,
    /// Restore only what is missing of this host: its accounts, rooms and pubsub nodes, and the settings and tokens of an
    /// erased one
    #[arg(long)]
    host: Option<String>,
    /// Restore only the uploaded files that existing accounts lack; the server may be running
    #[arg(long, conflicts_with_all = ["account", "host", "if_empty"])]
    only_uploads: bool,
    /// Succeed without a change if the store is already the backup's installation; for jobs that run at every deployment
    #[arg(long, conflicts_with_all = ["account", "host"])]
    if_empty: bool,
}

/// One run of the command.
#[derive(Debug)]
struct RestoreJob<'a> {
    backup: ChosenBackup,
    summary: BackupSummary,
    config: &'a RookeryConfig,
    scope: RestoreScope,
    /// Present if the scope is a host.
    tenant: Option<TenantBackup>,
}

pub(super) fn execute(
    options: RestoreArgs,
    config: &RookeryConfig,
    runtime: &Runtime,
    format: OutputFormat,
) -> Result<(), CliError> {
    let (scope, choice) = (options.scope()?, &options.backup);
    let backup = if options.if_empty {
        skipping::unless_restored(choice, config, runtime, format)?
    } else {
        Some(choice.find(config, runtime, local_installation(config, runtime))?)
    };
    let Some(backup) = backup else { return Ok(()) };
    if options.only_uploads {
        return uploads::restore(&backup, config, format);
    }
    let is_embedded = config.store.kind == StoreKind::Embedded;
    if is_embedded && AdminClient::connect(&config.admin_socket())?.is_some() {
        let what = "a server runs with this configuration: stop it first";
        return Err(CliError::Refused(what.to_owned()));
    }
    let job = RestoreJob::verified(backup, config, scope, format)?;
    // The file may be root's, but what the restore writes must be the server's. Only new threads switch users too.
    let reader = job.backup.place.open()?;
    let has_lost_uploads = reader.heading().has_lost_uploads;
    store::prepare_as_owner(config)?;
    let runtime = &rookery_node::control_runtime(config)?;
    let mut host_settings = HostSettings::NoneMissing;
    let run = |config: &RookeryConfig, directory: &DataDirectory| {
        runtime.block_on(Box::pin(async {
            let stores = store::open(config, directory).await?;
            let restored = job.restore_into(&stores, reader, &mut host_settings).await;
            stores.close().await;
            restored
        }))
    };
    let (restored, note) = if is_embedded && job.scope == RestoreScope::All {
        let restored = staging::replace_store(config, runtime, run);
        (restored, "nothing was restored")
    } else {
        let restored = run(config, &DataDirectory::prepare(&config.data_dir)?);
        (restored, "run the command again to continue")
    };
    let restored = restored.map_err(|failure| match failure {
        CliError::Failed(text) => CliError::Failed(format!("{text}; {note}")),
        other => other,
    })?;
    let report = RestoreReport {
        name: &job.backup.name,
        backup: &job.summary,
        scope: &job.scope,
        restored,
        host_settings,
    };
    report.conclude(format)?;
    if has_lost_uploads {
        return Err(CliError::Partial(format!(
            "the uploaded files were lost before {} was made: get them from an earlier backup with --only-uploads",
            job.backup.name
        )));
    }
    Ok(())
}

// === impl RestoreArgs ===

impl RestoreArgs {
    fn scope(&self) -> Result<RestoreScope, CliError> {
        let address = |text: &String| {
            let parsed = BareJid::parse(text);
            parsed.map_err(|error| CliError::Usage(format!("{text} is not an address: {error}")))
        };
        Ok(match (&self.account, &self.host) {
            (Some(account), _) => RestoreScope::Account(address(account)?),
            (None, Some(host)) => RestoreScope::Host(address(host)?.domain().to_owned()),
            (None, None) => RestoreScope::All,
        })
    }
}

// === impl RestoreJob ===

impl<'a> RestoreJob<'a> {
    fn verified(
        backup: ChosenBackup,
        config: &'a RookeryConfig,
        scope: RestoreScope,
        format: OutputFormat,
    ) -> Result<Self, CliError> {
        let (name, host) = match &scope {
            RestoreScope::Host(host) => (&backup.name, Some(host.as_str())),
            _ => (&backup.name, None),
        };
        let wanted: Vec<_> = host.into_iter().flat_map(TenantBackup::addresses).collect();
        let (summary, entities) = backup.verify(config, &wanted)?;
        let (made, version) = (format_time(summary.created_at), &summary.version);
        format.print_progress(&format!(
            "restoring {name}, made at {made} by rookery {version}"
        ))?;
        if summary.missing > 0 {
            let missing = summary.missing;
            output::print_error(&format!(
                "warning: the backup lacks {missing} messages, which were unreadable when it was made"
            ));
        }
        let tenant = host.map(|it| TenantBackup::new(it, entities, has_accounts(&summary, it)));
        let flaw = if scope == RestoreScope::All && summary.hosts.is_empty() {
            "is the backup of an empty store"
        } else if tenant.as_ref().is_some_and(TenantBackup::is_partly_erased) {
            "was made while the host was being erased"
        } else {
            return Ok(Self {
                backup,
                summary,
                config,
                scope,
                tenant,
            });
        };
        Err(CliError::Refused(format!(
            "nothing was restored: {name} {flaw}; use another backup"
        )))
    }

    async fn restore_into(
        &self,
        stores: &OpenedStores,
        reader: OpenBackup,
        host_settings: &mut HostSettings,
    ) -> Result<RestoreSummary, CliError> {
        let heading = reader.heading().clone();
        let key_store = stores.keys();
        let keys = ServerKeys::decode(&heading.secret, key_store.wrapping());
        let keys = keys.map_err(NodeError::from)?;
        if self.scope != RestoreScope::All {
            key_store.check().await?;
            // Upload links depend on the secret, which a partial restore does not change.
            let own = key_store.read().await?;
            let secret = Some(&keys.secret).filter(|it| **it == own.secret);
            let restored =
                if let (RestoreScope::Host(host), Some(tenant)) = (&self.scope, &self.tenant) {
                    let (restored, settings) = self
                        .import_host(stores, reader, host, tenant, secret)
                        .await?;
                    *host_settings = settings;
                    restored
                } else {
                    self.import(stores, reader, &self.scope, secret).await?
                };
            if restored.accounts > 0 {
                self.warn_of_gaps(stores).await?;
            }
            if restored.accounts > 0 && own != keys {
                output::print_error(
                    "this server's keys differ from the backup's: clients must log in with their passwords once",
                );
            }
            return Ok(restored);
        }
        let import = Box::pin(self.import(stores, reader, &self.scope, Some(&keys.secret)));
        let restored = if let OpenedStoreBackend::Shared(store) = stores.adapter() {
            replacing::take_store(self.config, key_store, &**store, &keys, heading.created_at)
                .await?;
            replacing::while_beating(&**store, import).await?
        } else {
            import.await?
        };
        let is_cluster = self.config.cluster.listen.is_some();
        if !heading.ca_key.is_empty() && !is_cluster {
            let key = key_store
                .wrapping()
                .unwrap(&heading.ca_key)
                .map_err(NodeError::from)?;
            DataDirectory::at(&self.config.data_dir).replace_ca_key(&key)?;
        }
        key_store.install(&keys, None).await?;
        if !self.summary.has_uploads && self.config.uploads.has_store(is_cluster) {
            output::print_error(
                "note: this backup has no uploaded files, so links work only if the upload directory or bucket still has them",
            );
        }
        Ok(restored)
    }

    /// Names what the users of a partial restore will miss.
    async fn warn_of_gaps(&self, stores: &OpenedStores) -> Result<(), CliError> {
        let host = match &self.scope {
            RestoreScope::Host(host) => host,
            RestoreScope::Account(account) => account.domain(),
            RestoreScope::All | RestoreScope::Domains(_) => return Ok(()),
        };
        if !TenantRestore::serves(self.config, stores, host).await? {
            output::print_error(&format!(
                "warning: {host} is not served: add its [[host]] table again, restore it with --host, or run \
                 `rookery host add {host} --keep`"
            ));
        }
        if !self.summary.has_uploads {
            output::print_error(
                "note: this backup has no uploaded files, so files that were deleted with the accounts are still missing",
            );
        }
        Ok(())
    }

    /// Imports a host with its services.
    async fn import_host(
        &self,
        stores: &OpenedStores,
        reader: OpenBackup,
        host: &str,
        backup: &TenantBackup,
        secret: Option<&[u8; 32]>,
    ) -> Result<(RestoreSummary, HostSettings), CliError> {
        let Some(mut tenant) = TenantRestore::begin(self.config, stores, backup).await? else {
            return Err(CliError::Refused(format!(
                "{host} is partly erased: finish that with `rookery host remove {host} --erase --yes`, then restore it"
            )));
        };
        // A domain with accounts was a host of its own.
        let services = tenant
            .services
            .iter()
            .filter(|it| !has_accounts(&self.summary, it));
        let scope = RestoreScope::Domains(services.cloned().chain([host.to_owned()]).collect());
        let restored = self.import(stores, reader, &scope, secret).await?;
        tenant.finish().await?;
        if tenant.restores_settings
            && let OpenedStoreBackend::Shared(store) = stores.adapter()
            && !Heartbeat::read(&**store).await?.writer.is_empty()
        {
            sleep(TenantRestore::NOTICE_TIME).await;
        }
        let settings = match (tenant.restores_settings, tenant.skips_settings) {
            (true, _) => HostSettings::Restored,
            (_, true) => HostSettings::Skipped,
            _ => HostSettings::NoneMissing,
        };
        Ok((restored, settings))
    }

    /// Imports the accounts, and their uploads if there is a `secret` for them.
    async fn import(
        &self,
        stores: &OpenedStores,
        reader: OpenBackup,
        scope: &RestoreScope,
        secret: Option<&[u8; 32]>,
    ) -> Result<RestoreSummary, CliError> {
        let uploads = match secret.filter(|_| self.summary.has_uploads) {
            Some(secret) => self.open_uploads(secret)?,
            None => None,
        };
        let target = RestoreTarget {
            files: uploads.as_ref().map(|it| -> &dyn UploadBackupStore { it }),
            ..import_target(stores)
        };
        let mut progress = BackupProgressLine::new("restored");
        let restored = restore(reader, target, scope, |it| {
            progress.update(it);
        });
        let restored = Box::pin(restored).await.map_err(failed)?;
        if let Some(uploads) = uploads.filter(|_| *scope == RestoreScope::All) {
            uploads.mark().await?;
        }
        Ok(restored)
    }

    fn open_uploads(&self, secret: &[u8]) -> Result<Option<UploadManager>, NodeError> {
        let directory = DataDirectory::prepare(&self.config.data_dir)?;
        rookery_node::open_files_with_secret(
            self.config,
            &directory,
            secret,
            &MetricRegistry::new(),
        )
    }
}

fn has_accounts(backup: &BackupSummary, domain: &str) -> bool {
    backup.hosts.get(domain).is_some_and(|it| it.accounts > 0)
}
