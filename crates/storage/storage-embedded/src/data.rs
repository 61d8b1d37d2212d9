//! `AccountRecordStore` in SQL: reads and writes the records that features keep for an account, and loads them with the
//! account's roster.

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountRecordWrite,
    RecordUpdateOutcome, SearchTerm, StoreError, StoredAccountState, WriteFencingToken, kinds,
};
use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension, Params, Row, params, params_from_iter};

use crate::accounts::{count, local};
use crate::failure::EmbeddedStoreError;
use crate::roster;
use crate::store::EmbeddedStore;

/// Number of domains that one job of a reader thread searches.
const DOMAINS_PER_READ: usize = 500;

#[async_trait]
impl AccountRecordStore for EmbeddedStore {
    async fn load_account(
        &self,
        account: &BareJid,
        kinds: &[&'static str],
    ) -> Result<Option<StoredAccountState>, StoreError> {
        let (account, kinds) = (account.clone(), kinds.to_vec());
        self.read(move |connection| load(connection, &account, &kinds))
            .await
    }

    async fn read_data(
        &self,
        account: &BareJid,
        kind: &'static str,
        name: Option<&str>,
    ) -> Result<Vec<AccountRecord>, StoreError> {
        let (account, name) = (account.clone(), name.map(str::to_owned));
        self.read(move |connection| Ok(read(connection, &account, kind, name.as_deref())?))
            .await
    }

    async fn update_data(
        &self,
        update: AccountRecordUpdate,
        _: WriteFencingToken,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        self.write(move |connection| write(connection, &update))
            .await
    }

    async fn find_data(
        &self,
        host: &str,
        kind: &'static str,
        terms: Vec<SearchTerm>,
        limit: usize,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        let host = host.to_owned();
        self.read(move |connection| find(connection, &host, kind, &terms, limit))
            .await
    }

    async fn find_in_domains(
        &self,
        domains: &[String],
        kind: &'static str,
        terms: Vec<SearchTerm>,
    ) -> Result<Vec<(BareJid, AccountRecord)>, StoreError> {
        let mut found = Vec::new();
        for some in domains.chunks(DOMAINS_PER_READ) {
            let (some, terms) = (some.to_vec(), terms.clone());
            let read = self.read(move |connection| {
                let searches = some
                    .iter()
                    .map(|host| find(connection, host, kind, &terms, usize::MAX));
                searches.collect::<Result<Vec<_>, _>>()
            });
            found.extend(read.await?.into_iter().flatten());
        }
        Ok(found)
    }
}

/// Builds an account record from a SQL row with the columns kind, name and value.
fn datum(row: &Row<'_>) -> rusqlite::Result<AccountRecord> {
    Ok(AccountRecord {
        kind: row.get(0)?,
        name: row.get(1)?,
        value: row.get(2)?,
    })
}

/// Reads the records of a kind, or only the one called `name`. The two cases use separate statements, because a shared
/// one would scan all records of the kind to find one name.
fn read(
    connection: &Connection,
    account: &BareJid,
    kind: &str,
    name: Option<&str>,
) -> rusqlite::Result<Vec<AccountRecord>> {
    let sql = match name {
        Some(_) => {
            "SELECT kind, name, value FROM data
             WHERE account = (SELECT id FROM accounts WHERE host = ?1 AND local = ?2) AND kind = ?3 AND name = ?4"
        }
        None => {
            "SELECT kind, name, value FROM data
             WHERE account = (SELECT id FROM accounts WHERE host = ?1 AND local = ?2) AND kind = ?3 ORDER BY name"
        }
    };
    let values = [account.domain(), local(account), kind]
        .into_iter()
        .chain(name);
    let mut statement = connection.prepare_cached(sql)?;
    statement
        .query_map(params_from_iter(values), datum)?
        .collect()
}

/// Reads an account from a consistent snapshot.
fn load(
    connection: &Connection,
    account: &BareJid,
    kinds: &[&'static str],
) -> Result<Option<StoredAccountState>, EmbeddedStoreError> {
    // The transaction only reads; it ends when it is dropped.
    let snapshot = connection.unchecked_transaction()?;
    let sql = "SELECT id, roster_version, roster_floor, data_bytes FROM accounts
               WHERE host = ?1 AND local = ?2";
    let found: Option<(i64, roster::RosterVersionColumns, i64)> = snapshot
        .prepare_cached(sql)?
        .query_row([account.domain(), local(account)], |row| {
            let versions = roster::RosterVersionColumns {
                version: row.get(1)?,
                floor: row.get(2)?,
            };
            Ok((row.get(0)?, versions, row.get(3)?))
        })
        .optional()?;
    let Some((id, versions, bytes)) = found else {
        return Ok(None);
    };
    let mut data = Vec::new();
    if bytes > 0 {
        let sql = "SELECT kind, name, value FROM data WHERE account = ?1 AND kind = ?2
                   ORDER BY name";
        let mut statement = snapshot.prepare_cached(sql)?;
        let mut kinds = kinds.to_vec();
        kinds.sort_unstable();
        for kind in kinds {
            for row in statement.query_map(params![id, kind], datum)? {
                data.push(row?);
            }
        }
    }
    let roster = roster::load(&snapshot, id, versions)?;
    Ok(Some(StoredAccountState { roster, data }))
}

/// Applies all writes, or none if they would exceed the account's quota.
fn write(
    connection: &Connection,
    update: &AccountRecordUpdate,
) -> rusqlite::Result<RecordUpdateOutcome> {
    let account = &update.account;
    let sql = "SELECT id, data_bytes FROM accounts WHERE host = ?1 AND local = ?2";
    let found: Option<(i64, i64)> = connection
        .prepare_cached(sql)?
        .query_row([account.domain(), local(account)], |row| {
            Ok((row.get(0)?, row.get(1)?))
        })
        .optional()?;
    let Some((id, before)) = found else {
        return Ok(RecordUpdateOutcome::NoSuchAccount);
    };
    connection.execute_batch("SAVEPOINT data_update")?;
    let after = apply_writes(connection, id, account.domain(), &update.writes)
        .map(|growth| before + growth);
    let limit = i64::try_from(update.limit).unwrap_or(i64::MAX);
    let fits = matches!(after, Ok(after) if after <= limit || after < before);
    if !fits {
        connection.execute_batch("ROLLBACK TO data_update")?;
    }
    connection.execute_batch("RELEASE data_update")?;
    let after = after?;
    if !fits {
        return Ok(RecordUpdateOutcome::QuotaExceeded);
    }
    let sql = "UPDATE accounts SET data_bytes = ?2 WHERE id = ?1";
    connection.prepare_cached(sql)?.execute([id, after])?;
    Ok(RecordUpdateOutcome::Done)
}

/// Applies the writes, and returns by how many bytes the account's records have grown.
fn apply_writes(
    connection: &Connection,
    id: i64,
    host: &str,
    writes: &[AccountRecordWrite],
) -> rusqlite::Result<i64> {
    let mut growth = 0;
    for write in writes {
        match write {
            AccountRecordWrite::Put {
                kind,
                name,
                value,
                terms,
            } => {
                debug_assert!(
                    kinds::is_listed(kind),
                    "add {kind} to rookery_storage::kinds::ALL"
                );
                growth += count(name.len() + value.len()) - remove(connection, id, kind, name)?;
                let sql = "INSERT INTO data (account, kind, name, value) VALUES (?1, ?2, ?3, ?4)";
                connection
                    .prepare_cached(sql)?
                    .execute(params![id, kind, name, value])?;
                let sql =
                    "INSERT OR IGNORE INTO data_terms (host, kind, field, text, account, name)
                           VALUES (?1, ?2, ?3, ?4, ?5, ?6)";
                let mut statement = connection.prepare_cached(sql)?;
                for SearchTerm { field, text } in terms {
                    statement.execute(params![host, kind, field, text, id, name])?;
                }
            }
            AccountRecordWrite::Remove { kind, name } => {
                growth -= remove(connection, id, kind, name)?;
            }
            AccountRecordWrite::Clear { kind } => {
                let sql = "DELETE FROM data WHERE account = ?1 AND kind = ?2
                           RETURNING length(CAST(name AS BLOB)) + length(value)";
                growth -= deleted_bytes(connection, sql, params![id, kind])?;
            }
        }
    }
    Ok(growth)
}

/// Removes a record with its search terms, and returns the record's size in bytes.
fn remove(connection: &Connection, id: i64, kind: &str, name: &str) -> rusqlite::Result<i64> {
    let sql = "DELETE FROM data WHERE account = ?1 AND kind = ?2 AND name = ?3
               RETURNING length(CAST(name AS BLOB)) + length(value)";
    deleted_bytes(connection, sql, params![id, kind, name])
}

fn deleted_bytes(connection: &Connection, sql: &str, values: impl Params) -> rusqlite::Result<i64> {
    let mut statement = connection.prepare_cached(sql)?;
    statement
        .query_map(values, |row| row.get::<_, i64>(0))?
        .sum()
}

/// Finds records by a prefix of their search terms, using the primary key of `data_terms`.
fn find(
    connection: &Connection,
    host: &str,
    kind: &str,
    terms: &[SearchTerm],
    limit: usize,
) -> Result<Vec<(BareJid, AccountRecord)>, EmbeddedStoreError> {
    const RECORDS: &str =
        "SELECT DISTINCT account, name FROM data_terms WHERE host = ?1 AND kind = ?2";
    let mut values = vec![Value::from(host.to_owned()), Value::from(kind.to_owned())];
    let mut matches = Vec::with_capacity(terms.len());
    for SearchTerm { field, text } in terms {
        let at = values.len();
        matches.push(format!(
            "{RECORDS} AND field = ?{} AND text >= ?{} AND text < ?{}",
            at + 1,
            at + 2,
            at + 3
        ));
        // Do the prefix search as a range query: all strings that start with `text` sort between
        // `text` and `end`.
        let end = format!("{text}{}", char::MAX);
        values.extend([
            Value::from((*field).to_owned()),
            text.clone().into(),
            end.into(),
        ]);
    }
    if matches.is_empty() {
        matches.push(RECORDS.to_owned());
    }
    values.push(count(limit).into());
    // CROSS JOIN forces SQLite's join order: first the search terms, then their records and accounts.
    let sql = format!(
        "SELECT data.kind, data.name, data.value, accounts.local FROM ({}) AS found
         CROSS JOIN data ON data.account = found.account AND data.kind = ?2 AND data.name = found.name
         CROSS JOIN accounts ON accounts.id = data.account
         ORDER BY accounts.local, data.name LIMIT ?{}",
        matches.join(" INTERSECT "),
        values.len()
    );
    let mut statement = connection.prepare_cached(&sql)?;
    let mut rows = statement.query(params_from_iter(values))?;
    let mut found = Vec::new();
    while let Some(row) = rows.next()? {
        let local: String = row.get(3)?;
        let jid = BareJid::from_parts(Some(&*local).filter(|it| !it.is_empty()), host)
            .map_err(|error| StoreError::Corrupt(format!("invalid account JID: {error}")))?;
        found.push((jid, datum(row)?));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::{accounts, schema};

    fn account(number: usize) -> BareJid {
        BareJid::parse(&format!("user{number:05}@example.org")).unwrap()
    }

    fn put(owner: usize, kind: &'static str, name: &str) -> AccountRecordUpdate {
        let text = format!("{owner}-{name}.");
        let write = AccountRecordWrite::Put {
            kind,
            name: name.to_owned(),
            value: vec![0; 100],
            terms: vec![SearchTerm {
                field: "text",
                text,
            }],
        };
        AccountRecordUpdate {
            account: account(owner),
            writes: vec![write],
            limit: u64::MAX,
        }
    }

    /// Counts the SQLite instructions of each operation. The store has `size` accounts, and the first account has
    /// `size` records.
    fn costs(size: usize) -> Vec<(&'static str, u64)> {
        let mut connection = Connection::open_in_memory().unwrap();
        connection
            .execute_batch("PRAGMA foreign_keys = ON")
            .unwrap();
        schema::migrate(&mut connection, 0).unwrap();
        for number in 0..size {
            accounts::create(&connection, &account(number), b"").unwrap();
            write(&connection, &put(0, "note", &number.to_string())).unwrap();
            write(&connection, &put(number, "note", "own")).unwrap();
        }
        write(&connection, &put(1, "card", "")).unwrap();
        let steps = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&steps);
        let count = move || counter.fetch_add(1, Ordering::Relaxed) == u64::MAX;
        connection.progress_handler(1, Some(count)).unwrap();
        let (db, host, first) = (&connection, "example.org", &account(0));
        let term = terms("0-7.");
        let last_page = account(size - 3);
        let operations: [(_, &dyn Fn() -> usize); 6] = [
            ("read one", &|| {
                read(db, first, "note", Some("7")).unwrap().len()
            }),
            ("replace one", &|| {
                usize::from(write(db, &put(0, "note", "7")) == Ok(RecordUpdateOutcome::Done))
            }),
            ("load", &|| {
                load(db, first, &["card"]).unwrap().into_iter().count()
            }),
            ("find by a term", &|| {
                find(db, host, "note", &term, 9).unwrap().len()
            }),
            ("find a kind", &|| {
                find(db, host, "card", &[], 9).unwrap().len()
            }),
            ("list", &|| {
                accounts::list(db, host, last_page.local(), 1)
                    .unwrap()
                    .len()
            }),
        ];
        let measure = |(name, operation): (_, &dyn Fn() -> usize)| {
            steps.store(0, Ordering::Relaxed);
            assert_eq!(operation(), 1, "{name}");
            (name, steps.load(Ordering::Relaxed))
        };
        operations.map(measure).to_vec()
    }

    fn terms(text: &str) -> [SearchTerm; 1] {
        let text = text.to_owned();
        [SearchTerm {
            field: "text",
            text,
        }]
    }

    #[test]
    fn operations_on_one_record_cost_the_same_in_a_store_ten_times_as_large() {
        assert_eq!(costs(100), costs(1000));
    }
}
