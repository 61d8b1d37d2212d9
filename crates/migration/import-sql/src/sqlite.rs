//! Reads a SQLite database without changing or creating a file beside it.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rookery_import_stream::ReadError;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, OpenFlags};
use tempfile::TempDir;

use crate::row::{Encoding, Field};
use crate::scan::{Scan, Selection, Table, Wanted, quote};

#[derive(Debug)]
pub(crate) struct Sqlite {
    path: PathBuf,
    uri: String,
    /// Holds the copy that `uri` names, if one is needed.
    _copy: Option<TempDir>,
}

enum Failure {
    Database(rusqlite::Error),
    Reader(ReadError),
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        Self::Database(error)
    }
}

impl Sqlite {
    /// `head` is the beginning of the file.
    pub(crate) fn new(path: &Path, head: &[u8]) -> io::Result<Self> {
        let (mut file, mut copy) = (path.canonicalize()?, None);
        let [log, index] = ["-wal", "-shm"].map(|suffix| {
            let mut name = file.clone();
            name.as_mut_os_string().push(suffix);
            name
        });
        // In WAL mode, even a read-only connection creates the log and its index.
        let option = match (head.get(18) == Some(&2), log.exists(), index.exists()) {
            (false, ..) => "",
            (true, false, _) => "&immutable=1",
            (true, true, true) => "&readonly_shm=1",
            (true, true, false) => {
                let directory = copy.insert(TempDir::new()?).path();
                file = directory.join("copy");
                fs::copy(path, &file)?;
                fs::copy(log, directory.join("copy-wal"))?;
                ""
            }
        };
        let file = percent_encode(file.as_os_str().as_bytes(), NON_ALPHANUMERIC);
        Ok(Self {
            path: path.to_owned(),
            uri: format!("file:{file}?mode=ro{option}"),
            _copy: copy,
        })
    }

    pub(crate) fn read(&self, mut scan: Scan<'_>) -> Result<(), ReadError> {
        let path = self.path.display();
        let failed = |error| ReadError::Failed(format!("cannot read {path}: {error}"));
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY
            | OpenFlags::SQLITE_OPEN_URI
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let database = Connection::open_with_flags(&self.uri, flags).map_err(failed)?;
        let size = fs::metadata(&self.path).map_or(0, |it| it.len());
        let mut done = 0;
        let mut progress = |scan: &mut Scan<'_>, bytes: usize| {
            done += bytes as u64;
            scan.sink.progress(done.min(size), size);
        };
        for table in tables(&database).map_err(failed)? {
            if scan.reader.is_done() {
                break;
            }
            let result = match scan.reader.table(&table)? {
                Wanted::Nothing => Ok(()),
                Wanted::Omitted => database
                    .query_row(
                        &format!("SELECT count(*) FROM {}", quote(&table.name)),
                        [],
                        |row| row.get(0).map(i64::unsigned_abs),
                    )
                    .map(|count| scan.sink.report().omitted(&table.omission(), count, &path))
                    .map_err(Failure::Database),
                Wanted::Rows(selection) => {
                    rows(&database, &table, &selection, &mut scan, &mut progress)
                }
            };
            match result {
                Ok(()) => {}
                Err(Failure::Database(error))
                    if error.sqlite_error_code() == Some(ErrorCode::DatabaseCorrupt) =>
                {
                    scan.sink
                        .report()
                        .incomplete(format_args!("table {}", table.name), error);
                }
                Err(Failure::Database(error)) => return Err(failed(error)),
                Err(Failure::Reader(error)) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Begins the read transaction, and lists the ordinary tables.
fn tables(database: &Connection) -> rusqlite::Result<Vec<Table>> {
    database.execute_batch("PRAGMA trusted_schema = OFF; BEGIN")?;
    let mut columns = database.prepare("SELECT name FROM pragma_table_info(?1)")?;
    let mut names = database.prepare(
        "SELECT name FROM sqlite_master WHERE type = 'table' AND rootpage > 0 AND name NOT GLOB 'sqlite_*' ORDER BY 1",
    )?;
    let tables = names.query_map([], |row| {
        let name: String = row.get(0)?;
        let columns = columns
            .query_map([&name], |it| it.get(0))?
            .collect::<Result<_, _>>()?;
        Ok(Table {
            name,
            columns,
            ..Table::default()
        })
    })?;
    tables.collect()
}

fn rows(
    database: &Connection,
    table: &Table,
    selection: &Selection,
    scan: &mut Scan<'_>,
    progress: &mut dyn FnMut(&mut Scan<'_>, usize),
) -> Result<(), Failure> {
    let columns = scan.start_query(table, selection);
    let mut query = database.prepare(&format!("SELECT {columns} FROM {}", quote(&table.name)))?;
    let width = query.column_count();
    let (mut rows, mut bytes) = (query.query([])?, Vec::new());
    for number in 1..=selection.limit.unwrap_or(u64::MAX) {
        let Some(row) = rows.next()? else { break };
        bytes.clear();
        scan.fields.clear();
        for index in 0..width {
            let (start, mut encoding) = (bytes.len(), Encoding::Plain);
            match row.get_ref(index)? {
                ValueRef::Null => encoding = Encoding::Null,
                ValueRef::Integer(value) => bytes.extend(value.to_string().bytes()),
                ValueRef::Real(value) => bytes.extend(value.to_string().bytes()),
                ValueRef::Text(value) | ValueRef::Blob(value) => bytes.extend_from_slice(value),
            }
            scan.fields.push(Field {
                range: start..bytes.len(),
                encoding,
            });
        }
        scan.row(&bytes, number).map_err(Failure::Reader)?;
        progress(scan, bytes.len());
    }
    Ok(())
}
