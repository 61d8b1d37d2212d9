//! Accounts, rooms and pubsub services: creation, credentials, deletion, export and import.

use std::collections::BTreeMap;

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::backup::{AccountBackup, AccountExportStore, AccountImportStore};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountStore, EntityCreateOutcome, RosterWrite, ScramCredentials, StoreError, StoredEntityKind,
};

use crate::records::{RecordColumns, read_records_with_terms};
use crate::rosters::{read_roster, with_contacts};
use crate::statement::{Statement, address, array, bound, column, localpart, only, value};
use crate::store::PostgresStore;

#[async_trait]
impl AccountStore for PostgresStore {
    async fn create_entities(
        &self,
        entities: Vec<(BareJid, StoredEntityKind)>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        let hosts = entities.iter().map(|(jid, _)| jid.domain().to_owned());
        let localparts = entities.iter().map(|(jid, _)| localpart(jid));
        let records = entities.iter().map(|(_, kind)| kind.to_record());
        let create = Statement::write(
            "SELECT ARRAY(
                SELECT rookery.create_entity($2, host, localpart, credentials)
                FROM unnest($3, $4, $5) WITH ORDINALITY AS _ (host, localpart, credentials, number)
                ORDER BY number
            ) FROM rookery.begin_write($1)",
        )
        .with(hosts.collect::<Vec<_>>())
        .with(localparts.collect::<Vec<_>>())
        .with(records.collect::<Vec<_>>());
        let created: Vec<bool> = value(&self.database.run(create).await?)?;
        Ok(created.into_iter().map(outcome).collect())
    }

    async fn entity(&self, address: &BareJid) -> Result<Option<StoredEntityKind>, StoreError> {
        let record = self.credentials_record(address).await?;
        let kind = record.map(|record| StoredEntityKind::from_record(address, &record));
        kind.transpose()
    }

    async fn set_credentials(
        &self,
        account: &BareJid,
        credentials: ScramCredentials,
    ) -> Result<bool, StoreError> {
        self.update_credentials(account, None, &credentials).await
    }

    async fn replace_credentials(
        &self,
        account: &BareJid,
        before: ScramCredentials,
        after: ScramCredentials,
    ) -> Result<bool, StoreError> {
        // Compare the decoded credentials, because another version may have encoded them differently.
        let Some(record) = self.credentials_record(account).await? else {
            return Ok(false);
        };
        if StoredEntityKind::from_record(account, &record)?.credentials() != Some(&before) {
            return Ok(false);
        }
        self.update_credentials(account, Some(record), &after).await
    }

    async fn delete_account(&self, account: &BareJid) -> Result<bool, StoreError> {
        let delete = Statement::write(
            "WITH deleted AS (DELETE FROM rookery.entities WHERE host = $3 AND localpart = $4 RETURNING 1)
            SELECT $2 OR EXISTS (SELECT FROM deleted) FROM rookery.begin_write($1)",
        );
        value(&self.database.run(delete.with_address(account)).await?)
    }

    async fn account_exists(&self, account: &BareJid) -> Result<bool, StoreError> {
        Ok(self.credentials_record(account).await?.is_some())
    }

    async fn list_accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        let list = "SELECT localpart FROM rookery.entities
            WHERE host = $1 AND ($2 IS NULL OR localpart > $2) ORDER BY localpart LIMIT $3";
        self.list_addresses(list, host, after, limit).await
    }
}

#[async_trait]
impl AccountExportStore for PostgresStore {
    async fn hosts(&self) -> Result<Vec<String>, StoreError> {
        // Jump from host to host in the index, instead of reading every account.
        let hosts = Statement::read(
            "WITH RECURSIVE hosts (name) AS (
                SELECT (SELECT host FROM rookery.entities ORDER BY host LIMIT 1)
                UNION ALL
                SELECT (SELECT host FROM rookery.entities WHERE host > name ORDER BY host LIMIT 1)
                FROM hosts WHERE name IS NOT NULL
            ) SELECT name FROM hosts WHERE name IS NOT NULL ORDER BY name",
        );
        let rows = self.database.run(hosts).await?;
        rows.iter().map(|row| column(row, 0)).collect()
    }

    async fn accounts(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        self.list_accounts(host, after, limit).await
    }

    async fn account(&self, account: &BareJid) -> Result<Option<AccountBackup>, StoreError> {
        let read = Statement::read(
            "SELECT * FROM rookery.read_entity($1, $2, NULL), LATERAL (
                SELECT array_agg(record), array_agg(field), array_agg(term)
                FROM rookery.search_terms WHERE record = ANY (record_ids)
            ) AS terms",
        );
        let rows = self.database.run(read.with_address(account)).await?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        Ok(Some(AccountBackup {
            account: account.clone(),
            entity: StoredEntityKind::from_record(account, column(row, 1)?)?,
            roster: read_roster(row)?,
            data: read_records_with_terms(row)?,
        }))
    }
}

