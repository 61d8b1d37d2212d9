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
    let sql_sources = given.iter().filter(|it| **it == Backend::Sql).count();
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
        let mut named = Vec::new();
        for database in databases {
            match *database {
                Database::Sql(source, host) => {
                    let sharing = sharing_hosts(storage, host);
                    let is_repeated = sharing.iter().any(|it| named.contains(&it.as_str()));
                    pending.claims.next_source(is_repeated);
                    named.extend(host);
                    let mut options = options.clone();
                    options.host = host.map(str::to_owned).or(options.host);
                    // Rows that point to one of these hosts do not overrule the name.
                    options.hosts.retain(|it| !sharing.contains(&it));
                    sql::read(source, &options, pending, sink)?;
                }
                Database::Mnesia(path) => {
                    pending.claims.next_source(false);
                    mnesia::read_file(path, pending, sink)?;
                }
            }
        }
        if let Some(storage) = storage.filter(|_| sink.only_archives_of().is_none()) {
            let claims = &pending.claims;
            claims.report_missing(storage, sql_sources, sink.report());
        }
        Ok(())
    })
}

/// The other hosts that use the SQL database of `host`.
fn sharing_hosts<'a>(storage: Option<&'a Storage>, host: Option<&str>) -> Vec<&'a String> {
    let is_host = |it: &String| Some(it.as_str()) == host;
    let databases = storage.into_iter().flat_map(|it| it.sql_databases.values());
    let own = databases.filter(|hosts| hosts.iter().any(is_host));
    own.flatten().filter(|it| !is_host(it)).collect()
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
