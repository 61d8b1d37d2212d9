//! Test helpers that assign ids to messages and append them. In the server, the account's actor
//! assigns the ids.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_stanza::{BareJid, Jid};

use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, MessageIdAssigner, MessageIdDigest, MessageLog, MessageStoragePurpose,
    MessageToStore, NewMessageRow, StanzaDedupId,
};

/// A test message that is ready to be appended to a message log, except that it has no id yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "the fields are those of NewMessageRow and MessageToStore"
)]
pub struct MessageRowWithoutId {
    pub ingress: StanzaDedupId,
    pub received: u64,
    pub origin: Option<MessageIdDigest>,
    pub payload: Bytes,
    pub account: BareJid,
    pub epoch: u64,
    pub with: Jid,
    pub purpose: MessageStoragePurpose,
}

impl MessageRowWithoutId {
    /// Gives the message an id from `writer`, so that it can be appended to a message log.
    pub fn into_row(self, writer: &mut MessageIdAssigner) -> NewMessageRow {
        let message = MessageToStore {
            ingress: self.ingress,
            received: self.received,
            origin: self.origin,
            with: self.with,
            purpose: self.purpose,
            payload: self.payload,
        };
        writer.set_epoch(self.epoch);
        writer.next_row(self.account, message)
    }
}

/// Extension trait that lets a test append messages to any message log without assigning ids.
#[async_trait]
pub trait MessageLogTestExt: MessageLog {
    /// Assigns ids to the messages and appends them. If the log rejects an id as too low, retries
    /// that message with a higher id.
    async fn append_drafts(
        &self,
        drafts: Vec<MessageRowWithoutId>,
    ) -> Result<Vec<AppendOutcome>, StoreError> {
        let mut writers: BTreeMap<BareJid, MessageIdAssigner> = BTreeMap::new();
        let row = |draft: &MessageRowWithoutId| {
            let writer = writers.entry(draft.account.clone()).or_default();
            draft.clone().into_row(writer)
        };
        let mut results = self.append(drafts.iter().map(row).collect()).await?;
        for (result, draft) in results.iter_mut().zip(drafts) {
            while let AppendOutcome::OutOfOrder { last } = *result {
                let mut writer = MessageIdAssigner::default();
                writer.continue_after(Some(last));
                let again = self.append(vec![draft.clone().into_row(&mut writer)]);
                let missing = || StoreError::Corrupt("no result for a row".to_owned());
                *result = again.await?.pop().ok_or_else(missing)?;
            }
        }
        Ok(results)
    }
}

impl<L: MessageLog + ?Sized> MessageLogTestExt for L {}
