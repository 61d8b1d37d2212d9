//! Reads, changes and searches the records that features store for accounts.

use std::collections::BTreeMap;

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::backup::RecordBackup;
use rookery_storage::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountRecordWrite,
    RecordUpdateOutcome, ScramCredentials, SearchTerm, StoreError, StoredAccountState,
    StoredEntityKind, WriteFencingToken,
};
use tokio_postgres::Row;

use crate::batcher::{BatchRequest, offsets, with_entities};
use crate::rosters::read_roster;
use crate::statement::{Statement, address, array, bound, column};
use crate::store::PostgresStore;

/// Changes to records, as the six arrays that `rookery.update_records` takes.
#[derive(Debug, Default)]
pub(crate) struct RecordColumns {
    kinds: Vec<String>,
    names: Vec<Option<Vec<u8>>>,
    values: Vec<Option<Vec<u8>>>,
    term_changes: Vec<i32>,
    term_fields: Vec<String>,
    terms: Vec<Vec<u8>>,
}

/// A request to `rookery.update_many_records`.
pub(crate) struct UpdateRequest {
    entity: BareJid,
    epoch: i64,
    quota: i64,
    changes: RecordColumns,
}

#[async_trait]
impl AccountRecordStore for PostgresStore {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>, StoreError> {
        let row = self.read_entity(account, kinds).await?;
        row.as_ref().map(read_state).transpose()
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>, StoreError> {
        Ok(self.look_up(account, Some(kind), name).await?.records)
    }

    async fn read_data_and_credentials(
        &self,
        account: &BareJid,
        kind: &'static str,
    ) -> Result<(Vec<AccountRecord>, Option<ScramCredentials>), StoreError> {
        let found = self.look_up(account, Some(kind), None).await?;
        let entity = found
            .credentials
            .map(|it| StoredEntityKind::from_record(account, &it));
        let credentials = entity.transpose()?.and_then(|it| it.credentials().cloned());
        Ok((found.records, credentials))
    }

    async fn update_data(
        &self,
        update: AccountRecordUpdate,
        fence: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        let request = UpdateRequest {
            entity: update.account,
            epoch: bound(fence.epoch().unwrap_or_default()),
            quota: bound(update.limit),
            changes: RecordColumns::of_writes(update.writes),
        };
        match column(&self.updates.run(request).await?, 0)? {
            "done" => Ok(RecordUpdateOutcome::Done),
            "over_quota" => Ok(RecordUpdateOutcome::QuotaExceeded),
            "fenced" => Err(StoreError::Fenced),
            _ => Ok(RecordUpdateOutcome::NoSuchAccount),
        }
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        self.find(vec![host.to_owned()], kind, terms, limit).await
    }

    async fn find_in_domains(
        &self,
        domains: &[String],
        kind: &'static str,
        terms: Vec<SearchTerm>,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        self.find(domains.to_vec(), kind, terms, usize::MAX).await
    }
}

impl PostgresStore {
    pub(crate) async fn read_entity(
        &self,
        entity: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<Row>, StoreError> {
        let read = Statement::lookup("SELECT * FROM rookery.read_entity($1, $2, $3)").frequent();
        let read = read
            .with_address(entity)
            .with_each(kinds, ToString::to_string);
        Ok(self.database.run(read).await?.pop())
    }

    async fn find(
        &self,
        hosts: Vec<String>,
        kind: &'static str,
        mut terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        // The index finds the candidates for the longest term. No UTF-8 text has the byte 0xff.
        terms.sort_by_key(|term| std::cmp::Reverse(term.text.len()));
        let fields = terms.iter().map(|term| term.field.to_owned());
        let texts = terms.iter().map(|term| term.text.as_bytes().to_vec());
        let find = Statement::read(
            "SELECT name, value, localpart, owner.host FROM (
                SELECT DISTINCT record + 0 AS id FROM rookery.search_terms
                WHERE host = ANY ($1) AND kind = $2 AND (cardinality($3) = 0 OR field = $3[1]
                    AND substr(term, 1, 256) >= substr($4[1], 1, 256)
                    AND substr(term, 1, 256) < substr($4[1], 1, 256) || decode('ff', 'hex'))
            ) AS candidate,
            LATERAL (SELECT * FROM rookery.records WHERE id = candidate.id OFFSET 0) AS stored,
            LATERAL (SELECT * FROM rookery.entities WHERE id = stored.entity OFFSET 0) AS owner
            WHERE true = ALL (
                SELECT (
                    SELECT true FROM rookery.search_terms WHERE record = candidate.id
                        AND field || '' = wanted.field AND substr(term, 1, length(prefix)) = prefix LIMIT 1
                ) IS NOT NULL FROM unnest($3, $4) AS wanted (field, prefix)
            ) ORDER BY localpart, name LIMIT $5",
        )
        .with(hosts)
        .with(kind.to_owned())
        .with(fields.collect::<Vec<_>>())
        .with(texts.collect::<Vec<_>>())
        .with(bound(limit));
        let rows = self.database.run(find).await?;
        let found = |row| {
            let record = record(kind, column(row, 0)?, column(row, 1)?)?;
            Ok((address(column(row, 3)?, column(row, 2)?)?, record))
        };
        rows.iter().map(found).collect()
    }
}

// === impl UpdateRequest ===

impl BatchRequest for UpdateRequest {
    fn entity(&self) -> &BareJid {
        &self.entity
    }

