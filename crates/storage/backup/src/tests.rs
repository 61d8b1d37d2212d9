//! Tests of backup, restore and damage detection with an in-memory store.

use std::time::Duration;

use proptest::prelude::*;
use rookery_stanza::{BareJid, Jid, StoredMessageId};
use rookery_storage::backup::{AccountExportStore, MessageLogExportPage, MessageLogExportStore};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{
    MemoryMessageLog, MessageLog, MessageStoragePurpose, StanzaDedupId,
};
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, ScramCredentials,
    ScramKeys, StoreError, WriteFencingToken,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};

use crate::{
    BackupError, BackupHeader, BackupReader, BackupSource, BackupSummary, RestoreScope,
    RestoreSummary, RestoreTarget,
};
use crate::{create, restore};

/// Number of messages per account.
const MESSAGES: u64 = 25;

#[derive(Debug, Default)]
pub(crate) struct MemoryBackend {
    pub(crate) store: MemoryStore,
    log: MemoryMessageLog,
}

impl MemoryBackend {
    pub(crate) fn source(&self) -> BackupSource<'_> {
        BackupSource {
            accounts: &self.store,
            logs: &self.log,
            files: None,
        }
    }

    pub(crate) fn target(&self) -> RestoreTarget<'_> {
        RestoreTarget {
            accounts: &self.store,
            logs: &self.log,
            put_accounts: &self.store,
            put_logs: &self.log,
            files: None,
        }
    }

    pub(crate) async fn add(&self, name: &str, mark: u8) {
        let keys = ScramKeys {
            salt: vec![mark; 16],
            iterations: 4096,
            stored_key: vec![mark; 20],
            server_key: vec![mark; 20],
        };
        let credentials = ScramCredentials {
            sha1: keys,
            ..ScramCredentials::default()
        };
        let created = self.store.create_accounts(vec![(jid(name), credentials)]);
        created.await.unwrap();
    }

    async fn message(&self, name: &str, count: u64, purpose: MessageStoragePurpose) {
        self.padded_message(name, count, purpose, 0).await;
    }

    /// Gives an account more messages than wait in memory. The first one alone exceeds that.
    async fn enlarge(&self, name: &str) {
        for count in 100..103 {
            let (purpose, padding) = (MessageStoragePurpose::Archive, crate::MAX_BUFFERED_BYTES);
            self.padded_message(name, count, purpose, padding).await;
        }
    }

    async fn padded_message(
        &self,
        name: &str,
        count: u64,
        purpose: MessageStoragePurpose,
        padding: usize,
    ) {
        let message = MessageRowWithoutId {
            ingress: StanzaDedupId { session: 1, count },
            received: 1_700_000_000_000 + count,
            origin: None,
            payload: format!("<message id='{count}'{}/>", " ".repeat(padding)).into(),
            account: jid(name),
            epoch: 0,
            with: Jid::parse("nurse@b.example/home").unwrap(),
            purpose,
        };
        self.log.append_drafts(vec![message]).await.unwrap();
    }

    /// All stored data of an account.
    async fn all(&self, name: &str) -> impl PartialEq + std::fmt::Debug + use<> {
        let (mut parts, mut after) = (Vec::new(), None);
        loop {
            let part = self.log.export_page(&jid(name), after).await.unwrap();
            let Some(last) = part.last() else { break };
            after = Some(last);
            parts.push(part);
        }
        let end = self.log.last_row_id(&jid(name)).await.unwrap();
        let account = self.store.account(&jid(name)).await.unwrap();
        (account, parts, end)
    }
}

pub(crate) fn jid(text: &str) -> BareJid {
    BareJid::parse(text).unwrap()
}

const NAMES: [&str; 3] = ["juliet@a.example", "romeo@a.example", "nurse@b.example"];

