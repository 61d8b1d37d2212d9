//! Recognises and opens a source.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use flate2::bufread::MultiGzDecoder;
use memchr::memmem;
use rookery_import_stream::{MemorySink, ReadError, Sink};

use crate::input::{Counted, Input, Progress};
use crate::postgres::Postgres;
use crate::scan::Scan;
use crate::sqlite::Sqlite;
use crate::{Row, RowReader, Table, Wanted, dump};

/// How much of a file tells its format.
const HEAD_BYTES: u16 = 2048;
/// How much of a dump [`SqlSource::has_table`] reads.
const SEARCH_BYTES: u64 = 32 << 20;
const ARCHIVE_REMEDY: &str =
    "is an archive of pg_dump; convert it to plain SQL with `pg_restore --file=dump.sql ARCHIVE`";

/// A dump or a database, which can be read several times. Use and drop it outside of an async runtime.
#[derive(Debug)]
pub struct SqlSource(Kind);

#[derive(Debug)]
enum Kind {
    Dump {
        path: PathBuf,
        size: u64,
        head: Vec<u8>,
    },
    Bytes(Vec<u8>),
    Postgres(Box<Postgres>),
    Sqlite(Sqlite),
}

struct TableSearch<'a> {
    name: &'a str,
    is_found: bool,
}

impl SqlSource {
    /// Opens a `postgres://` URL or a file. `None` if the source is not SQL.
    pub fn open(source: &OsStr) -> Result<Option<Self>, ReadError> {
        let (text, path) = (source.to_string_lossy(), Path::new(source));
        match text.split_once("://") {
            Some(("postgres" | "postgresql", _)) => {
                return Ok(Some(Self(Kind::Postgres(Box::new(Postgres::connect(
                    &text,
                )?)))));
            }
            // These may have a password, so no error may quote them.
            _ if (text.contains("://") || text.contains("password=")) && !path.exists() => {
                let remedy = "a live source must be a postgres:// URL; for MySQL, import the output of mysqldump";
                return Err(ReadError::Refused(remedy.to_owned()));
            }
            _ => {}
        }
        let failed = |error| ReadError::io(&text, &error);
        let refused = |why| Err(ReadError::Refused(format!("{text} {why}")));
        let metadata = fs::metadata(path).map_err(failed)?;
        if metadata.is_dir() {
            return if path.join("toc.dat").is_file() {
                refused(ARCHIVE_REMEDY)
            } else {
                Ok(None)
            };
        } else if !metadata.is_file() {
            return refused(
                "is not a regular file; save the source to a file, because it is read more than once",
            );
        }
        let (mut head, progress) = (Vec::new(), Progress::default());
        let file = decompressed(path, &progress).map_err(failed)?;
        file.take(HEAD_BYTES.into())
            .read_to_end(&mut head)
            .map_err(failed)?;
        if head.starts_with(b"SQLite format 3\0") {
            return Ok(Some(Self(Kind::Sqlite(
                Sqlite::new(path, &head).map_err(failed)?,
            ))));
        }
        match refusal(&head) {
            Some(why) => refused(why),
            None => Ok(is_sql(&head).then(|| {
                Self(Kind::Dump {
                    path: path.to_owned(),
                    size: metadata.len(),
                    head,
                })
            })),
        }
    }

    /// An uncompressed dump in memory, for tests and fuzzing.
    pub fn from_dump(bytes: impl Into<Vec<u8>>) -> Self {
        Self(Kind::Bytes(bytes.into()))
    }

    /// Whether the source has a table. Searches only the first 32 MiB of a dump, and leaves errors to [`Self::read`].
    pub fn has_table(&self, name: &str) -> bool {
        let mut search = TableSearch {
            name,
            is_found: false,
        };
        self.scan(
            Scan::new(&mut search, &mut MemorySink::default()),
            SEARCH_BYTES,
        )
        .is_ok()
            && search.is_found
    }

    /// Gives all tables to `reader`. Reports progress, unreadable rows and truncation to `sink`.
    pub fn read(&self, reader: &mut dyn RowReader, sink: &mut dyn Sink) -> Result<(), ReadError> {
        self.scan(Scan::new(reader, sink), u64::MAX)
    }

    fn scan(&self, scan: Scan<'_>, max_bytes: u64) -> Result<(), ReadError> {
        match &self.0 {
            Kind::Dump { path, size, head } => {
                let progress = Progress {
                    total: *size,
                    ..Progress::default()
                };
                let file = decompressed(path, &progress)
                    .map_err(|error| ReadError::io(path.display(), &error))?;
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                dump::read(
                    Input::new(file.take(max_bytes), &progress),
                    &name,
                    head,
                    scan,
                )
            }
            Kind::Bytes(bytes) => {
                let head = bytes.get(..HEAD_BYTES.into()).unwrap_or(bytes);
                dump::read(
                    Input::new(bytes.as_slice(), &Progress::default()),
                    "dump",
                    head,
                    scan,
                )
            }
            Kind::Postgres(database) => database.read(scan),
            Kind::Sqlite(database) => database.read(scan),
        }
    }
}

impl RowReader for TableSearch<'_> {
    fn table(&mut self, table: &Table) -> Result<Wanted, ReadError> {
        self.is_found |= table.name == self.name;
        Ok(Wanted::Nothing)
    }

    fn row(&mut self, _: &Row<'_>, _: &mut dyn Sink) -> Result<(), ReadError> {
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_found
    }
}

fn decompressed<'a>(path: &Path, progress: &'a Progress) -> io::Result<Box<dyn Read + 'a>> {
    let mut file = BufReader::new(Counted(File::open(path)?, progress));
    Ok(if file.fill_buf()?.starts_with(b"\x1f\x8b") {
        Box::new(MultiGzDecoder::new(file))
    } else {
        Box::new(file)
    })
}

/// The remedy for a form of SQL that is not read.
fn refusal(head: &[u8]) -> Option<&'static str> {
    if head.starts_with(b"PGDMP") || head.starts_with(b"toc.dat\0") {
        Some(ARCHIVE_REMEDY)
    } else if matches!(head, [0xff, 0xfe, b'-' | b'/', 0, ..]) {
        Some("is in UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`")
    } else if head.starts_with(b"--") && memmem::find(head, b"\n-- Mnesia table:").is_some() {
        Some(
            "is the output of export2sql, which duplicates data; import the output of `ejabberdctl dump`",
        )
    } else {
        None
    }
}

fn is_sql(head: &[u8]) -> bool {
    let head = head
        .strip_prefix("\u{feff}".as_bytes())
        .unwrap_or(head)
        .trim_ascii_start()
        .to_ascii_uppercase();
    let starts = "--|/*|\\RESTRICT |\\CONNECT |SET |CREATE |DROP |INSERT |COPY |USE |LOCK |BEGIN|MYSQLDUMP: ";
    starts.split('|').any(|it| head.starts_with(it.as_bytes()))
}
