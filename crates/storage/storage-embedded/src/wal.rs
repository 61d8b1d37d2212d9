//! Periodic truncation of SQLite's write-ahead log, whose old pages would otherwise keep deleted data indefinitely.

use std::time::Duration;

use rusqlite::Connection;
use tokio::time::Instant;

/// Minimum time between two truncations.
const INTERVAL: Duration = Duration::from_secs(30);

/// Empties one database's write-ahead log.
#[derive(Debug, Default)]
pub(crate) struct WalTruncation {
    last_attempt: Option<Instant>,
}

impl WalTruncation {
    /// Moves the log's pages into the database and truncates it, unless that was tried recently. `connection` must be
    /// the only one that writes.
    pub(crate) fn run_if_due(&mut self, connection: &Connection) {
        if self.last_attempt.get_or_insert_with(Instant::now).elapsed() < INTERVAL {
            return;
        }
        self.last_attempt = Some(Instant::now());
        // Truncating waits for readers, so first make sure that none has an old snapshot.
        let has_moved = |row: &rusqlite::Row<'_>| {
            let (pages, moved): (i64, i64) = (row.get(1)?, row.get(2)?);
            Ok(pages > 0 && pages == moved)
        };
        let truncated = match connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], has_moved)
        {
            Ok(true) => connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(())),
            other => other.map(drop),
        };
        if let Err(error) = truncated {
            tracing::warn!(%error, "cannot erase deleted data from SQLite's write-ahead log; will retry");
        }
    }
}
