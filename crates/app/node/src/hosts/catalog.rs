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
use rookery_identity::WrappingKeys;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome, StoreError,
    StoredEntityKind, WriteFencingToken,
};

use super::provider::{self, ProviderSettings, ProviderWrite};

/// The entity's address. No real domain ends in `.invalid` (RFC 6761 §6.4).
pub(crate) const ADDRESS: &str = "hosts.invalid";

/// Named `HOST/OPTION`. The record `HOST/` says that the host exists.
pub(super) const OPTION: &str = "host.options";
pub(super) const CERTIFICATE: &str = "host.certificate";
pub(super) const REVISION: &str = "host.revision";
/// The name of the whole catalog's revision record.
const WHOLE_CATALOG: &str = "";

/// A value that differs after each write.
pub(super) type Revision = Vec<u8>;

/// The stored hosts.
#[derive(Debug)]
pub(super) struct HostCatalog {
    store: Arc<dyn AccountDataStore>,
    address: BareJid,
    pub(super) wrapping: WrappingKeys,
}

/// A consistent view of the catalog.
pub(super) struct CatalogSnapshot {
    pub(super) hosts: BTreeMap<String, CatalogEntry>,
    pub(super) provider: ProviderSettings,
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
    /// Changes policies or tokens. The host need not be stored.
    Provider(Vec<ProviderWrite>),
    /// Writes records as a backup has them.
    Restore(Vec<AccountRecordWrite>),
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
    /// Empty if the key is encrypted.
    #[prost(string, tag = "2")]
    key: String,
    /// The key, encrypted with `store.key_file`.
    #[prost(bytes = "vec", tag = "3")]
    wrapped_key: Vec<u8>,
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
    pub(super) fn new(store: Arc<dyn AccountDataStore>, wrapping: WrappingKeys) -> Self {
        Self {
            store,
            wrapping,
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

    /// Reads all but the certificates. With `rewrap`, also stores the webhook keys again if `store.key_file` has changed.
    pub(super) async fn snapshot(&self, rewrap: bool) -> Result<CatalogSnapshot, StoreError> {
        let state = self
            .store
            .load_account(&self.address, &[OPTION, REVISION])
            .await?;
        let mut entries = BTreeMap::<String, CatalogEntry>::new();
        let mut of_provider = BTreeMap::new();
        for record in state.unwrap_or_default().data {
            if record.name.starts_with(provider::PREFIX) {
                of_provider.insert(record.name, record.value);
            } else if let Some((host, option)) = record.name.split_once('/') {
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
        let mut provider = ProviderSettings::decode(&of_provider, &self.wrapping);
        // The mark precedes a removal, and adding the host again needs a choice about its data.
        for (host, policy) in &mut provider.policies {
            policy.is_removed &= !entries.contains_key(host);
        }
        let rewrapped = std::mem::take(&mut provider.rewrapped);
        if rewrap && !rewrapped.is_empty() {
            self.update(set_provider_records(rewrapped)).await?;
        }
        Ok(CatalogSnapshot {
            hosts: entries,
            provider,
        })
    }

    pub(super) async fn contains(&self, host: &str) -> Result<bool, StoreError> {
        Ok(self.read(OPTION, &format!("{host}/")).await?.is_some())
    }

    /// Reads a host's certificate. With `rewrap`, also stores its key again if `store.key_file` has changed.
    pub(super) async fn certificate(
        &self,
        host: &str,
        rewrap: bool,
    ) -> Result<Option<PemCertificate>, StoreError> {
        let Some(record) = self.read(CERTIFICATE, host).await? else {
            return Ok(None);
        };
        let mut stored = HostCertificateProto::from_record(&record)?;
        if !stored.wrapped_key.is_empty() {
            let key = self.wrapping.unwrap(&stored.wrapped_key);
            let key = key.map_err(|error| StoreError::Corrupt(format!("TLS keys: {error}")))?;
            stored.key = String::from_utf8_lossy(&key).into_owned();
        }
        let pem = PemCertificate {
            chain: stored.chain,
            key: rookery_admin::Secret(stored.key),
        };
        if rewrap && !self.wrapping.is_current(&stored.wrapped_key) {
            // The revision stays, so that nodes which still run with the previous file do not read the key again.
            let write = set(CERTIFICATE, host, Some(self.encode(&pem)?));
            self.update(vec![write]).await?;
        }
        Ok(Some(pem))
    }

    fn encode(&self, pem: &PemCertificate) -> Result<Vec<u8>, StoreError> {
        let mut proto = HostCertificateProto {
            chain: pem.chain.clone(),
            ..HostCertificateProto::default()
        };
        if self.wrapping.encrypts() {
            let key = self.wrapping.wrap(pem.key.0.as_bytes());
            proto.wrapped_key = key.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        } else {
            proto.key.clone_from(&pem.key.0);
        }
        Ok(proto.to_record())
    }

    /// Applies a change atomically.
    pub(super) async fn write(&self, host: &str, change: HostChange) -> Result<(), StoreError> {
        let random =
            getrandom::u64().map_err(|error| StoreError::Unavailable(error.to_string()))?;
        let revision = random.to_be_bytes();
        let certificate = |pem: Option<PemCertificate>| {
            let record = pem.map(|it| self.encode(&it)).transpose()?;
            Ok::<_, StoreError>(vec![
                set(REVISION, host, record.is_some().then(|| revision.to_vec())),
                set(CERTIFICATE, host, record),
            ])
        };
        let mut writes = match change {
            HostChange::Add(options, pem) => {
                self.create().await?;
                let mut all = HostOptions::all_default();
                all.0.extend(options.0);
                [
                    vec![set(OPTION, &format!("{host}/"), Some(Vec::new()))],
                    set_options(host, all),
                    certificate(pem)?,
                ]
                .concat()
            }
            HostChange::SetOptions(options) => set_options(host, options),
            HostChange::SetCertificate(pem) => certificate(pem)?,
            HostChange::Provider(writes) => {
                self.create().await?;
                set_provider_records(writes)
            }
            HostChange::Restore(writes) => {
                self.create().await?;
                writes
            }
            HostChange::Remove => [self.clear(host).await?, certificate(None)?].concat(),
        };
        writes.push(set(REVISION, WHOLE_CATALOG, Some(revision.to_vec())));
        self.update(writes).await
    }

    async fn create(&self) -> Result<(), StoreError> {
        let entity = vec![(self.address.clone(), StoredEntityKind::Host)];
        self.store.create_entities(entity).await.map(drop)
    }

    /// Removes a host's options, policy and tokens, including those that only a later version knows.
    async fn clear(&self, host: &str) -> Result<Vec<AccountRecordWrite>, StoreError> {
        let (records, prefix) = (
            self.store.read_data(&self.address, OPTION, None).await?,
            format!("{host}/"),
        );
        let own = records
            .iter()
            .filter(|it| it.name.starts_with(&prefix) || provider::ends_with_host(&it.name, host));
        Ok(own.map(|it| set(OPTION, &it.name, None)).collect())
    }

    async fn update(&self, writes: Vec<AccountRecordWrite>) -> Result<(), StoreError> {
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

    pub(super) async fn read(
        &self,
        kind: &'static str,
        name: &str,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut records = self
            .store
            .read_data(&self.address, kind, Some(name))
            .await?;
        Ok(records.pop().map(|it| it.value))
    }
}

fn set_provider_records(writes: Vec<ProviderWrite>) -> Vec<AccountRecordWrite> {
    writes
        .into_iter()
        .map(|it| set(OPTION, &it.name, it.value))
        .collect()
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
pub(super) fn set(kind: &'static str, name: &str, value: Option<Vec<u8>>) -> AccountRecordWrite {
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

rookery_storage::protobuf_record!(HostOptionProto, "host option");
rookery_storage::protobuf_record!(HostCertificateProto, "host certificate");
