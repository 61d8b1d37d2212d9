//! Reads and writes an account's records within a quota, and converts failures to stanza errors.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use prost::Message;
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

use crate::record::{RecordDecodeError, VersionedRecord};
use crate::{
    AccountDataStore, AccountRecord, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome,
    StoreError, WriteFencingToken,
};

/// Reads and writes the records of accounts, and enforces the per-account quota.
#[derive(Clone, Debug)]
pub struct QuotaLimitedRecordStore {
    store: Arc<dyn AccountDataStore>,
    bytes_per_account: u64,
}

/// A record that holds an XML element as the client sent it.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredElement(pub Element);

#[derive(Clone, PartialEq, Message)]
struct StoredElementProto {
    #[prost(bytes = "vec", tag = "1")]
    xml: Vec<u8>,
}

/// Number of records read concurrently.
const CONCURRENT_READS: usize = 16;

/// Parser limits for stored XML. Only the depth is limited: the other limits were checked when the XML was received.
const STORED_XML_LIMITS: XmlLimits = XmlLimits {
    max_stanza_bytes: usize::MAX,
    max_depth: 1024,
    max_attributes: usize::MAX,
    max_namespaces: usize::MAX,
    max_name_bytes: usize::MAX,
};

// === impl QuotaLimitedRecordStore ===

impl QuotaLimitedRecordStore {
    /// Wraps a store with a quota in bytes per account.
    pub fn new(store: Arc<dyn AccountDataStore>, bytes_per_account: u64) -> Self {
        Self {
            store,
            bytes_per_account,
        }
    }

    /// Returns a handle to the same store whose writes may exceed the per-account quota by `bytes`.
    #[must_use]
    pub fn with_reserve(&self, bytes: u64) -> Self {
        Self::new(
            Arc::clone(&self.store),
            self.bytes_per_account.saturating_add(bytes),
        )
    }

    /// Reads an account's records of one kind, or only the record called `name`.
    ///
    /// # Errors
    /// The stanza error for the requester if the store fails.
    pub async fn read(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>, StanzaError> {
        let read = self.store.read_data(account, kind, name).await;
        read.map_err(|error| to_stanza_error(&error))
    }

    /// Reads an account's records of one kind by their names, in the order of `names`.
    ///
    /// # Errors
    /// The store fails.
    pub async fn read_by_names(
        &self,
        account: &BareJid,
        kind: &'static str,
        names: &[String],
    ) -> Result<Vec<AccountRecord>, StoreError> {
        let mut reads = Vec::with_capacity(names.len());
        for name in names {
            reads.push(self.store.read_data(account, kind, Some(name)));
        }
        let found: Vec<Vec<AccountRecord>> = stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Builds a record update that carries the account's quota, without applying the update.
    pub fn update(
        &self,
        account: &BareJid,
        writes: Vec<AccountRecordWrite>,
    ) -> AccountRecordUpdate {
        AccountRecordUpdate {
            account: account.clone(),
            writes,
            limit: self.bytes_per_account,
        }
    }

    /// Applies the changes atomically and durably.
    ///
    /// # Errors
    /// The stanza error for the requester if the account is missing or over quota, or the store fails.
    pub async fn write(
        &self,
        account: BareJid,
        fence: WriteFencingToken,
        writes: Vec<AccountRecordWrite>,
    ) -> Result<(), StanzaError> {
        let written = self.store.update_data(self.update(&account, writes), fence);
        outcome_to_stanza_result(written.await.map_err(|error| to_stanza_error(&error))?)
    }
}

/// Converts the outcome of a record update to success or to the stanza error for the requester.
///
/// # Errors
/// The account does not exist, or its quota is exceeded.
pub fn outcome_to_stanza_result(written: RecordUpdateOutcome) -> Result<(), StanzaError> {
    match written {
        RecordUpdateOutcome::Done => Ok(()),
        // The requester is an anonymous user without a stored account, or the account was just removed.
        RecordUpdateOutcome::NoSuchAccount => Err(Condition::ServiceUnavailable.into()),
        RecordUpdateOutcome::QuotaExceeded => {
            Err(StanzaError::new(Condition::ResourceConstraint).with_text("account is over quota"))
        }
    }
}

/// Converts a store error to the stanza error for the requester.
pub fn to_stanza_error(error: &StoreError) -> StanzaError {
    match error {
        StoreError::Unavailable(_) | StoreError::Rejected(_) | StoreError::Fenced => {
            Condition::ResourceConstraint.into()
        }
        StoreError::Corrupt(_) => Condition::InternalServerError.into(),
    }
}

// === impl StoredElement ===

impl VersionedRecord for StoredElement {
    const NAME: &'static str = "stored element";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let xml = self.0.to_bytes("").to_vec();
        StoredElementProto { xml }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let StoredElementProto { xml } = StoredElementProto::decode(body)?;
        Element::parse(&xml, &StreamNamespaces::default(), &STORED_XML_LIMITS)
            .map(Self)
            .map_err(|_| RecordDecodeError::Field("it is not a valid XML element"))
    }
}
