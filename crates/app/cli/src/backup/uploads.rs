//! Decides whether a backup includes the uploaded files, and restores only those.

use rookery_backup::restore_uploads;
use rookery_config::RookeryConfig;
use rookery_files::{UploadManager, has_had_uploads};
use rookery_identity::ServerKeys;
use rookery_node::{DataDirectory, NodeError, open_files_with_secret};
use rookery_telemetry::MetricRegistry;
use serde_json::json;

use super::choice::ChosenBackup;
use super::failed;
use super::progress::BackupProgressLine;
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;
use crate::store::{self, StoreReader};

/// The options of `backup create` for uploaded files.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct UploadsChoice {
    /// Include the uploaded files even if they are in a bucket. Those in a directory are included by default
    #[arg(long)]
    uploads: bool,
    /// Leave the uploaded files out
    #[arg(long, conflicts_with = "uploads")]
    no_uploads: bool,
}

/// The uploaded files, as a new backup finds them.
#[derive(Debug)]
pub(super) enum BackupUploads {
    Included(Box<UploadManager>),
    Omitted,
    Lost,
}

impl UploadsChoice {
    pub(super) async fn open(
        self,
        config: &RookeryConfig,
        store: &StoreReader,
        secret: &[u8],
    ) -> Result<BackupUploads, CliError> {
        if self.no_uploads {
            return Ok(BackupUploads::Omitted);
        }
        let is_used = has_had_uploads(store.source().accounts).await?;
        let is_wanted = self.uploads || config.uploads.bucket.name.is_empty();
        let found = async {
            let directory = DataDirectory::at(&config.data_dir);
            // Opening would create the directory, perhaps as root.
            if directory.lacks_upload_directory(config) {
                return Ok(Some(BackupUploads::Lost).filter(|_| is_used));
            }
            let files = open_files_with_secret(config, &directory, secret, &MetricRegistry::new())?;
            Ok::<_, CliError>(match files {
                Some(files) if is_used && !files.is_marked().await? => Some(BackupUploads::Lost),
                Some(files) if is_wanted => Some(BackupUploads::Included(Box::new(files))),
                _ => None,
            })
        };
        let why = match found.await {
            Ok(Some(found)) => return Ok(found),
            Err(error) if is_wanted => {
                let what =
                    format!("no backup was made: {error}; --no-uploads leaves the files out");
                return Err(CliError::Failed(what));
            }
            Err(error) => format!("they are in a bucket, which cannot be checked: {error}"),
            Ok(None) if is_wanted => "this configuration stores none".to_owned(),
            Ok(None) => "they are in a bucket; --uploads includes them".to_owned(),
        };
        if is_used {
            output::print_error(&format!("note: the backup has no uploaded files: {why}"));
        }
        Ok(BackupUploads::Omitted)
    }
}

/// Restores the missing files of existing accounts. It only reads the store, so the server may be running.
pub(super) fn restore(
    backup: &ChosenBackup,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let refused = |why: &str| CliError::Refused(format!("nothing was restored: {why}"));
    if !backup.verify(config, &[])?.0.has_uploads {
        let name = &backup.name;
        return Err(refused(&format!(
            "{name} has no uploaded files; name an earlier backup"
        )));
    }
    let reader = backup.place.open()?;
    let directory = store::prepare_as_owner(config)?;
    let runtime = rookery_node::control_runtime(config)?;
    let store = runtime.block_on(Box::pin(StoreReader::open_existing(config)))?;
    let restored = runtime.block_on(Box::pin(async {
        let key_store = store.keys(config, &directory)?;
        let secret = key_store.read_checked().await?.secret;
        let keys = ServerKeys::decode(&reader.heading().secret, key_store.wrapping());
        if keys.map_err(NodeError::from)?.secret != secret {
            return Err(refused("the backup is of another installation"));
        }
        let files = open_files_with_secret(config, &directory, &secret, &MetricRegistry::new())?;
        let files = files.ok_or_else(|| refused("this configuration stores no uploads"))?;
        let mut progress = BackupProgressLine::new("read");
        let accounts = store.source().accounts;
        let restored = restore_uploads(reader, accounts, &files, |it| progress.update(it)).await;
        let restored = restored.map_err(failed)?;
        files.mark().await?;
        Ok(restored)
    }));
    runtime.block_on(store.close());
    let restored = restored?;
    let json =
        json!({ "answer": "restored", "name": backup.name, "total": { "uploads": restored } });
    format.print_result(&format!("restored: uploads: {restored}"), &json)
}
