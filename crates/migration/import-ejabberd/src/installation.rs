//! Reads the databases of one installation together.

use std::path::Path;

use rookery_import_config::{Backend, Storage};
use rookery_import_sql::SqlSource;
use rookery_import_stream::{ReadError, Report, Sink};

use crate::indirect::Waiting;
use crate::output::Pending;
use crate::{Options, claims, join, mnesia, sql, uploads};

/// One of ejabberd's databases.
#[derive(Clone, Copy, Debug)]
pub enum Database<'a> {
    /// A SQL dump or database, which may hold the databases of several hosts, and a host that replaces [`Options::host`].
    Sql(&'a SqlSource, Option<&'a str>),
    /// The output of `ejabberdctl dump`.
    Mnesia(&'a Path),
}

/// Reads the databases, and then the uploads. `storage` is from `ejabberd.yml`.
pub fn read(
    databases: &[Database<'_>],
    options: &Options,
    storage: Option<&Storage>,
    sink: &mut dyn Sink,
) -> Result<(), ReadError> {
    let given = databases.iter().map(|it| match it {
        Database::Sql(..) => Backend::Sql,
        Database::Mnesia(_) => Backend::Mnesia,
    });
    let given: Vec<_> = given.collect();
    // With a source for each database, a host without rows has no data.
    let sql_sources = given.iter().filter(|it| **it == Backend::Sql).count();
    let short = storage.filter(|it| it.sql_databases.len() > sql_sources);
    if let Some(storage) = storage {
        claims::check_complete(storage, &given)?;
        for docroot in storage
            .docroots
            .iter()
            .filter(|_| options.uploads.is_none())
        {
            let what = "directories of uploaded files; name a copy with --uploads";
            sink.report().lost(what, 1, docroot);
        }
    }
    read_with(options, storage, sink, &|pending, sink| {
        for database in databases {
            pending.claims.next_source();
            match *database {
                Database::Sql(source, host) => {
                    let mut options = options.clone();
                    options.host = host.map(str::to_owned).or(options.host);
                    sql::read(source, &options, pending, sink)?;
                }
                Database::Mnesia(path) => mnesia::read_file(path, pending, sink)?,
            }
        }
        if let Some(storage) = short.filter(|_| sink.only_archives_of().is_none()) {
            pending.claims.report_missing(storage, sink.report());
        }
        Ok(())
    })
}

/// Reads all rows of all databases.
type ReadRows<'a> = &'a dyn Fn(&mut Pending, &mut dyn Sink) -> Result<(), ReadError>;

pub(crate) fn read_with(
    options: &Options,
    storage: Option<&Storage>,
    sink: &mut dyn Sink,
    rows: ReadRows<'_>,
) -> Result<(), ReadError> {
    let mut pending = Pending::new(options, storage);
    rows(&mut pending, sink)?;
    if sink.only_archives_of().is_some() {
        return Ok(());
    }
    pending.waiting = pending.indirect.waiting(storage);
    if !pending.waiting.is_empty() {
        let (starts, report) = (&pending.waiting, Report::default());
        let mut waiting = Waiting {
            starts,
            is_guessed: storage.is_none(),
            sink,
            report,
        };
        rows(&mut Pending::new(options, storage), &mut waiting)?;
    }
    join::emit(&mut pending, sink)?;
    pending.nicknames.report_unused(sink.report());
    uploads::read(options, &pending.accounts.unwrap_or_default(), sink)
}

/// Reads all of ejabberd's databases in `source`, and then the uploads.
pub fn read_sql(
    source: &SqlSource,
    options: &Options,
    sink: &mut dyn Sink,
) -> Result<(), ReadError> {
    read(&[Database::Sql(source, None)], options, None, sink)
}

/// Reads the output of `ejabberdctl dump`, and then the uploads.
pub fn read_dump(path: &Path, options: &Options, sink: &mut dyn Sink) -> Result<(), ReadError> {
    read(&[Database::Mnesia(path)], options, None, sink)
}

/// Reads a dump in memory, for tests and fuzzing.
pub fn read_dump_bytes(bytes: &[u8], sink: &mut dyn Sink) -> Result<(), ReadError> {
    read_with(&Options::default(), None, sink, &|pending, sink| {
        mnesia::read(bytes, "dump", bytes.len() as u64, pending, sink)
    })
}
