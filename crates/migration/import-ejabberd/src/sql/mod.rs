//! Reads ejabberd's SQL tables, with or without the column `server_host`.

mod host;
mod tables;

use std::collections::{BTreeMap, HashMap};

use rookery_import_config::Backend;
use rookery_import_sql::{Filter, Row, RowReader, Selection, SqlSource, Table, Wanted};
use rookery_import_stream::{Fate, ReadError, Sink};

use self::tables::{Layout, Owner};
use crate::Options;
use crate::output::{FIELDS, Output, Pending, check_fields, is_transient};

struct Reader<'a> {
    source: &'a SqlSource,
    options: &'a Options,
    archives: Option<Vec<String>>,
    pending: &'a mut Pending,
    /// All tables so far, by name.
    tables: BTreeMap<String, Table>,
    /// The name of the current table.
    table: String,
    /// The databases that have tables of ejabberd, with their numbers.
    databases: HashMap<String, usize>,
    hosts: host::Hosts,
    layout: Option<Layout>,
    /// The index of the selected `server_host`. The owner's columns follow it.
    host_column: usize,
    /// Whether the table lacks `server_host`, and no row has asked for the host yet.
    needs_host: bool,
    /// The host of rows without one.
    host: String,
    owner: String,
}

/// Reads all of ejabberd's databases in `source`.
pub(crate) fn read(
    source: &SqlSource,
    options: &Options,
    pending: &mut Pending,
    sink: &mut dyn Sink,
) -> Result<(), ReadError> {
    let mut reader = Reader {
        source,
        options,
        archives: sink.only_archives_of(),
        pending,
        tables: BTreeMap::new(),
        table: String::new(),
        databases: HashMap::new(),
        hosts: host::Hosts::default(),
        layout: None,
        host_column: 0,
        needs_host: false,
        host: String::new(),
        owner: String::new(),
    };
    source.read(&mut reader, sink)?;
    if reader.databases.is_empty() {
        return Err(ReadError::Refused(
            "the source has no tables of ejabberd; import ejabberd's or Prosody's database, or a dump of only that one with its CREATE TABLE statements".to_owned(),
        ));
    }
    for (name, table) in &reader.tables {
        if Layout::of(table).is_some() {
            check_fields(name, &table.columns, sink.report());
        }
        // Rows of a known table stay behind only if it lacks a column.
        let unreadable = FIELDS
            .has(name)
            .then_some(Fate::Lost("the table lacks a column that ejabberd has"));
        sink.report().explain(
            &table.omission(),
            FIELDS
                .table(name)
                .or(unreadable.filter(|_| name != "users")),
        );
    }
    Ok(())
}

/// Names the table's database and schema.
fn database_of(table: &Table) -> String {
    format!("{}.{}", table.database, table.schema)
        .trim_matches('.')
        .to_owned()
}

impl RowReader for Reader<'_> {
    fn table(&mut self, table: &Table) -> Result<Wanted, ReadError> {
        if table.name == "mam_server_user" || table.name == "users" && table.has("pass_details") {
            return Err(ReadError::Refused(
                "the source is a database of MongooseIM, which cannot be imported".to_owned(),
            ));
        }
        let database = database_of(table);
        // Other applications have a table `users` too.
        let is_foreign = table.name == "users"
            && !table.has("serverkey")
            && !self.databases.contains_key(&database);
        self.layout = Layout::of(table).filter(|_| !is_foreign);
        self.table.clone_from(&table.name);
        self.tables
            .entry(table.name.clone())
            .or_insert_with(|| table.clone());
        let Some(layout) = self.layout else {
            let is_silent =
                self.archives.is_some() || is_transient(&table.name) || table.database == "mysql";
            return Ok(if is_silent {
                Wanted::Nothing
            } else {
                Wanted::Omitted
            });
        };
        self.pending.database = *self.databases.entry(database).or_insert_with(|| {
            self.pending.databases += 1;
            self.pending.databases
        });
        if self.archives.is_some() && table.name != "archive" {
            return Ok(Wanted::Nothing);
        }
        self.host = self.options.host.clone().unwrap_or_default();
        self.needs_host =
            matches!(layout.owner, Owner::User | Owner::Host) && !table.has("server_host");
        if self.needs_host {
            self.hosts.infer(self.source, table, self.options)?;
        }
        let mut columns: Vec<_> = layout
            .columns
            .split(' ')
            .map(|it| it.trim_end_matches('?'))
            .collect();
        self.host_column = columns.len();
        columns.push("server_host");
        columns.extend(layout.owner.columns());
        // The column has the localpart of an account, but the whole JID of a room.
        let filter = self.archives.as_ref().map(|owners| {
            let users = owners
                .iter()
                .filter_map(|it| Some(it.split_once('@')?.0.to_owned()));
            Filter {
                column: "username",
                values: users.chain(owners.iter().cloned()).collect(),
            }
        });
        Ok(Wanted::Rows(Selection {
            columns,
            filter,
            limit: None,
        }))
    }

    fn row(&mut self, row: &Row<'_>, sink: &mut dyn Sink) -> Result<(), ReadError> {
        let Some(layout) = self.layout else {
            return Ok(());
        };
        if std::mem::take(&mut self.needs_host) {
            self.host = self.hosts.claim(self.options, sink.report())?;
            self.pending.claims.sole_hosts.insert(self.host.clone());
        }
        let found = self.find_owner(layout.owner, row);
        if self
            .archives
            .as_ref()
            .is_some_and(|it| it.binary_search(&self.owner).is_err())
        {
            return Ok(());
        }
        let mut out = Output {
            sink,
            pending: self.pending,
            owner: &self.owner,
            place: row.place,
        };
        if !out.is_current(Backend::Sql, &self.table)? {
            return Ok(());
        }
        out.convert(|out| {
            found?;
            (layout.convert)(row, out)
        })
    }
}

impl Reader<'_> {
    fn find_owner(&mut self, owner: Owner, row: &Row<'_>) -> Result<(), String> {
        self.owner.clear();
        let text = |offset| row.get(self.host_column + offset).text();
        let (host, name) = (text(0)?, text(1)?);
        let host: &str = if host.is_empty() { &self.host } else { &host };
        match owner {
            Owner::Joined => {}
            Owner::Service => self.owner.push_str(&name),
            Owner::Room(_) => self.owner.extend([&name, "@", &text(2)?]),
            Owner::User if name.contains('@') => self.owner.push_str(&name),
            _ if host.is_empty() => {
                return Err("server_host is empty; name the host with --host".to_owned());
            }
            Owner::User => self.owner.extend([&name, "@", host]),
            Owner::Host => self.owner.push_str(host),
        }
        Ok(())
    }
}
