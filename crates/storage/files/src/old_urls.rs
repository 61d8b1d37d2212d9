//! Finds imported files by the URLs that another server gave them.
//!
//! Such a URL does not lead to the owner's folder, so each file has a searchable record among those of its owner. It is
//! deleted, backed up and restored with them. Records have only hashes of the URL, which is a secret.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use percent_encoding::percent_decode_str;
use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{
    AccountDataStore, AccountRecordWrite, RemovedAccountCleanup as _, SearchTerm, StoreError,
};
use sha2::{Digest as _, Sha256};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use crate::address::FileLocation;
use crate::backup::unavailable;
use crate::files::UploadManager;
use crate::grant::UploadAccounts;

const KIND: &str = "upload_url";
/// The name of the record that marks a host as imported.
const HOST_MARK: &str = "";
/// Anyone can cause a search, so only this many use the store at a time.
const CONCURRENT_SEARCHES: usize = 4;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The list of imported hosts is reused for this long per served host, so its cost per second is constant.
const REUSE_PER_HOST: Duration = Duration::from_millis(100);

/// The part of another server's URL that identifies a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OldUrl {
    /// The hash of the random segment, which comes before the file's name.
    slot: [u8; 12],
    /// The hash of all segments that the other server compared.
    pub(crate) id: [u8; 12],
}

#[derive(Clone, PartialEq, Message)]
struct OldUrlRecord {
    #[prost(uint64, tag = "1")]
    expires: u64,
}

rookery_storage::protobuf_record!(OldUrlRecord, "old upload URL");

/// Bounds the store reads that requests for unknown paths cause.
pub(crate) struct OldUrlSearches {
    permits: Semaphore,
    hosts: Mutex<ImportedHosts>,
}

#[derive(Default)]
struct ImportedHosts {
    names: Arc<[String]>,
    reuse_until: Option<Instant>,
}

impl Default for OldUrlSearches {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(CONCURRENT_SEARCHES),
            hosts: Mutex::default(),
        }
    }
}

impl OldUrl {
    /// Parses ejabberd's `OWNER/RANDOM/NAME`, or Prosody's `SLOT/NAME`, in which any name is valid. `path` is decoded.
    pub fn parse(path: &str) -> Option<Self> {
        let (slot, compared) = match *path.split('/').collect::<Vec<_>>() {
            [_, slot, _] => (slot, path),
            [slot, _] => (slot, slot),
            _ => return None,
        };
        (!slot.is_empty()).then(|| Self {
            slot: hash(slot),
            id: hash(compared),
        })
    }

    /// The record without which a host's old URLs are not served.
    pub fn host_record() -> AccountRecordWrite {
        AccountRecordWrite::Put {
            kind: KIND,
            name: HOST_MARK.to_owned(),
            value: Vec::new(),
            terms: host_terms(),
        }
    }

    /// Reads the last segments of a requested URL or path.
    fn requested(url: &str) -> Option<Self> {
        let path = url.split(['?', '#']).next()?;
        let start = path.rmatch_indices('/').nth(2).map_or(0, |(at, _)| at + 1);
        Self::parse(&percent_decode_str(path.get(start..)?).decode_utf8_lossy())
    }

    pub(crate) fn record(&self, expires: u64) -> AccountRecordWrite {
        AccountRecordWrite::Put {
            kind: KIND,
            name: BASE64URL_NOPAD.encode(&self.id),
            value: OldUrlRecord { expires }.to_record(),
            terms: self.terms(),
        }
    }

    fn terms(&self) -> Vec<SearchTerm> {
        vec![SearchTerm {
            field: "slot",
            text: BASE64URL_NOPAD.encode(&self.slot),
        }]
    }
}

impl UploadManager {
    /// Whether a URL's segment has the form of this server's tokens.
    pub fn is_token(&self, text: &str) -> bool {
        FileLocation::from_token(text, &self.secret).is_some()
    }

    /// Finds the token of an imported file for an HTTP request.
    ///
    /// # Errors
    /// The store failed, or too many requests are waiting for it.
    pub async fn resolve_old_url(&self, path: &str) -> Result<Option<String>, StoreError> {
        let (Some(accounts), Some(_)) = (&self.accounts, OldUrl::requested(path)) else {
            return Ok(None);
        };
        let search = async {
            let _permit = self.old_urls.permits.acquire().await;
            let hosts = self.old_urls.imported_hosts(accounts).await?;
            self.search_old_url(&*accounts.store, &hosts, path).await
        };
        timeout(SEARCH_TIMEOUT, search).await.map_err(unavailable)?
    }

    /// Searches `hosts` for the token of the imported file with this URL.
    ///
    /// # Errors
    /// The store failed.
    pub async fn search_old_url(
        &self,
        store: &dyn AccountDataStore,
        hosts: &[String],
        url: &str,
    ) -> Result<Option<String>, StoreError> {
        let Some(url) = OldUrl::requested(url).filter(|_| !hosts.is_empty()) else {
            return Ok(None);
        };
        for (owner, record) in store.find_in_domains(hosts, KIND, url.terms()).await? {
            let mut ids = [url.id, url.slot].into_iter();
            if let Some(id) = ids.find(|it| BASE64URL_NOPAD.encode(it) == record.name) {
                let expires = OldUrlRecord::from_record(&record.value)?.expires;
                let place = FileLocation::imported(self.secret.owner(&owner), id, expires);
                return Ok(Some(place.token(&self.secret)));
            }
        }
        Ok(None)
    }

    /// Removes the imported files that a host owns because their uploaders are unknown.
    ///
    /// # Errors
    /// The store failed, or the removal could be neither done nor queued.
    pub async fn remove_host_files(
        &self,
        store: &dyn AccountDataStore,
        host: &BareJid,
    ) -> Result<(), StoreError> {
        if store
            .read_data(host, KIND, Some(HOST_MARK))
            .await?
            .is_empty()
        {
            return Ok(());
        }
        self.remove_account_data(host).await
    }
}

impl OldUrlSearches {
    async fn imported_hosts(&self, accounts: &UploadAccounts) -> Result<Arc<[String]>, StoreError> {
        let mut hosts = self.hosts.lock().await;
        if hosts.reuse_until < Some(Instant::now()) {
            let served = accounts.hosts.to_vec();
            let found = accounts.store.find_in_domains(&served, KIND, host_terms());
            hosts.names = found.await?.iter().map(|(it, _)| it.to_string()).collect();
            let count = u32::try_from(served.len()).unwrap_or(u32::MAX);
            hosts.reuse_until = Some(Instant::now() + REUSE_PER_HOST * count);
        }
        Ok(Arc::clone(&hosts.names))
    }
}

fn host_terms() -> Vec<SearchTerm> {
    vec![SearchTerm {
        field: "host",
        text: "imported".to_owned(),
    }]
}

fn hash(text: &str) -> [u8; 12] {
    Sha256::digest(text)
        .first_chunk()
        .copied()
        .unwrap_or_default()
}
