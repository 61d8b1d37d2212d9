//! A store that has lost a part is refused until the loss is accepted.

use std::fs;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use rookery_stanza::BareJid;
use rookery_storage::message_log::MessageStoragePurpose;
use rookery_storage::{AccountStore, StoredEntityKind};
use rookery_storage_embedded::{
    EmbeddedBackupSource, EmbeddedMessageLog, EmbeddedOpenError, EmbeddedStore,
    EmbeddedStoreConfig, MessageLogConfig, StoreParts, check_log,
};
use rookery_telemetry::MetricRegistry;

use crate::erasure::add;

fn parts(folder: &Path) -> StoreParts {
    StoreParts::new(&folder.join("db"), &folder.join("messages"))
}

/// Runs as a server does, and adds a room and several segments of messages.
async fn serve(folder: &Path, run: u64) {
    parts(folder).check().unwrap();
    fs::create_dir_all(folder.join("messages")).unwrap();
    let registry = MetricRegistry::new();
    let store = EmbeddedStore::open(
        &folder.join("db"),
        &EmbeddedStoreConfig::default(),
        &registry,
    )
    .unwrap();
    let config = MessageLogConfig {
        segment_bytes: NonZeroU32::new(64 << 10).unwrap(),
        ..MessageLogConfig::default()
    };
    let log = EmbeddedMessageLog::open(&folder.join("messages"), &config, &registry).unwrap();
    store.migrate_legacy_messages(&*log).await.unwrap();
    let room = BareJid::parse(&format!("room{run}@montague.example")).unwrap();
    store
        .create_entities(vec![(room, StoredEntityKind::Room)])
        .await
        .unwrap();
    for day in run * 10..run * 10 + 5 {
        add(
            &log,
            day,
            &"x".repeat(30_000),
            MessageStoragePurpose::Archive,
        )
        .await;
    }
    log.close().await;
    parts(folder).record().unwrap();
    store.close().await;
}

/// The segments that have messages.
fn segments(folder: &Path) -> Vec<PathBuf> {
    let all = (1..20).map(|it| folder.join(format!("messages/messages-{it:010}.log")));
    all.filter(|it| fs::read(it).is_ok_and(|bytes| bytes.contains(&b'x')))
        .collect()
}

fn remove_index(folder: &Path) {
    for ending in ["", "-wal", "-shm"] {
        drop(fs::remove_file(
            folder.join(format!("messages/messages.db{ending}")),
        ));
    }
}

#[tokio::test]
async fn each_loss_is_refused_until_it_is_accepted() {
    let losses: [fn(&Path); 12] = [
        |it| fs::remove_dir_all(it.join("messages")).unwrap(),
        |it| {
            for segment in segments(it) {
                fs::remove_file(segment).unwrap();
            }
        },
        |it| fs::remove_file(&segments(it)[0]).unwrap(),
        |it| fs::write(&segments(it)[1], "").unwrap(),
        |it| fs::remove_file(segments(it).last().unwrap()).unwrap(),
        |it| {
            let last = segments(it).pop().unwrap();
            fs::write(&last, &fs::read(&last).unwrap()[..1000]).unwrap();
        },
        |it| {
            remove_index(it);
            fs::remove_file(&segments(it)[0]).unwrap();
        },
        |it| {
            remove_index(it);
            fs::remove_file(segments(it).last().unwrap()).unwrap();
        },
        |it| fs::rename(it.join("older"), it.join("db")).unwrap(),
        |it| fs::remove_file(it.join("secret")).unwrap(),
        // The next two are also the stores of earlier releases, which wrote no list.
        |it| {
            fs::remove_file(it.join("store-parts")).unwrap();
            fs::remove_dir_all(it.join("messages")).unwrap();
        },
        |it| {
            fs::remove_file(it.join("store-parts")).unwrap();
            fs::remove_file(segments(it).last().unwrap()).unwrap();
        },
    ];
    for (case, lose) in losses.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        let (folder, messages) = (directory.path(), directory.path().join("messages"));
        fs::write(folder.join("secret"), "key").unwrap();
        serve(folder, 0).await;
        fs::copy(folder.join("db"), folder.join("older")).unwrap();
        serve(folder, 1).await;
        lose(folder);
        let refused = parts(folder).record();
        assert!(
            matches!(refused, Err(EmbeddedOpenError::PartLost { .. })),
            "{case}: {refused:?}"
        );
        let refused = EmbeddedBackupSource::open(&folder.join("db"), &messages).unwrap_err();
        assert!(
            refused.to_string().contains("has lost data"),
            "{case}: {refused}"
        );
        fs::create_dir_all(&messages).unwrap();
        parts(folder).accept_losses().unwrap();
        serve(folder, 2).await;
        assert!(check_log(&messages).unwrap().is_intact(), "{case}");
    }
}

#[tokio::test]
async fn a_lost_index_is_no_loss_and_messages_are_never_served_without_their_database() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path();
    serve(folder, 0).await;
    remove_index(folder);
    serve(folder, 1).await;
    fs::write(folder.join("db"), "").unwrap();
    let refused = parts(folder).accept_losses();
    assert!(
        matches!(refused, Err(EmbeddedOpenError::OrphanedMessages(_))),
        "{refused:?}"
    );
    fs::rename(folder.join("messages"), folder.join("away")).unwrap();
    parts(folder).check().unwrap_err();
    parts(folder).accept_losses().unwrap();
    serve(folder, 2).await;
    for name in ["db", "store-parts"] {
        fs::remove_file(folder.join(name)).unwrap();
        parts(folder).check().unwrap_err();
    }
}
