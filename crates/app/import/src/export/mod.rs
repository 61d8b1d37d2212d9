//! Writes accounts as XEP-0227, in one form for ejabberd, Prosody and Rookery.
//!
//! Each account is a complete document named `<JID>.xml`, as Prosody needs it. [`INDEX`] includes them all, for ejabberd.

mod file;
mod login;
mod messages;
#[cfg(test)]
mod tests;
mod user;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use rookery_backup::BackupSource;
use rookery_import_stream::Report;
use rookery_stanza::BareJid;
use rookery_storage::backup::AccountBackup;
use rookery_storage::{ScramHash, StoreError, StoredEntityKind};

use self::file::XmlFile;

/// The name of the file that includes all others. Only a finished export has it.
pub const INDEX: &str = "index.xml";
const PIE: &str = "urn:xmpp:pie:0";
const PAGE_ACCOUNTS: usize = 1000;
const MAX_FILE_NAME_BYTES: usize = 255;

/// One export.
pub struct Export<'a> {
    /// The store.
    pub source: BackupSource<'a>,
    /// A new or empty directory.
    pub directory: &'a Path,
    /// The only host to export.
    pub host: Option<&'a str>,
    /// The preferred hash for servers that import only one set of keys.
    pub hash: ScramHash,
    /// The time of the export, in Unix milliseconds.
    pub now: u64,
}

/// Why an export has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// Nothing was written.
    #[error("{0}")]
    Refused(String),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A file cannot be written.
    #[error("cannot write the export: {0}")]
    Write(#[from] io::Error),
}

impl Export<'_> {
    /// Writes the files, with blocking I/O. Returns what they hold and what they lack.
    pub async fn run(&self) -> Result<Report, ExportError> {
        let domains = self.source.accounts.hosts().await?;
        if let Some(host) = self
            .host
            .filter(|host| !domains.iter().any(|it| it == host))
        {
            return Err(ExportError::Refused(format!(
                "the store has no accounts of {host}"
            )));
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(self.directory)?;
        if fs::read_dir(self.directory)?.next().is_some() {
            return Err(ExportError::Refused(format!(
                "{} is not empty; export to a new directory",
                self.directory.display()
            )));
        }
        let (unfinished, mut report) = (self.directory.join("index.unfinished"), Report::default());
        let mut index = XmlFile::create(&unfinished)?;
        index.open(
            "server-data",
            &[
                ("xmlns", PIE),
                ("xmlns:xi", "http://www.w3.org/2001/XInclude"),
            ],
        )?;
        for domain in &domains {
            // Subdomains have the host's rooms and nodes, which are counted.
            let parent = domain.split_once('.').map(|it| it.1);
            if self.includes(domain) || parent == self.host {
                self.domain(domain, &mut index, &mut report).await?;
            }
        }
        index.finish()?;
        fs::rename(unfinished, self.directory.join(INDEX))?;
        Ok(report)
    }

    fn includes(&self, domain: &str) -> bool {
        self.host.is_none_or(|it| it == domain)
    }

    async fn domain(
        &self,
        domain: &str,
        index: &mut XmlFile,
        report: &mut Report,
    ) -> Result<(), ExportError> {
        let (store, mut after) = (self.source.accounts, None);
        loop {
            let page = store
                .accounts(domain, after.as_deref(), PAGE_ACCOUNTS)
                .await?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = Some(last.local().unwrap_or_default().to_owned());
            for jid in &page {
                match store.account(jid).await {
                    Ok(Some(entity)) => self.entity(entity, index, report).await?,
                    Ok(None) => {}
                    Err(error @ StoreError::Corrupt(_)) => report.damaged(jid, error),
                    Err(error) => return Err(error.into()),
                }
            }
        }
    }

    async fn entity(
        &self,
        entity: AccountBackup,
        index: &mut XmlFile,
        report: &mut Report,
    ) -> Result<(), ExportError> {
        let jid = &entity.account.clone();
        match entity.entity {
            StoredEntityKind::Room => report.omitted("rooms with their archives", 1, jid),
            StoredEntityKind::PubSub => {
                let nodes = entity
                    .data
                    .iter()
                    .filter(|it| it.record.kind == rookery_pubsub::NODES);
                report.omitted("pubsub nodes", nodes.count() as u64, jid);
            }
            _ if !self.includes(jid.domain()) => {}
            StoredEntityKind::Host | StoredEntityKind::SipDomain => count_omitted(&entity, report),
            StoredEntityKind::Account(_) => {
                count_omitted(&entity, report);
                let name = file_name(jid, report);
                let mut file = XmlFile::create(&self.directory.join(&name))?;
                file.open("server-data", &[("xmlns", PIE)])?;
                file.open("host", &[("jid", jid.domain())])?;
                file.open("user", &[("name", jid.local().unwrap_or_default())])?;
                for child in user::children(self, entity, report) {
                    file.element(&child)?;
                }
                messages::write(self.source.logs, jid, &mut file, report).await?;
                file.finish()?;
                // COMPAT: ejabberd needs this prefix, and does not decode `href`.
                index.open("xi:include", &[("href", &name)])?;
                index.close()?;
                report.count("accounts", 1);
            }
        }
        Ok(())
    }
}

fn file_name(jid: &BareJid, report: &mut Report) -> String {
    let name = format!("{jid}.xml");
    if name.len() <= MAX_FILE_NAME_BYTES {
        return name;
    }
    report.warn(format!(
        "{jid} is too long for a file name, so Prosody will not find it"
    ));
    format!(
        "account-{}.xml",
        report.counts.get("accounts").unwrap_or(&0)
    )
}

/// Counts the records that users would miss. The other kinds are exported, derived, or the state of a running server.
fn count_omitted(entity: &AccountBackup, report: &mut Report) {
    for backup in &entity.data {
        let what = match backup.record.kind.as_str() {
            "client" => "known clients with their login tokens",
            // The record without a name is the groups' revision.
            "host.group" if !backup.record.name.is_empty() => "shared roster groups",
            "host.deleted_name" => "names of deleted accounts",
            "host.invitation" | "invitation" => "invitations",
            "host.message" => "messages of the day and welcome messages",
            "host.reserved_name" => "reserved names",
            "last_activity" => "last activities",
            "push" => "push registrations",
            _ => continue,
        };
        report.omitted(what, 1, &entity.account);
    }
}
