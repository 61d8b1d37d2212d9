//! Applies the SQL migrations, or prints them for a database administrator.

use tokio_postgres::{Client, SimpleQueryMessage};

use crate::failure::Failure;

/// The migrations in order. Each records its own version. A released file must never change.
///
/// A node refuses to start if `rookery.schema_versions` has a version that it does not know. So a migration after which
/// older nodes still work records its version in `rookery.schema_revisions` instead.
const MIGRATIONS: [&str; 16] = [
    include_str!("../migrations/0001_writes.sql"),
    include_str!("../migrations/0002_message_logs.sql"),
    include_str!("../migrations/0003_message_reads.sql"),
    include_str!("../migrations/0004_retention.sql"),
    include_str!("../migrations/0005_accounts.sql"),
    include_str!("../migrations/0006_replication.sql"),
    include_str!("../migrations/0007_plans.sql"),
    include_str!("../migrations/0008_retention_marks.sql"),
    include_str!("../migrations/0009_disk_space.sql"),
    include_str!("../migrations/0010_batches.sql"),
    include_str!("../migrations/0011_small_writes.sql"),
    include_str!("../migrations/0012_bulk_imports.sql"),
    include_str!("../migrations/0013_fewer_statements.sql"),
    include_str!("../migrations/0014_cheaper_appends.sql"),
    include_str!("../migrations/0015_standby_positions_and_rights.sql"),
    include_str!("../migrations/0016_unarchive.sql"),
];

/// The schema version that this server needs.
pub const SCHEMA_VERSION: usize = MIGRATIONS.len();

/// The oldest schema version from which this server can read.
pub(crate) const OLDEST_READABLE_VERSION: usize = 5;

/// The state of a database's schema. An empty database has version 0.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SchemaState {
    /// The last migration that was applied.
    pub(crate) version: usize,
    /// The last migration that a server must know to use the database.
    pub(crate) required: usize,
}

/// Starts a transaction that excludes other migrations. The lock's number is "rookery" in ASCII. The timeout releases
/// the lock of a node that freezes; the limits that an operator has set for the role's statements do not apply.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL idle_in_transaction_session_timeout = '30s';
SELECT set_config(name, '0', true) FROM pg_settings WHERE name IN ('statement_timeout', 'transaction_timeout');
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

pub(crate) async fn state(client: &Client) -> Result<SchemaState, Failure> {
    let required = last_version(client, "schema_versions").await?;
    let version = required.max(last_version(client, "schema_revisions").await?);
    Ok(SchemaState { version, required })
}

/// Whether the schema has at least this version. For the current one, that takes one cheap query.
pub(crate) async fn has_version(client: &Client, version: usize) -> Result<bool, Failure> {
    let last = "SELECT max(version) FROM rookery.schema_revisions";
    if version == SCHEMA_VERSION
        && number(client, last)
            .await
            .is_ok_and(|it| it >= Some(version))
    {
        return Ok(true);
    }
    Ok(state(client).await?.version >= version)
}

async fn last_version(client: &Client, table: &str) -> Result<usize, Failure> {
    // Read the catalog as a table: a cached lookup could miss a migration that has just been committed.
    let exists = format!(
        "SELECT count(*) FROM pg_tables WHERE schemaname = 'rookery' AND tablename = '{table}'"
    );
    if number(client, &exists).await? == Some(0) {
        return Ok(0);
    }
    let last = number(client, &format!("SELECT max(version) FROM rookery.{table}")).await?;
    last.ok_or_else(|| {
        Failure::Permanent(format!(
            "rookery.{table} is empty; restore the database, or drop the schema"
        ))
    })
}

/// Applies the missing migrations. Safe when several nodes do it at once. After an error, close the connection.
pub(crate) async fn migrate(client: &Client) -> Result<(), Failure> {
    client.batch_execute(BEGIN).await?;
    let from = state(client).await?.version;
    client
        .batch_execute(&format!("{}\nCOMMIT;", migrations(from)))
        .await?;
    if from < SCHEMA_VERSION {
        tracing::info!(from, to = SCHEMA_VERSION, "migrated the PostgreSQL schema");
    }
    Ok(())
}

async fn number(client: &Client, sql: &str) -> Result<Option<usize>, Failure> {
    let number = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()??.parse().ok(),
        _ => None,
    };
    Ok(client.simple_query(sql).await?.iter().find_map(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_migration_ends_by_recording_its_version() {
        for (version, sql) in (1..).zip(MIGRATIONS) {
            let ends = ["versions", "revisions"].map(|table| {
                format!("INSERT INTO rookery.schema_{table} (version) VALUES ({version});\n")
            });
            assert!(ends.iter().any(|end| sql.ends_with(end)), "{version}");
        }
    }
}