/// A server with three accounts.
async fn server() -> MemoryBackend {
    let server = MemoryBackend::default();
    for (mark, name) in (1..).zip(NAMES) {
        server.add(name, mark).await;
        for count in 0..MESSAGES {
            let purpose = match count % 3 {
                0 => MessageStoragePurpose::Archive,
                1 => MessageStoragePurpose::Delivery(vec!["home".to_owned()]),
                _ => MessageStoragePurpose::Both(Vec::new()),
            };
            server.message(name, count, purpose).await;
        }
    }
    let write = AccountRecordWrite::Put {
        kind: "private",
        name: "notes".to_owned(),
        value: vec![7; 300],
        terms: Vec::new(),
    };
    let update = AccountRecordUpdate {
        account: jid(NAMES[0]),
        writes: vec![write],
        limit: u64::MAX,
    };
    server
        .store
        .update_data(update, WriteFencingToken::NONE)
        .await
        .unwrap();
    server
}

pub(crate) async fn written(
    source: BackupSource<'_>,
) -> Result<(Vec<u8>, BackupSummary), BackupError> {
    let heading = BackupHeader {
        created_at: 1_700_000_000_000,
        version: "0.1.0".to_owned(),
        secret: vec![1; 32],
        ..BackupHeader::default()
    };
    create(source, heading, Vec::new(), |_| ()).await
}

pub(crate) fn verified(bytes: &[u8]) -> Result<BackupSummary, BackupError> {
    BackupReader::open(bytes)?.verify(|_| ())
}

#[tokio::test]
async fn a_backup_restores_all_accounts_and_messages() {
    let server = server().await;
    let (bytes, summary) = written(server.source()).await.unwrap();
    let total = summary.total();
    assert_eq!((total.accounts, total.messages), (3, 3 * MESSAGES));
    assert_eq!(verified(&bytes).unwrap(), summary);

    let backup = BackupReader::open(&*bytes).unwrap();
    assert_eq!(backup.heading().secret, [1; 32]);
    let other = MemoryBackend::default();
    let put = restore(backup, other.target(), &RestoreScope::All, |_| ()).await;
    let expected = RestoreSummary {
        accounts: 3,
        messages: 3 * MESSAGES,
        ..RestoreSummary::default()
    };
    assert_eq!(put.unwrap(), expected);
    for name in NAMES {
        assert_eq!(other.all(name).await, server.all(name).await);
    }
}

#[tokio::test]
async fn a_partial_restore_leaves_existing_accounts_unchanged() {
    let (server, other) = (server().await, MemoryBackend::default());
    let (bytes, _) = written(server.source()).await.unwrap();
    other.add(NAMES[0], 9).await;
    // Store a message without an account, as if a deleted account of this name had left it behind.
    other
        .message(NAMES[1], 900, MessageStoragePurpose::Archive)
        .await;
    let before = other.all(NAMES[0]).await;
    for (only, accounts, existing) in [
        (RestoreScope::Account(jid(NAMES[2])), 1, 0),
        (RestoreScope::Host("a.example".to_owned()), 1, 1),
        (RestoreScope::All, 0, 3),
    ] {
        let backup = BackupReader::open(&*bytes).unwrap();
        let put = restore(backup, other.target(), &only, |_| ())
            .await
            .unwrap();
        assert_eq!((put.accounts, put.existing), (accounts, existing));
    }
    assert_eq!(other.all(NAMES[0]).await, before);
    assert_eq!(other.all(NAMES[1]).await, server.all(NAMES[1]).await);
    assert_eq!(other.all(NAMES[2]).await, server.all(NAMES[2]).await);
}

/// A message log exporter that simulates a concurrent change or a damaged message during the backup of Romeo's account.
struct EventInjectingLogExporter<'a> {
    server: &'a MemoryBackend,
    event: InjectedExportEvent,
}

#[derive(Clone, Copy, PartialEq)]
enum InjectedExportEvent {
    /// Romeo keeps receiving messages.
    Messages,
    /// Romeo's account is deleted, and another user registers the same name.
    AccountRecreated,
    /// One message cannot be read.
    Damage,
    /// Each read takes a second.
    Latency,
}

