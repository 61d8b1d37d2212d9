//! Reads a live PostgreSQL, always from one read-only snapshot.

use std::collections::VecDeque;
use std::error::Error;
use std::io::{self, Read};
use std::pin::Pin;

use futures_util::stream::{Fuse, StreamExt};
use rookery_import_stream::ReadError;
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, CopyOutStream};

use crate::input::{Counted, Input, Progress};
use crate::scan::{Scan, Selection, Table, Wanted, quote};

/// Without `row_security`, a policy that would hide rows is an error. Older versions lack some of the timeouts.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
    SET LOCAL statement_timeout = 0; SET LOCAL row_security = off; SET LOCAL DateStyle = ISO;
    SET LOCAL standard_conforming_strings = on; SET LOCAL synchronize_seqscans = off;
    SELECT set_config(name, '0', true) FROM pg_settings
    WHERE name IN ('idle_in_transaction_session_timeout', 'transaction_timeout')";

/// Lists the tables. A partition is read through its parent.
const TABLES: &str = "SELECT current_database()::text, nspname::text, relname::text,
        ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
        pg_relation_size(c.oid), has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'rookery')
        AND c.oid NOT IN (SELECT inhrelid FROM pg_inherits)
    ORDER BY 2, 3";

#[derive(Debug)]
pub(crate) struct Postgres {
    client: Client,
    runtime: Runtime,
    relations: Vec<Relation>,
}

#[derive(Debug)]
struct Relation {
    table: Table,
    quoted_name: String,
    bytes: u64,
    is_readable: bool,
}

/// The output of `COPY`. Leaves the runtime between reads, because the sink may block.
struct CopyReader<'a> {
    runtime: &'a Runtime,
    stream: Pin<Box<Fuse<CopyOutStream>>>,
    pending: VecDeque<u8>,
}

impl Postgres {
    pub(crate) fn connect(url: &str) -> Result<Self, ReadError> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| ReadError::io("the source database", &error))?;
        let (client, io) = runtime
            .block_on(rookery_storage_postgres::connect_to(url))
            .map_err(|error| ReadError::Refused(format!("the source's URL {}", error.what)))?
            .map_err(|error| {
                ReadError::Failed(format!("cannot connect to the source database: {error}"))
            })?;
        runtime.spawn(io);
        let relations = runtime.block_on(async {
            client.batch_execute(BEGIN).await?;
            client
                .query_typed(TABLES, &[])
                .await?
                .iter()
                .map(Relation::new)
                .collect::<Result<_, _>>()
        });
        Ok(Self {
            client,
            runtime,
            relations: relations.map_err(failed)?,
        })
    }

    pub(crate) fn read(&self, mut scan: Scan<'_>) -> Result<(), ReadError> {
        let progress = Progress {
            total: self.relations.iter().map(|it| it.bytes).sum(),
            ..Progress::default()
        };
        for relation in &self.relations {
            if scan.reader.is_done() {
                break;
            }
            let (name, end) = (&relation.quoted_name, progress.done.get() + relation.bytes);
            match scan.reader.table(&relation.table)? {
                Wanted::Nothing => {}
                Wanted::Omitted if relation.is_readable => {
                    let count = self.count(name).map_err(failed)?;
                    scan.sink
                        .report()
                        .omitted(&relation.table.omission(), count, name);
                }
                Wanted::Omitted => scan
                    .sink
                    .report()
                    .warn(format!("table {name} is unknown and not readable")),
                Wanted::Rows(selection) => self.copy(relation, &selection, &mut scan, &progress)?,
            }
            progress.done.update(|done| done.max(end));
        }
        Ok(())
    }

    fn count(&self, table: &str) -> Result<u64, tokio_postgres::Error> {
        let row = self.runtime.block_on(
            self.client
                .query_one(&format!("SELECT count(*) FROM {table}"), &[]),
        )?;
        row.try_get(0).map(i64::unsigned_abs)
    }

    fn copy(
        &self,
        relation: &Relation,
        selection: &Selection,
        scan: &mut Scan<'_>,
        progress: &Progress,
    ) -> Result<(), ReadError> {
        let columns = scan.start_query(&relation.table, selection);
        let condition = selection
            .filter
            .as_ref()
            .map_or("true".to_owned(), |filter| {
                let values: Vec<_> = filter
                    .values
                    .iter()
                    .map(|it| format!("'{}'", it.replace('\'', "''")))
                    .collect();
                format!(
                    "{} = ANY (ARRAY[{}]::text[])",
                    quote(filter.column),
                    values.join(",")
                )
            });
        let limit = selection
            .limit
            .map_or("ALL".to_owned(), |it| it.to_string());
        // SQL_ASCII turns conversion off, so that one invalid row does not fail the whole table.
        let sql = format!(
            "COPY (SELECT {columns} FROM {} WHERE {condition} LIMIT {limit}) TO STDOUT (ENCODING 'SQL_ASCII')",
            relation.quoted_name
        );
        let stream = self
            .runtime
            .block_on(self.client.copy_out(&sql))
            .map_err(failed)?;
        let reader = CopyReader {
            runtime: &self.runtime,
            stream: Box::pin(stream.fuse()),
            pending: VecDeque::new(),
        };
        let mut input = Input::new(Counted(reader, progress), progress);
        scan.copy(&mut input)?;
        input
            .error
            .map_or(Ok(()), |error| Err(ReadError::Failed(error.to_string())))
    }
}

impl Relation {
    fn new(row: &tokio_postgres::Row) -> Result<Self, tokio_postgres::Error> {
        let (schema, name): (&str, &str) = (row.try_get(1)?, row.try_get(2)?);
        Ok(Self {
            table: Table {
                database: row.try_get(0)?,
                schema: if schema == "public" { "" } else { schema }.to_owned(),
                name: name.to_owned(),
                columns: row.try_get(3)?,
            },
            quoted_name: format!("{}.{}", quote(schema), quote(name)),
            bytes: row.try_get(4).map_or(0, i64::unsigned_abs),
            is_readable: row.try_get(5)?,
        })
    }
}

impl Read for CopyReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.runtime.block_on(async {
            while self.pending.len() < buffer.len()
                && let Some(row) = self.stream.next().await
            {
                self.pending
                    .extend(row.map_err(|it| io::Error::other(failed(it)))?.iter());
            }
            self.pending.read(buffer)
        })
    }
}

/// Leaves out the error's detail, which can quote a row.
fn failed(error: tokio_postgres::Error) -> ReadError {
    let reason = match (error.as_db_error(), error.source()) {
        (Some(refusal), _) => refusal.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    };
    ReadError::Failed(format!("cannot read the source database: {reason}"))
}
