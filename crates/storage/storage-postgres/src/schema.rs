//! Applies the SQL migrations, or prints them for a database administrator.

use tokio_postgres::{Client, SimpleQueryMessage};

use crate::failure::Failure;

/// The migrations in order. Each records its own version. A released file must never change.
const MIGRATIONS: [&str; 5] = [
    include_str!("../migrations/0001_writes.sql"),
    include_str!("../migrations/0002_message_logs.sql"),
    include_str!("../migrations/0003_message_reads.sql"),
    include_str!("../migrations/0004_retention.sql"),
    include_str!("../migrations/0005_accounts.sql"),
];

/// The schema version that this server needs.
pub const SCHEMA_VERSION: usize = MIGRATIONS.len();

/// Starts a transaction that excludes other migrations. The lock's number is "rookery" in ASCII. The timeout releases
/// the lock of a node that freezes.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL idle_in_transaction_session_timeout = '30s';
SELECT pg_advisory_xact_lock(32210689009742457);
";

/// The SQL that takes a database from schema version `after` to the current one, in one transaction. An empty database
/// has version 0.
pub fn schema_script(after: usize) -> String {
    format!("{BEGIN}\n{}\nCOMMIT;\n", migrations(after))
}

fn migrations(after: usize) -> String {
    MIGRATIONS.get(after..).unwrap_or_default().join("\n")
}

/// Reads the database's schema version.
pub(crate) async fn version(client: &Client) -> Result<usize, Failure> {
    // Read the catalog as a table: a cached lookup could miss a migration that has just been committed.
    let exists = "SELECT count(*) FROM pg_tables WHERE schemaname = 'rookery' AND tablename = 'schema_versions'";
    if number(client, exists).await? == 0 {
        return Ok(0);
    }
    number(client, "SELECT max(version) FROM rookery.schema_versions").await
}

/// Applies the missing migrations. Safe when several nodes do it at once. After an error, close the connection.
pub(crate) async fn migrate(client: &Client) -> Result<(), Failure> {
    client.batch_execute(BEGIN).await?;
    let from = version(client).await?;
    client
        .batch_execute(&format!("{}\nCOMMIT;", migrations(from)))
        .await?;
    if from < SCHEMA_VERSION {
        tracing::info!(from, to = SCHEMA_VERSION, "migrated the PostgreSQL schema");
    }
    Ok(())
}

async fn number(client: &Client, sql: &str) -> Result<usize, Failure> {
    let number = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()??.parse().ok(),
        _ => None,
    };
    let found = client.simple_query(sql).await?.iter().find_map(number);
    found.ok_or_else(|| Failure::Permanent("rookery.schema_versions is empty".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_migration_ends_by_recording_its_version() {
        for (version, sql) in (1..).zip(MIGRATIONS) {
            let end =
                format!("INSERT INTO rookery.schema_versions (version) VALUES ({version});\n");
            assert!(sql.ends_with(&end), "{version}");
        }
    }
}
