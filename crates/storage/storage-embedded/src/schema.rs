//! Schema versions and migrations.

use rusqlite::{Connection, TransactionBehavior};

/// SQLite application id of the store: "Rook" in ASCII.
pub(crate) const APPLICATION_ID: i32 = 0x526f_6f6b;

/// Migration scripts: the one at index `n` migrates version `n` to `n + 1`. Never change a script; add a new one.
const MIGRATIONS: [&str; 4] = [
    include_str!("schema/1.sql"),
    include_str!("schema/2.sql"),
    include_str!("schema/3.sql"),
    include_str!("schema/4.sql"),
];

/// The schema version that this server reads and writes.
pub(crate) const VERSION: usize = MIGRATIONS.len();

/// The kind of database that a file contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DetectedSchema {
    /// The file has no tables yet.
    Empty,
    /// A Rookery store with this schema version.
    Version(usize),
    /// A database of another program.
    Foreign,
}

/// Reads the application id and schema version.
pub(crate) fn detect(connection: &Connection) -> rusqlite::Result<DetectedSchema> {
    let number = |pragma| connection.pragma_query_value(None, pragma, |row| row.get::<_, i32>(0));
    let (application, version) = (number("application_id")?, number("user_version")?);
    let tables: i64 =
        connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
    Ok(match (application, usize::try_from(version)) {
        (0, Ok(0)) if tables == 0 => DetectedSchema::Empty,
        (APPLICATION_ID, Ok(version)) => DetectedSchema::Version(version),
        _ => DetectedSchema::Foreign,
    })
}

/// Migrates from `version` to the newest schema, one transaction per step.
pub(crate) fn migrate(
    connection: &mut Connection,
    version: usize,
) -> Result<(), (usize, rusqlite::Error)> {
    for (step, script) in (1..).zip(MIGRATIONS).skip(version) {
        step_to(connection, step, script).map_err(|error| (step, error))?;
        if version > 0 {
            tracing::info!(version = step, "migrated the store schema");
        }
    }
    Ok(())
}

fn step_to(connection: &mut Connection, version: usize, script: &str) -> rusqlite::Result<()> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute_batch(script)?;
    transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
    transaction.pragma_update(
        None,
        "user_version",
        i32::try_from(version).unwrap_or(i32::MAX),
    )?;
    transaction.commit()
}
