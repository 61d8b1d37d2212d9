//! Reads and removes the offline messages in an account's message log (XEP-0013).

use std::sync::Arc;

use rookery_extension::ResultMessageSink;
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Jid, Stanza, StanzaError, StoredMessageId, ns};
use rookery_storage::message_log::{MessageLog, MessageLogPagingExt as _, MessageRow};
use rookery_storage::records::to_stanza_error;
use rookery_xml::Element;

/// Number of offline messages fetched per store read.
const MESSAGES_PER_READ: usize = 100;

/// Access to the offline messages in one account's message log.
pub(super) struct OfflineMessageQueue {
    pub(super) log: Arc<dyn MessageLog>,
    pub(super) account: BareJid,
    /// Whether messages of the account are archived.
    pub(super) has_archive: bool,
}

// === impl OfflineMessageQueue ===

impl OfflineMessageQueue {
    /// Sends these messages to the requester. Skips any that another client has removed in the meantime.
    pub(super) async fn send(
        &self,
        mut ids: &[StoredMessageId],
        asker: &mut dyn ResultMessageSink,
    ) -> Result<(), StanzaError> {
        while !ids.is_empty() {
            let page = ids.iter().take(MESSAGES_PER_READ).copied().collect();
            let rows = self.log.owed_rows(&self.account, page).await;
            let rows = rows.map_err(|error| to_stanza_error(&error))?;
            ids = ids.get(rows.len().max(1)..).unwrap_or_default();
            let mut messages = rows.into_iter().filter_map(|row| self.message(row?));
            asker.send(&mut messages).await?;
        }
        Ok(())
    }

    /// Removes these messages from the offline queue, by marking them as delivered.
    pub(super) async fn remove(&self, ids: Vec<StoredMessageId>) -> Result<(), StanzaError> {
        let removed = self.log.confirm(&self.account, ids).await;
        removed.map_err(|error| to_stanza_error(&error))
    }

    /// Builds the copy of a stored message for the requester, with its id in `<offline/>` (§2.4). Returns `None` if
    /// the stored message cannot be parsed.
    fn message(&self, row: MessageRow) -> Option<Stanza> {
        let id = row.id.to_string();
        let mut message = match Stanza::parse_trusted(row.payload) {
            Ok(message) => message,
            Err(error) => {
                tracing::error!(account = %self.account, row = %id, %error, "cannot parse a stored offline message; skipping it");
                return None;
            }
        };
        // Clients treat a `<stanza-id/>` as an archive id (XEP-0313 §3.5). So omit it if the
        // account has an archive but this message is not in it.
        if row.purpose.is_archived() || !self.has_archive {
            let stanza_id = StanzaId {
                id: id.as_str().into(),
                by: self.account.to_jid(),
            };
            message.append(stanza_id.to_element());
        }
        let delay = DelayedDelivery {
            from: Jid::from_parts(None, self.account.domain(), None).ok(),
            stamp: i64::try_from(row.received).unwrap_or(i64::MAX),
            reason: None,
        };
        message.append(delay.to_element());
        let item = Element::new("item", ns::FLEXIBLE_OFFLINE).with_attribute("node", id);
        message.append(Element::new("offline", ns::FLEXIBLE_OFFLINE).with_child(item));
        Some(message)
    }
}