#[async_trait]
impl AccountImportStore for PostgresStore {
    async fn import_account(
        &self,
        backup: AccountBackup,
    ) -> Result<EntityCreateOutcome, StoreError> {
        let created = self.import_accounts(vec![backup]).await?;
        Ok(outcome(created == [EntityCreateOutcome::New]))
    }

    async fn import_accounts(
        &self,
        backups: Vec<AccountBackup>,
    ) -> Result<Vec<EntityCreateOutcome>, StoreError> {
        let import = Statement::write(
            "SELECT rookery.import_entities(
                $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18
            ) FROM rookery.begin_write($1)",
        )
        .with_each(&backups, |it| it.account.domain().to_owned())
        .with_each(&backups, |it| localpart(&it.account))
        .with_each(&backups, |it| it.entity.to_record())
        .with_each(&backups, |it| it.roster.version.cast_signed())
        .with_each(&backups, |it| it.roster.floor.cast_signed());
        let (mut contacts, mut contact_entities) = (Vec::new(), Vec::new());
        let (mut records, mut record_entities) = (Vec::new(), Vec::new());
        for (number, AccountBackup { roster, data, .. }) in (1_i32..).zip(backups) {
            // An item replaces a tombstone of the same contact.
            let removals = roster
                .tombstones
                .into_iter()
                .filter(|it| it.removed >= roster.floor);
            let removals = removals.map(|it| (it.jid.clone(), RosterWrite::Remove(it)));
            let items = roster
                .items
                .into_iter()
                .map(|it| (it.jid.clone(), RosterWrite::Put(it)));
            contacts.extend(
                removals
                    .chain(items)
                    .collect::<BTreeMap<_, _>>()
                    .into_values(),
            );
            contact_entities.resize(contacts.len(), number);
            records.extend(data);
            record_entities.resize(records.len(), number);
        }
        let import = with_contacts(import.with(contact_entities), contacts);
        let import = RecordColumns::of_backup(records).add_to(import.with(record_entities));
        let are_new = array(only(&self.database.run(import).await?)?, 0)?;
        Ok(are_new.into_iter().map(outcome).collect())
    }
}

impl PostgresStore {
    /// Runs a statement that lists a page of a host's localparts.
    pub(crate) async fn list_addresses(
        &self,
        sql: &'static str,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        // PostgreSQL refuses a zero byte in text. No stored name has one, so cutting there keeps the order.
        let after = after
            .and_then(|it| it.split('\0').next())
            .map(str::to_owned);
        let list = Statement::read(sql).with(host.to_owned()).with(after);
        let rows = self.database.run(list.with(bound(limit))).await?;
        rows.iter()
            .map(|row| address(host, column(row, 0)?))
            .collect()
    }

    async fn credentials_record(&self, address: &BareJid) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.look_up(address, None, None).await?.credentials)
    }

    /// Stores credentials, if the stored record is `expected` or that is `None`.
    async fn update_credentials(
        &self,
        account: &BareJid,
        expected: Option<Vec<u8>>,
        credentials: &ScramCredentials,
    ) -> Result<bool, StoreError> {
        let update = Statement::write(
            "WITH updated AS (
                UPDATE rookery.entities SET credentials = $6
                WHERE host = $3 AND localpart = $4 AND ($5 IS NULL OR credentials IN ($5, $6)) RETURNING 1
            ) SELECT EXISTS (SELECT FROM updated) FROM rookery.begin_write($1)",
        );
        let update = update.with_address(account).with(expected);
        value(
            &self
                .database
                .run(update.with(credentials.to_record()))
                .await?,
        )
    }
}

fn outcome(is_new: bool) -> EntityCreateOutcome {
    if is_new {
        EntityCreateOutcome::New
    } else {
        EntityCreateOutcome::Exists
    }
}
