//! Stores the hosts that are not in the configuration file.
//!
//! They are the records of one entity, so backups and copies of the store include them. Each write also sets a random
//! revision for its host and for the whole catalog, by which nodes find what has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use rookery_admin::hosts::PemCertificate;
use rookery_config::HostOptions;
use rookery_stanza::BareJid;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome, StoreError,
    StoredEntityKind, WriteFencingToken,
};

/// The entity's address. No real domain ends in `.invalid` (RFC 6761 §6.4).
pub(super) const ADDRESS: &str = "hosts.invalid";

const OPTIONS: &str = "host.options";
const CERTIFICATE: &str = "host.certificate";
const REVISION: &str = "host.revision";
/// The name of the whole catalog's revision record.
const WHOLE_CATALOG: &str = "";

/// A value that differs after each write.
pub(super) type Revision = Vec<u8>;

/// The stored hosts.
#[derive(Debug)]
pub(super) struct HostCatalog {
    store: Arc<dyn AccountDataStore>,
    address: BareJid,
}

/// A change to one host. Options and certificate are separate records, so a renewal never undoes a change of options.
pub(super) enum HostChange {
    Add(HostOptions, Option<PemCertificate>),
    SetOptions(HostOptions),
    SetCertificate(Option<PemCertificate>),
    Remove,
}

#[derive(Clone, PartialEq, Message)]
struct HostOptionsProto {
    #[prost(btree_map = "string, string", tag = "1")]
    options: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct HostCertificateProto {
    #[prost(string, tag = "1")]
    chain: String,
    #[prost(string, tag = "2")]
    key: String,
}

impl HostCatalog {
    pub(super) fn new(store: Arc<dyn AccountDataStore>) -> Self {
        Self {
            store,
            address: BareJid::from_prepared(ADDRESS),
        }
    }

    /// The revision of the whole catalog; empty if no host was ever added.
    pub(super) async fn revision(&self) -> Result<Revision, StoreError> {
        Ok(self
            .read(REVISION, WHOLE_CATALOG)
            .await?
            .unwrap_or_default())
    }

    /// The revision of each host.
    pub(super) async fn host_revisions(&self) -> Result<BTreeMap<String, Revision>, StoreError> {
        let records = self
            .store
            .read_data(&self.address, REVISION, None)
            .await?
            .into_iter();
        Ok(records
            .filter(|it| it.name != WHOLE_CATALOG)
            .map(|it| (it.name, it.value))
            .collect())
    }

    /// A host's options; `None` if the host is not stored.
    pub(super) async fn options(&self, host: &str) -> Result<Option<HostOptions>, StoreError> {
        let record = self
            .read(OPTIONS, host)
            .await?
            .map(|it| HostOptionsProto::from_record(&it));
        Ok(record.transpose()?.map(|it| HostOptions(it.options)))
    }

    pub(super) async fn certificate(
        &self,
        host: &str,
    ) -> Result<Option<PemCertificate>, StoreError> {
        let record = self
            .read(CERTIFICATE, host)
            .await?
            .map(|it| HostCertificateProto::from_record(&it));
        Ok(record.transpose()?.map(|it| PemCertificate {
            chain: it.chain,
            key: rookery_admin::Secret(it.key),
        }))
    }

    /// Applies a change atomically.
    pub(super) async fn write(&self, host: &str, change: HostChange) -> Result<(), StoreError> {
        let random =
            getrandom::u64().map_err(|error| StoreError::Unavailable(error.to_string()))?;
        let revision = Some(random.to_be_bytes().to_vec());
        let options = |it: Option<HostOptions>| {
            set(
                OPTIONS,
                host,
                it.map(|it| HostOptionsProto { options: it.0 }.to_record()),
            )
        };
        let certificate = |it: Option<PemCertificate>| {
            set(
                CERTIFICATE,
                host,
                it.map(|it| {
                    HostCertificateProto {
                        chain: it.chain,
                        key: it.key.0,
                    }
                    .to_record()
                }),
            )
        };
        let changed = set(REVISION, host, revision.clone());
        let mut writes = match change {
            HostChange::Add(new, pem) => {
                self.store
                    .create_entities(vec![(self.address.clone(), StoredEntityKind::Host)])
                    .await?;
                vec![options(Some(new)), certificate(pem), changed]
            }
            HostChange::SetOptions(new) => vec![options(Some(new)), changed],
            HostChange::SetCertificate(pem) => vec![certificate(pem), changed],
            HostChange::Remove => vec![options(None), certificate(None), set(REVISION, host, None)],
        };
        writes.push(set(REVISION, WHOLE_CATALOG, revision));
        let update = AccountRecordUpdate {
            account: self.address.clone(),
            writes,
            limit: u64::MAX,
        };
        match self
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await?
        {
            RecordUpdateOutcome::Done => Ok(()),
            _ => Err(StoreError::Unavailable(
                "the list of hosts is no longer in the store".to_owned(),
            )),
        }
    }

    async fn read(&self, kind: &'static str, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        let mut records = self
            .store
            .read_data(&self.address, kind, Some(name))
            .await?;
        Ok(records.pop().map(|it| it.value))
    }
}

/// Puts a record, or removes it if there is no value.
fn set(kind: &'static str, name: &str, value: Option<Vec<u8>>) -> AccountRecordWrite {
    let name = name.to_owned();
    match value {
        Some(value) => AccountRecordWrite::Put {
            kind,
            name,
            value,
            terms: Vec::new(),
        },
        None => AccountRecordWrite::Remove { kind, name },
    }
}

impl VersionedRecord for HostOptionsProto {
    const NAME: &'static str = "host options";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

impl VersionedRecord for HostCertificateProto {
    const NAME: &'static str = "host certificate";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}
