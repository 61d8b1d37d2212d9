//! Stores the hosts that are not in the configuration file.
//!
//! They are the records of one entity, so backups and copies of the store include them. Each option and each
//! certificate is a record of its own, so simultaneous changes do not undo each other. The catalog and each certificate
//! have a random revision, by which nodes find what has changed.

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

/// Named `HOST/OPTION`. The record `HOST/` says that the host exists.
const OPTION: &str = "host.options";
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

/// A stored host, without its certificate.
#[derive(Clone, Default, PartialEq)]
pub(super) struct CatalogEntry {
    /// `None` if the host has no certificate.
    pub(super) certificate_revision: Option<Revision>,
    options: BTreeMap<String, Vec<u8>>,
}

/// A change to one host.
pub(super) enum HostChange {
    Add(HostOptions, Option<PemCertificate>),
    /// Changes only the listed options.
    SetOptions(HostOptions),
    SetCertificate(Option<PemCertificate>),
    Remove,
}

#[derive(Clone, PartialEq, Message)]
struct HostOptionProto {
    #[prost(string, tag = "1")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct HostCertificateProto {
    #[prost(string, tag = "1")]
    chain: String,
    #[prost(string, tag = "2")]
    key: String,
}

impl CatalogEntry {
    pub(super) fn options(&self) -> Result<HostOptions, StoreError> {
        let decoded = self
            .options
            .iter()
            .map(|(name, record)| Ok((name.clone(), HostOptionProto::from_record(record)?.value)));
        decoded.collect::<Result<_, _>>().map(HostOptions)
    }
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

    /// A consistent snapshot of all hosts.
    pub(super) async fn entries(&self) -> Result<BTreeMap<String, CatalogEntry>, StoreError> {
        let state = self
            .store
            .load_account(&self.address, &[OPTION, REVISION])
            .await?;
        let mut entries = BTreeMap::<String, CatalogEntry>::new();
        for record in state.unwrap_or_default().data {
            if let Some((host, option)) = record.name.split_once('/') {
                entries
                    .entry(host.to_owned())
                    .or_default()
                    .options
                    .insert(option.to_owned(), record.value);
            } else {
                entries.entry(record.name).or_default().certificate_revision = Some(record.value);
            }
        }
        entries.retain(|_, entry| entry.options.remove("").is_some());
        Ok(entries)
    }

    pub(super) async fn contains(&self, host: &str) -> Result<bool, StoreError> {
        Ok(self.read(OPTION, &format!("{host}/")).await?.is_some())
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
        let revision = random.to_be_bytes();
        let exists = |is: bool| set(OPTION, &format!("{host}/"), is.then(Vec::new));
        let certificate = |pem| set_certificate(host, pem, &revision);
        let mut writes = match change {
            HostChange::Add(options, pem) => {
                self.store
                    .create_entities(vec![(self.address.clone(), StoredEntityKind::Host)])
                    .await?;
                let mut all = HostOptions::all_default();
                all.0.extend(options.0);
                [vec![exists(true)], set_options(host, all), certificate(pem)].concat()
            }
            HostChange::SetOptions(options) => set_options(host, options),
            HostChange::SetCertificate(pem) => certificate(pem),
            HostChange::Remove => {
                // The store may have options that only a later version knows.
                let stored = self
                    .entries()
                    .await?
                    .remove(host)
                    .unwrap_or_default()
                    .options
                    .into_keys();
                let cleared = HostOptions(stored.map(|name| (name, String::new())).collect());
                [
                    vec![exists(false)],
                    set_options(host, cleared),
                    certificate(None),
                ]
                .concat()
            }
        };
        writes.push(set(REVISION, WHOLE_CATALOG, Some(revision.to_vec())));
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

fn set_certificate(
    host: &str,
    pem: Option<PemCertificate>,
    revision: &[u8],
) -> Vec<AccountRecordWrite> {
    let proto = pem.map(|it| HostCertificateProto {
        chain: it.chain,
        key: it.key.0,
    });
    vec![
        set(REVISION, host, proto.is_some().then(|| revision.to_vec())),
        set(CERTIFICATE, host, proto.map(|it| it.to_record())),
    ]
}

fn set_options(host: &str, options: HostOptions) -> Vec<AccountRecordWrite> {
    let write = |(name, value): (String, String)| {
        set(
            OPTION,
            &format!("{host}/{name}"),
            (!value.is_empty()).then(|| HostOptionProto { value }.to_record()),
        )
    };
    options.0.into_iter().map(write).collect()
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

impl VersionedRecord for HostOptionProto {
    const NAME: &'static str = "host option";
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
