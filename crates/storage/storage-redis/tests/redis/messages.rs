//! Helpers that build and append test messages.

use rookery_stanza::BareJid;
use rookery_storage::message_log::{
    AppendOutcome, MessageLog, MessageLogPagingExt as _, MessageStoragePurpose, StanzaDedupId,
    StoredMessageId,
};
use rookery_storage::{ScramCredentials, ScramKeys, StoreError};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};

/// Receive time of the first message, in milliseconds since the Unix epoch.
pub(crate) const START: u64 = 1_700_000_000_000;

pub(crate) fn account(text: &str) -> BareJid {
    BareJid::parse(text).unwrap()
}

/// Builds a test message for `account` that is both archived and awaiting delivery.
pub(crate) fn message(account: &BareJid, count: u64) -> MessageRowWithoutId {
    MessageRowWithoutId {
        ingress: StanzaDedupId { session: 1, count },
        received: START + count,
        origin: None,
        payload: format!("<message id='{count}'/>").into(),
        account: account.clone(),
        epoch: 0,
        with: account.clone().into(),
        purpose: MessageStoragePurpose::Both(Vec::new()),
    }
}

pub(crate) async fn append(
    log: &impl MessageLog,
    message: MessageRowWithoutId,
) -> Result<StoredMessageId, StoreError> {
    match log.append_drafts(vec![message]).await?.as_slice() {
        [AppendOutcome::Stored(id) | AppendOutcome::Duplicate(id)] => Ok(*id),
        other => panic!("{other:?}"),
    }
}

/// Counts an account's undelivered messages.
pub(crate) async fn owed(log: &impl MessageLog, account: &BareJid) -> usize {
    log.read_owed(account, None, 100_000).await.unwrap().len()
}

pub(crate) fn credentials() -> ScramCredentials {
    let keys = ScramKeys {
        salt: vec![1],
        iterations: 1,
        stored_key: vec![2],
        server_key: vec![3],
    };
    ScramCredentials {
        sha1: keys.clone(),
        sha256: keys.clone(),
        sha512: keys,
    }
}
