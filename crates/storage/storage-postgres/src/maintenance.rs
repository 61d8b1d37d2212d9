//! Periodic maintenance: partitions of the archive, and rows that have expired or were erased.

use std::time::Duration;

use rookery_storage::StoreError;
use tokio::time::sleep;

use crate::database::Database;
use crate::metrics::PostgresBackendLabel::Postgres;
use crate::statement::{Statement, column, only, value};

/// How often a node refreshes the gauges and asks whether a round is due.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Rows of an erased log that one statement deletes.
const ROWS_PER_PURGE: i64 = 5000;
/// Pages of deduplication ids that one statement examines: 8 MiB.
const PAGES_PER_EXPIRY: i64 = 1024;

/// Takes part in maintenance until the task is cancelled.
pub(crate) async fn run(database: Database) -> ! {
    // The first measurement may fail because the server is not up yet. The monitor reports that.
    drop(measure(&database).await);
    loop {
        sleep(POLL_INTERVAL).await;
        if let Err(error) = poll(&database).await {
            database.metrics().maintenance_failures.increment();
            tracing::warn!(%error, "maintenance of the PostgreSQL store failed; retrying later");
        }
    }
}

/// Runs a round if no node has started one in the last five minutes.
async fn poll(database: &Database) -> Result<(), StoreError> {
    let claim = Statement::write(
        "WITH claimed AS (
            UPDATE rookery.maintenance SET due = now() + interval '5 minutes'
            WHERE due NOT BETWEEN now() AND now() + interval '1 hour' RETURNING 1
        ) SELECT EXISTS (SELECT FROM claimed) FROM rookery.begin_write($1)",
    );
    if value(&database.run(claim).await?)? {
        round(database).await?;
    }
    measure(database).await
}

/// Runs one round, in statements that each take a short time.
pub(crate) async fn round(database: &Database) -> Result<(), StoreError> {
    // Create partitions ahead, so that no append has to.
    let ahead = Statement::write(
        "SELECT rookery.add_partitions(ARRAY(
            SELECT rookery.key_at((extract(epoch FROM now())::bigint + day * 86400) * 1000)
            FROM generate_series(0, 2) AS day
        ), $3) FROM rookery.begin_write($1)",
    );
    let days = i32::from(database.config().partition_days.get());
    database.run(ahead.with(days)).await?;
    loop {
        let drop = "SELECT rookery.drop_expired_partition() FROM rookery.begin_write($1)";
        let dropped: Option<String> = value(&database.run(Statement::write(drop)).await?)?;
        let Some(partition) = dropped else { break };
        tracing::info!(partition, "dropped an expired partition of the archive");
    }
    let mut page = 0;
    loop {
        let expire = "SELECT rookery.expire_deduplication_ids($3, $4) FROM rookery.begin_write($1)";
        let expire = Statement::write(expire).with(page).with(PAGES_PER_EXPIRY);
        if !value(&database.run(expire).await?)? {
            break;
        }
        page += PAGES_PER_EXPIRY;
    }
    let announcements = Statement::write(
        "WITH expired AS (DELETE FROM rookery.announcements WHERE expires < now())
        SELECT rookery.begin_write($1)",
    );
    database.run(announcements).await?;
    purge_erased(database, None).await
}

/// Deletes the archive rows of one erased log, or of all.
pub(crate) async fn purge_erased(database: &Database, log: Option<i64>) -> Result<(), StoreError> {
    loop {
        let purge = "SELECT rookery.purge_erased_log($3, $4) FROM rookery.begin_write($1)";
        let purge = Statement::write(purge).with(log).with(ROWS_PER_PURGE);
        if !value(&database.run(purge).await?)? {
            return Ok(());
        }
    }
}

async fn measure(database: &Database) -> Result<(), StoreError> {
    let sizes =
        "SELECT pg_database_size(current_database()), count(*) FROM rookery.archive_partitions";
    let rows = database.run(Statement::read(sizes)).await?;
    let (row, metrics) = (only(&rows)?, database.metrics());
    metrics.gauges.bytes.of(Postgres).set(column(row, 0)?);
    metrics.partitions.set(column(row, 1)?);
    Ok(())
}