#[async_trait::async_trait]
impl MessageLogExportStore for EventInjectingLogExporter<'_> {
    async fn last_row_id(&self, account: &BareJid) -> Result<Option<StoredMessageId>, StoreError> {
        self.server.log.last_row_id(account).await
    }

    async fn export_page(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, StoreError> {
        let MemoryBackend { store, log } = self.server;
        let romeo = jid(NAMES[1]);
        let mut part = log.export_page(account, after).await?;
        if self.event == InjectedExportEvent::Latency {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        if *account != romeo {
            return Ok(part);
        }
        match self.event {
            InjectedExportEvent::Messages => {
                let count = after.map_or(0, |after| after.time() - 1_700_000_000_000);
                for more in 1000..1020 {
                    let purpose = MessageStoragePurpose::Archive;
                    self.server.message(NAMES[1], count + more, purpose).await;
                }
            }
            InjectedExportEvent::AccountRecreated => {
                let is_first = store.credentials(&romeo).await?.unwrap().salt()[0] == 2;
                if is_first {
                    store.delete_account(&romeo).await?;
                    log.erase(&romeo).await?;
                    self.server.add(NAMES[1], 77).await;
                    self.server
                        .message(NAMES[1], 5000, MessageStoragePurpose::Archive)
                        .await;
                }
            }
            InjectedExportEvent::Damage if after.is_none() => {
                part.damaged.push(part.rows.remove(4).row.id);
            }
            InjectedExportEvent::Damage | InjectedExportEvent::Latency => {}
        }
        Ok(part)
    }
}

async fn read_while(event: InjectedExportEvent) -> (MemoryBackend, BackupSummary, MemoryBackend) {
    read_from(server().await, event).await
}

async fn read_from(
    server: MemoryBackend,
    event: InjectedExportEvent,
) -> (MemoryBackend, BackupSummary, MemoryBackend) {
    let busy = EventInjectingLogExporter {
        server: &server,
        event,
    };
    let source = BackupSource {
        accounts: &server.store,
        logs: &busy,
        files: None,
    };
    let (bytes, summary) = written(source).await.unwrap();
    assert_eq!(verified(&bytes).unwrap(), summary);
    let (other, backup) = (
        MemoryBackend::default(),
        BackupReader::open(&*bytes).unwrap(),
    );
    let put = restore(backup, other.target(), &RestoreScope::All, |_| ()).await;
    assert_eq!(put.unwrap().accounts, summary.total().accounts);
    (server, summary, other)
}

#[tokio::test]
async fn a_backup_finishes_while_an_account_keeps_receiving_messages() {
    let (_, summary, _) = read_while(InjectedExportEvent::Messages).await;
    assert_eq!(summary.total().messages, 3 * MESSAGES);
}

#[tokio::test]
async fn an_account_recreated_during_a_backup_inherits_no_messages() {
    let (server, summary, other) = read_while(InjectedExportEvent::AccountRecreated).await;
    assert_eq!(summary.total().messages, 2 * MESSAGES + 1);
    assert_eq!(other.all(NAMES[1]).await, server.all(NAMES[1]).await);
}

#[tokio::test]
async fn a_large_account_recreated_during_a_backup_inherits_no_messages() {
    let server = MemoryBackend::default();
    server.add(NAMES[1], 2).await;
    server.enlarge(NAMES[1]).await;
    let (server, summary, other) = read_from(server, InjectedExportEvent::AccountRecreated).await;
    assert_eq!(summary.total().messages, 1);
    assert_eq!(other.all(NAMES[1]).await, server.all(NAMES[1]).await);
}

#[tokio::test(start_paused = true)]
async fn small_and_large_accounts_are_read_at_once_and_restored_whole() {
    let server = server().await;
    let names: Vec<_> = (0..100).map(|it| format!("user{it}@a.example")).collect();
    for (number, name) in names.iter().enumerate() {
        server.add(name, 9).await;
        server
            .message(name, 0, MessageStoragePurpose::Archive)
            .await;
        if number % 60 == 1 {
            server.enlarge(name).await;
        }
    }
    let began = tokio::time::Instant::now();
    let (server, summary, other) = read_from(server, InjectedExportEvent::Latency).await;
    // This is simulated time. One account after another would take over 100 seconds.
    assert!(
        began.elapsed() < Duration::from_secs(25),
        "{:?}",
        began.elapsed()
    );
    assert_eq!(summary.total().accounts, 103);
    for name in &names {
        assert!(other.all(name).await == server.all(name).await, "{name}");
    }
}

#[tokio::test]
async fn rotated_or_encrypted_keys_need_format_3() {
    let heading = BackupHeader {
        secret: vec![1; 64],
        ..BackupHeader::default()
    };
    let empty = MemoryBackend::default();
    let created = create(empty.source(), heading.clone(), Vec::new(), |_| ());
    let (bytes, _) = created.await.unwrap();
    assert!(bytes.starts_with(b"rookery backup 3\n"));
    let backup = BackupReader::open(&*bytes).unwrap();
    assert_eq!(*backup.heading(), heading);
    assert!(!backup.has_data().unwrap());
}

#[tokio::test]
async fn an_unreadable_message_is_counted_as_missing() {
    let (_, summary, _) = read_while(InjectedExportEvent::Damage).await;
    assert_eq!(summary.missing, 1);
    assert_eq!(summary.total().messages, 3 * MESSAGES - 1);
}

#[tokio::test]
async fn a_store_failure_aborts_the_backup() {
    let server = server().await;
    let failure = StoreError::Unavailable("injected failure".to_owned());
    server.log.inject_failure(Some(failure.clone()));
    let failed = written(server.source()).await.unwrap_err();
    assert!(matches!(failed, BackupError::Store(error) if error == failure));
}

#[tokio::test]
async fn foreign_files_and_newer_formats_give_specific_errors() {
    let (bytes, _) = written(server().await.source()).await.unwrap();
    assert!(bytes.starts_with(b"rookery backup 1\n"));
    for other in [
        &b""[..],
        b"SQLite format 3\0",
        b"rookery backup x\n",
        &[b'a'; 99],
    ] {
        assert!(matches!(verified(other), Err(BackupError::NotABackup)));
    }
    let newer = [b"rookery backup 4\n", &bytes[17..]].concat();
    let error = verified(&newer).unwrap_err().to_string();
    let words = "the backup has format 4, and this rookery reads formats up to 3: use the newer rookery that made it";
    assert_eq!(error, words);
}

#[tokio::test]
async fn a_truncated_backup_or_trailing_data_is_detected() {
    let (bytes, _) = written(server().await.source()).await.unwrap();
    for end in 0..bytes.len() {
        assert!(verified(&bytes[..end]).is_err(), "{end} bytes");
    }
    assert!(verified(&[&bytes[..], b"x"].concat()).is_err());
    assert!(verified(&[&bytes[..], &bytes[17..]].concat()).is_err());
}

/// The file `tests/1.backup` was written by the first version. Never change it.
#[test]
fn a_backup_of_the_first_version_is_read() {
    let summary = verified(include_bytes!("tests/1.backup")).unwrap();
    let total = summary.total();
    assert_eq!((total.accounts, total.messages), (3, 3 * MESSAGES));
}

proptest! {
    #[test]
    fn every_corrupted_byte_is_detected(place: prop::sample::Index, change in 1..=u8::MAX) {
        let mut bytes = include_bytes!("tests/1.backup").to_vec();
        let place = place.index(bytes.len());
        bytes[place] ^= change;
        prop_assert!(verified(&bytes).is_err(), "byte {}", place);
    }

    #[test]
    fn arbitrary_bytes_never_cause_a_panic(rest: Vec<u8>) {
        prop_assert!(verified(&rest).is_err());
        prop_assert!(verified(&[b"rookery backup 1\n", &rest[..]].concat()).is_err());
    }
}
