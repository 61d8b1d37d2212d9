//! Tests of the dump dialects and of SQLite.

use std::fs;
use std::io::Write;
use std::path::Path;

use flate2::{Compression, write::GzEncoder};
use proptest::prelude::*;
use rookery_import_stream::{MAX_RECORD_BYTES, MemorySink, ReadError, Report, Sink};

use super::*;

const POSTGRES: &str = "-- PostgreSQL database dump
\\restrict abc
\\connect -reuse-previous=on \"dbname='d-1'\"
CREATE FUNCTION f() RETURNS void AS $_$ BEGIN; INSERT INTO t VALUES ('no', 'no'); END $_$;
CREATE TABLE s.t (key numeric(1,2), \"value\" text DEFAULT ';'::text, CONSTRAINT c CHECK (a));
ALTER TABLE ONLY s.t ATTACH PARTITION s.part DEFAULT;
COPY s.part (value, key) FROM stdin;
a\\tb\\101\t1
\\N\t2
\\.
INSERT INTO s.t VALUES (-3, 'it''s \\'), (4, E'\\'') ON CONFLICT DO NOTHING;
INSERT INTO other (a) VALUES (1), (2);
-- PostgreSQL database dump complete";
const MYSQL: &str = r"/*M!999999\- enable the sandbox mode */
/*!40101 SET NAMES utf8 */;
USE `d`;
CREATE TABLE `t` (`key` int, `value` blob, KEY `i` (`key`,`value`(9)), PRIMARY KEY (`key`));
INSERT INTO `t` VALUES (1,0x4142),(2,_binary '\0\'),('),
(3,'unclosed),
(4,NULL);
DELIMITER ;;
CREATE PROCEDURE p() BEGIN SELECT 1; INSERT INTO t VALUES (5,'no'); END ;;
DELIMITER ;
";

#[derive(Default)]
struct Collected {
    table: Table,
    rows: Vec<String>,
    report: Report,
}

impl RowReader for Collected {
    fn table(&mut self, table: &Table) -> Result<Wanted, ReadError> {
        if table.name != "t" {
            return Ok(Wanted::Omitted);
        }
        self.table = table.clone();
        Ok(Wanted::columns(&["key", "missing", "value"]))
    }

    fn row(&mut self, row: &Row<'_>, _: &mut dyn Sink) -> Result<(), ReadError> {
        self.rows
            .push(row.values::<3>().map(|it| it.string().unwrap()).concat());
        Ok(())
    }
}

fn read(source: SqlSource) -> Collected {
    let (mut collected, mut sink) = (Collected::default(), MemorySink::default());
    source.read(&mut collected, &mut sink).unwrap();
    Collected {
        report: sink.report,
        ..collected
    }
}

fn open(path: &Path) -> SqlSource {
    SqlSource::open(path.as_os_str()).unwrap().unwrap()
}

proptest! {
    #[test]
    fn every_dialect_gives_the_same_text(text in "[a0N.ü'\\\\\t\r\n;,()-]{0,12}") {
        let escaped = text.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r");
        for dump in [
            format!("COPY t (value) FROM stdin;\n{}\n\\.\n", escaped.replace('\t', "\\t")),
            format!("INSERT INTO t (value) VALUES ('{}');", text.replace('\'', "''")),
            format!("INSERT INTO `t` (`value`) VALUES ('{}');", escaped.replace('\'', "\\'")),
        ] {
            prop_assert_eq!(read(SqlSource::from_dump(dump)).rows, [text.as_str()]);
        }
    }
}

#[test]
fn a_truncated_dump_is_incomplete_and_gives_no_partial_row() {
    let whole = read(SqlSource::from_dump(POSTGRES));
    for end in POSTGRES.find('\n').unwrap()..POSTGRES.len() {
        let part = read(SqlSource::from_dump(POSTGRES.split_at(end).0));
        assert!(
            part.report.is_incomplete && whole.rows.starts_with(&part.rows),
            "{end}"
        );
    }
}

#[test]
fn pg_dump_is_read_with_gzip_bom_and_crlf() {
    let mut gzip = GzEncoder::new(tempfile::NamedTempFile::new().unwrap(), Compression::fast());
    write!(gzip, "\u{feff}{}", POSTGRES.replace('\n', "\r\n")).unwrap();
    let file = gzip.finish().unwrap();
    let source = open(file.path());
    assert!(source.has_table("other") && !source.has_table("f"));
    let Collected {
        table,
        rows,
        report,
    } = read(source);
    assert_eq!(rows, ["1a\tbA", "2", "-3it's \\", "4'"]);
    assert_eq!([table.database, table.schema], ["d-1", "s"]);
    assert_eq!(
        (
            report.damaged,
            report.omissions["rows of table other"].count
        ),
        (0, 2)
    );
}

#[test]
fn mysqldump_continues_after_a_damaged_line() {
    let Collected { rows, report, .. } = read(SqlSource::from_dump(MYSQL));
    assert_eq!(rows, ["1AB", "2\0'),(", "4"]);
    assert_eq!(
        (report.damaged, &*report.damage[0].place),
        (1, "t in dump:6")
    );
    let mut lost = report.omissions.iter().filter(|it| it.1.needs_action);
    assert!(lost.any(|it| it.0.contains("utf8mb3")));
}

#[test]
fn rows_of_the_wrong_size_or_width_are_reported() {
    let large = "x".repeat(MAX_RECORD_BYTES + 1);
    let found = read(SqlSource::from_dump(format!(
        "COPY t (key) FROM stdin;\n{large}\n1\t2\n3\n\\.\n"
    )));
    assert_eq!(
        (found.rows, found.report.damaged),
        (vec!["3".to_owned()], 2)
    );
}

#[test]
fn other_formats_are_passed_on_or_refused_without_a_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "<server-data/>").unwrap();
    assert!(SqlSource::open(file.path().as_os_str()).unwrap().is_none());
    fs::write(&file, "PGDMP").unwrap();
    for (source, remedy) in [
        (file.path().to_str().unwrap(), "pg_restore"),
        ("mysql://a:secret@/d", "mysqldump"),
        ("postgres://a:secret@/d", "must name a host"),
    ] {
        let error = SqlSource::open(source.as_ref()).unwrap_err().to_string();
        assert!(
            error.contains(remedy) && !error.contains("secret"),
            "{error}"
        );
    }
}

#[test]
fn sqlite_and_its_directory_stay_unchanged() {
    let (live, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let check = |directory: &Path| {
        let files = || {
            fs::read_dir(directory)
                .unwrap()
                .map(|it| fs::read(it.unwrap().path()).unwrap())
        };
        let before: Vec<_> = files().collect();
        assert_eq!(read(open(&directory.join("a?b"))).rows, ["1x"]);
        assert!(files().eq(before));
    };
    let database = rusqlite::Connection::open(live.path().join("a?b")).unwrap();
    let sql =
        "PRAGMA journal_mode = WAL; CREATE TABLE t (value, key); INSERT INTO t VALUES ('x', 1)";
    database.execute_batch(sql).unwrap();
    for names in [&["a?b", "a?b-wal"][..], &["a?b-shm"]] {
        for name in names {
            fs::copy(live.path().join(name), copy.path().join(name)).unwrap();
        }
        check(copy.path());
    }
    drop(database);
    check(live.path());
}
