//! Tests of the files that an export writes.

use std::os::unix::fs::MetadataExt as _;

use futures_util::FutureExt as _;
use rookery_stanza::{StanzaDedupId, StoredMessageId};
use rookery_storage::access::AccountBan;
use rookery_storage::backup::{
    AccountImportStore as _, MessageLogImportStore as _, MessageRowBackup,
};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{
    MemoryMessageLog, MessageRow, MessageStoragePurpose, PAGE_BYTES,
};
use rookery_storage::{Roster, ScramCredentials, ScramKeys};

use super::*;

/// Exports an account whose keys are `key`, and returns its file.
fn exported(ban: Option<AccountBan>, purposes: Vec<MessageStoragePurpose>) -> String {
    let (accounts, logs, jid) = (
        &MemoryStore::new(),
        &MemoryMessageLog::new(),
        BareJid::from_prepared("a@localhost"),
    );
    let keys = ScramKeys {
        stored_key: b"key".to_vec(),
        ..ScramKeys::default()
    };
    let account = AccountBackup {
        account: jid.clone(),
        entity: StoredEntityKind::Account(
            ScramCredentials::default().with_keys(ScramHash::Sha1, keys),
        ),
        roster: Roster::default(),
        data: crate::entity::to_backup(rookery_auth::imported::status_records(ban, 1).unwrap()),
    };
    accounts
        .import_account(account)
        .now_or_never()
        .unwrap()
        .unwrap();
    let rows = purposes.into_iter().zip(1..).map(|(purpose, count)| {
        let payload = format!(
            "<message><body>{}</body></message>",
            "x".repeat(PAGE_BYTES / 2)
        )
        .into();
        let row = MessageRow {
            id: StoredMessageId::next(None, count, 0),
            ingress: StanzaDedupId { session: 1, count },
            received: count,
            with: jid.to_jid(),
            purpose,
            payload,
            foreign_id: None,
        };
        MessageRowBackup { row, origin: None }
    });
    logs.import_rows(&jid, rows.collect(), None)
        .now_or_never()
        .unwrap()
        .unwrap();
    export(accounts, logs)
}

fn export(accounts: &MemoryStore, logs: &MemoryMessageLog) -> String {
    let directory = tempfile::tempdir().unwrap();
    let export = Export {
        source: BackupSource {
            accounts,
            logs,
            files: None,
        },
        directory: directory.path(),
        host: None,
        hash: ScramHash::Sha1,
        now: 10,
    };
    assert_eq!(export.run().now_or_never().unwrap().unwrap().damaged, 0);
    assert!(matches!(
        export.run().now_or_never(),
        Some(Err(ExportError::Refused(_)))
    ));
    let file = directory.path().join("a@localhost.xml");
    assert_eq!(file.metadata().unwrap().mode() & 0o077, 0);
    fs::read_to_string(file).unwrap()
}

#[test]
fn keys_come_first_in_the_form_of_ejabberd_and_not_at_all_during_a_ban() {
    let ban = |until| {
        Some(AccountBan {
            until,
            ..AccountBan::default()
        })
    };
    let find = |xml: String| [">YTJWNQ==<", ">a2V5<", "<banned"].map(|it| xml.find(it));
    assert!(
        matches!(find(exported(ban(Some(5)), Vec::new())), [Some(twice), Some(once), None] if twice < once)
    );
    assert!(matches!(
        find(exported(ban(None), Vec::new())),
        [None, None, Some(_)]
    ));
}

#[test]
fn messages_of_all_pages_go_to_their_sections() {
    use MessageStoragePurpose::{Archive, Both, Delivery};
    let xml = exported(
        None,
        vec![
            Archive,
            Archive,
            Both(Vec::new()),
            Archive,
            Delivery(Vec::new()),
        ],
    );
    let (archive, offline) = xml.split_once("<offline-messages>").unwrap();
    assert_eq!(archive.matches("<message").count(), 4);
    assert_eq!(
        ["<message", "<delay", "<stanza-id"].map(|it| offline.matches(it).count()),
        [2, 2, 1]
    );
}
