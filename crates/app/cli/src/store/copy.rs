//! `rookery store copy`: copies everything to the store of another configuration, and compares the two.

use std::path::PathBuf;

use rookery_admin::AdminClient;
use rookery_backup::{ComparisonReport, CopyProgress, compare, copy};
use rookery_config::{ConfigSources, RookeryConfig, StoreKind};
use rookery_node::{DataDirectory, KeyStore, StoreKindMark};
use serde_json::json;

use super::{StoreReader, import_target, open, prepare_as_owner, with_keys};
use crate::backup::progress::BackupProgressLine;
use crate::exit::CliError;
use crate::format::OutputFormat;

pub(super) fn execute(
    source: &RookeryConfig,
    to: PathBuf,
    format: OutputFormat,
) -> Result<(), CliError> {
    // A variable such as `ROOKERY_STORE__KIND` describes the source.
    let sources = ConfigSources {
        file: Some(to),
        ..ConfigSources::default()
    };
    let target = rookery_config::load(&sources)?.config;
    check_stores(source, &target)?;
    // Only threads that start later switch users too.
    DataDirectory::switch_to_owner(&target.data_dir)?;
    let from = DataDirectory::at(&source.data_dir);
    let report = rookery_node::control_runtime(source)?.block_on(async {
        let reader = Box::pin(StoreReader::open_existing(source)).await?;
        let report = async {
            let keys = reader.keys(source, &from)?.read_checked().await?;
            let into = prepare_as_owner(&target)?;
            if target.store.kind == StoreKind::Embedded {
                StoreKindMark::new(&target, &into).accept_for_copy().await?;
            }
            let report = Box::pin(copy_and_compare(&reader, &target, &into, format)).await?;
            if report.different == 0 {
                // Login tokens, upload URLs and occupant ids derive from the keys.
                let install = async |it: &KeyStore| it.install(&keys, None).await;
                with_keys(&target, &into, install).await?;
            }
            Ok::<_, CliError>(report)
        };
        let report = Box::pin(report).await;
        reader.close().await;
        report
    })?;
    conclude(&report, format)
}

fn check_stores(source: &RookeryConfig, target: &RookeryConfig) -> Result<(), CliError> {
    let (one, other) = (&source.store, &target.store);
    let is_same = match one.kind {
        StoreKind::Embedded => source.data_dir == target.data_dir,
        StoreKind::Postgres => one.postgres == other.postgres,
        StoreKind::Redis => one.redis == other.redis,
    };
    if one.kind == other.kind && is_same {
        return Err(CliError::Usage(
            "--to: both configurations name the same store".to_owned(),
        ));
    }
    if one.kind == StoreKind::Embedded && !source.data_dir.is_dir() {
        let path = source.data_dir.display();
        return Err(CliError::Refused(format!(
            "data_dir: {path} does not exist; nothing was ever stored"
        )));
    }
    for (config, role) in [(source, "source"), (target, "target")] {
        if AdminClient::connect(&config.admin_socket())?.is_some() {
            return Err(CliError::Refused(format!(
                "a server runs with the {role} configuration: stop it first"
            )));
        }
    }
    Ok(())
}

async fn copy_and_compare(
    source: &StoreReader,
    target: &RookeryConfig,
    directory: &DataDirectory,
    format: OutputFormat,
) -> Result<ComparisonReport, CliError> {
    let interrupted =
        |error| CliError::Failed(format!("{error}; run the command again to continue"));
    let stores = open(target, directory).await?;
    let mut line = BackupProgressLine::new("copied");
    let show = |progress: &CopyProgress| line.show(|| describe(progress));
    let copied = copy(source.source(), import_target(&stores), show).await;
    stores.close().await;
    drop(line);
    format.print_progress(&describe(&copied.map_err(interrupted)?))?;

    // Read the target as its server will: after it was closed.
    let target = StoreReader::open(target, directory).await?;
    let mut line = BackupProgressLine::new("compared");
    let show = |report: &ComparisonReport| {
        line.show(|| {
            format!(
                "compared: accounts, rooms and services: {}",
                report.accounts
            )
        });
    };
    let report = compare(source.source(), target.source(), show).await;
    target.close().await;
    report.map_err(interrupted)
}

fn describe(progress: &CopyProgress) -> String {
    let CopyProgress {
        accounts,
        messages,
        existing,
    } = progress;
    format!(
        "copied: accounts, rooms and services: {accounts}; messages: {messages}; already in the target: {existing}"
    )
}

fn conclude(report: &ComparisonReport, format: OutputFormat) -> Result<(), CliError> {
    let ComparisonReport {
        accounts,
        messages,
        damaged,
        different,
        examples,
    } = report;
    if *different > 0 {
        let examples: Vec<String> = examples.iter().map(ToString::to_string).collect();
        return Err(CliError::Refused(format!(
            "{different} of {accounts} accounts, rooms and services differ in the target, such as {}: it had them before, or a server has \
             used one of the stores; delete them there with `rookery user delete` and copy again, or use an empty target",
            examples.join(", ")
        )));
    }
    let line = format!(
        "equal in both stores: accounts, rooms and services: {accounts}; messages: {messages}"
    );
    let json = json!({ "answer": "copied", "entities": accounts, "messages": messages, "missing": damaged });
    format.print_result(&line, &json)?;
    if *damaged > 0 {
        return Err(CliError::Partial(format!(
            "{damaged} messages cannot be read in the source, and were not copied: `rookery log check` names them"
        )));
    }
    Ok(())
}