    fn bytes(&self) -> usize {
        self.changes.values.iter().flatten().map(Vec::len).sum()
    }

    fn statement(batch: &[&Self]) -> Statement {
        let statement = Statement::write(
            "SELECT rookery.update_many_records($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)
            FROM rookery.begin_write($1)",
        ).frequent();
        let statement = with_entities(statement, batch)
            .with_each(batch, |it| it.epoch)
            .with_each(batch, |it| it.quota)
            .with(offsets(batch.iter().map(|it| it.changes.kinds.len())))
            .with(offsets(batch.iter().map(|it| it.changes.terms.len())));
        let mut all = RecordColumns::default();
        for Self { changes, .. } in batch {
            all.kinds.extend_from_slice(&changes.kinds);
            all.names.extend_from_slice(&changes.names);
            all.values.extend_from_slice(&changes.values);
            all.term_changes.extend_from_slice(&changes.term_changes);
            all.term_fields.extend_from_slice(&changes.term_fields);
            all.terms.extend_from_slice(&changes.terms);
        }
        all.add_to(statement)
    }
}

// === impl RecordColumns ===

impl RecordColumns {
    fn of_writes(writes: Vec<AccountRecordWrite>) -> Self {
        let mut columns = Self::default();
        for write in writes {
            match write {
                AccountRecordWrite::Put {
                    kind,
                    name,
                    value,
                    terms,
                } => {
                    columns.push(kind, Some(name), Some(value));
                    for term in terms {
                        columns.push_term(term.field, term.text);
                    }
                }
                AccountRecordWrite::Remove { kind, name } => columns.push(kind, Some(name), None),
                AccountRecordWrite::Clear { kind } => columns.push(kind, None, None),
            }
        }
        columns
    }

    pub(crate) fn of_backup(records: Vec<RecordBackup>) -> Self {
        let mut columns = Self::default();
        for RecordBackup { record, terms } in records {
            columns.push(&record.kind, Some(record.name), Some(record.value));
            for (field, text) in terms {
                columns.push_term(&field, text);
            }
        }
        columns
    }

    pub(crate) fn add_to(self, statement: Statement) -> Statement {
        let statement = statement
            .with(self.kinds)
            .with(self.names)
            .with(self.values);
        statement
            .with(self.term_changes)
            .with(self.term_fields)
            .with(self.terms)
    }

    fn push(&mut self, kind: &str, name: Option<String>, value: Option<Vec<u8>>) {
        self.kinds.push(kind.to_owned());
        self.names.push(name.map(String::into_bytes));
        self.values.push(value);
    }

    /// Adds a search term to the last change.
    fn push_term(&mut self, field: &str, text: String) {
        self.term_changes
            .push(self.kinds.len().try_into().unwrap_or(i32::MAX));
        self.term_fields.push(field.to_owned());
        self.terms.push(text.into_bytes());
    }
}

/// Reads the roster and the records from a result of `rookery.read_entity`.
pub(crate) fn read_state(row: &Row) -> Result<StoredAccountState, StoreError> {
    let records = read_records(row)?.into_iter();
    Ok(StoredAccountState {
        roster: read_roster(row)?,
        data: records.map(|(_, record)| record).collect(),
    })
}

/// Reads the records, with their ids, from a result of `rookery.read_entity`. Sorts them by kind and name.
fn read_records(row: &Row) -> Result<Vec<(i64, AccountRecord)>, StoreError> {
    let keys = array(row, 7)?.into_iter().zip(array(row, 8)?);
    let contents = array(row, 9)?.into_iter().zip(array(row, 10)?);
    let read = |((id, kind), (name, value))| Ok((id, record(kind, name, value)?));
    let records: Result<Vec<(i64, AccountRecord)>, StoreError> =
        keys.zip(contents).map(read).collect();
    let mut records = records?;
    records.sort_by(|(_, one), (_, other)| (&one.kind, &one.name).cmp(&(&other.kind, &other.name)));
    Ok(records)
}

/// Reads the records from a result of `rookery.read_entity` that has three further arrays: record ids, fields and
/// search terms.
pub(crate) fn read_records_with_terms(row: &Row) -> Result<Vec<RecordBackup>, StoreError> {
    let mut terms: BTreeMap<i64, Vec<(String, String)>> = BTreeMap::new();
    let keys = array(row, 11)?.into_iter().zip(array(row, 12)?);
    for ((id, field), term) in keys.zip(array(row, 13)?) {
        terms.entry(id).or_default().push((field, text(term)?));
    }
    let backup = |(id, record)| {
        let mut terms = terms.remove(&id).unwrap_or_default();
        terms.sort_unstable();
        RecordBackup { record, terms }
    };
    Ok(read_records(row)?.into_iter().map(backup).collect())
}

pub(crate) fn record(
    kind: &str,
    name: Vec<u8>,
    value: Vec<u8>,
) -> Result<AccountRecord, StoreError> {
    let (kind, name) = (kind.to_owned(), text(name)?);
    Ok(AccountRecord { kind, name, value })
}

fn text(bytes: Vec<u8>) -> Result<String, StoreError> {
    let invalid = |_| StoreError::Corrupt("a record's name or search term is not UTF-8".to_owned());
    String::from_utf8(bytes).map_err(invalid)
}
