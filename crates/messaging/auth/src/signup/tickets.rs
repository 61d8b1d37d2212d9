//! Limits that hold across nodes: at most so many unexpired tickets have the same key.
//!
//! The store has no counter. A caller writes its ticket first and counts afterwards, so of any two concurrent callers at
//! least one sees the other. Tickets are records of the host, so deleting an account does not return its ticket.

use std::time::Duration;

use prost::Message;
use rookery_storage::access::KIND;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountRecordWrite, SearchTerm, StoreError};

use crate::account_error::AccountError;
use crate::host_records::{HostRecords, removal};
use crate::links::{hash, new_token};
use crate::origin::exact_term;

/// The search field, and the start of each record's name.
const TICKET: &str = "ticket";
/// Callers that see each other may all withdraw, so they try again after a random pause.
const ATTEMPTS: usize = 4;
const REMOVALS_PER_WRITE: usize = 256;

#[derive(Clone, PartialEq, Message)]
struct TicketRecord {
    /// In Unix milliseconds.
    #[prost(uint64, tag = "1")]
    expires: u64,
}

rookery_storage::protobuf_record!(TicketRecord, "sign-up ticket");

impl HostRecords<'_> {
    /// Stores a ticket and returns its name, unless `limit` tickets have this key.
    pub(super) async fn take_ticket(
        &self,
        key: &str,
        limit: u32,
        lifetime: Duration,
    ) -> Result<Option<String>, AccountError> {
        let term = exact_term(TICKET, &hash(key, &[]));
        let name = format!("{TICKET} {}", new_token()?);
        let expires = self.now() + lifetime.as_secs() * 1000;
        for attempt in 0..ATTEMPTS {
            if self.count_tickets(&term).await? < limit {
                let put = AccountRecordWrite::Put {
                    kind: KIND,
                    name: name.clone(),
                    value: TicketRecord { expires }.to_record(),
                    terms: vec![term.clone()],
                };
                self.write(vec![put], u64::MAX).await?;
                if self.count_tickets(&term).await? <= limit {
                    return Ok(Some(name));
                }
                self.remove(KIND, &name).await?;
            } else if attempt == 0 {
                break;
            }
            let pause = getrandom::u32().map_err(AccountError::Randomness)? % 200;
            tokio::time::sleep(Duration::from_millis(pause.into())).await;
        }
        Ok(None)
    }

    /// Removes a ticket before it expires.
    pub(super) async fn return_ticket(&self, name: &str) {
        if let Err(error) = self.remove(KIND, name).await {
            tracing::warn!(host = %self.host, %error, "cannot remove a sign-up ticket; it counts until it expires");
        }
    }

    /// Erases the expired tickets of sign-up limits.
    pub async fn erase_expired_tickets(&self) -> Result<(), StoreError> {
        let mut removals = Vec::new();
        let records = self.accounts.store.read_data(&self.host, KIND, None);
        for record in records.await? {
            if record.name.starts_with(TICKET) && !self.is_unexpired(&record.value)? {
                removals.push(removal(KIND, &record.name));
            }
        }
        for some in removals.chunks(REMOVALS_PER_WRITE) {
            self.update(some.to_vec(), u64::MAX).await?;
        }
        Ok(())
    }

    async fn count_tickets(&self, term: &SearchTerm) -> Result<u32, StoreError> {
        let (store, host) = (&self.accounts.store, self.host.domain());
        let found = store.find_data(host, KIND, vec![term.clone()], usize::MAX);
        let mut count = 0;
        for (_, record) in found.await? {
            count += u32::from(self.is_unexpired(&record.value)?);
        }
        Ok(count)
    }

    fn is_unexpired(&self, ticket: &[u8]) -> Result<bool, StoreError> {
        Ok(self.now() < TicketRecord::from_record(ticket)?.expires)
    }
}
