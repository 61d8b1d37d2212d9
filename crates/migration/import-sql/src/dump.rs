//! Finds the tables and rows among the statements of a dump.

use std::collections::HashMap;
use std::io::ErrorKind;

use memchr::memmem;
use rookery_import_stream::{Place, ReadError};

use crate::input::Input;
use crate::lexer::{Lexer, Token};
use crate::row::Encoding;
use crate::scan::{Scan, Table, Wanted};

/// How many words and columns of a statement are kept.
const MAX_NAMES: usize = 256;
/// How many column names and partitions of one database are remembered.
const MAX_DEFINITIONS: usize = 200_000;
/// The words that start an entry of `CREATE TABLE` that is not a column. See also `KEY` in [`Dump::is_column`].
const CONSTRAINTS: [&str; 7] = [
    "primary",
    "unique",
    "constraint",
    "foreign",
    "check",
    "fulltext",
    "spatial",
];
/// The words that start a statement, or the `ON CONFLICT` after the rows of one.
const STATEMENTS: &str = "insert alter analyze begin change comment commit copy create deallocate delete drop end execute \
    flush grant lock on pragma prepare refresh replace reset revoke security select set start stop truncate unlock update use";

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct TableName {
    schema: String,
    name: String,
}

/// The outline of a statement, up to its `;` or `VALUES`.
#[derive(Default)]
struct Statement {
    /// The words, strings and dots before the first parenthesis.
    words: Vec<String>,
    /// The first word of each entry in the first parentheses.
    columns: Vec<String>,
}

struct Dump<'a, 'b> {
    lexer: Lexer<'a>,
    scan: Scan<'b>,
    file: &'a str,
    database: String,
    /// The schema of unqualified names.
    schema: String,
    columns: HashMap<TableName, Vec<String>>,
    /// The table of each partition.
    parents: HashMap<TableName, TableName>,
    definitions: usize,
    current: Option<Table>,
    /// The number of opening comments whose closing comment is still missing.
    open_parts: usize,
    is_in_statement: bool,
}

/// Reads a dump. `head` is its beginning, which tells the dialect.
pub(crate) fn read(
    input: Input<'_>,
    file: &str,
    head: &[u8],
    scan: Scan<'_>,
) -> Result<(), ReadError> {
    let mut dump = Dump {
        lexer: Lexer::new(input),
        scan,
        file,
        database: String::new(),
        schema: String::new(),
        columns: HashMap::new(),
        parents: HashMap::new(),
        definitions: 0,
        current: None,
        open_parts: 0,
        is_in_statement: false,
    };
    let has = |mark: &str| memmem::find(head, mark.as_bytes()).is_some();
    if !has("-- PostgreSQL database")
        && [
            "/*!",
            "/*M!",
            "-- MySQL",
            "-- MariaDB",
            "TABLE `",
            "EXISTS `",
            "INTO `",
        ]
        .into_iter()
        .any(has)
    {
        dump.lexer.strings = Encoding::MySql;
    }
    if dump.lexer.input.skip_if(0xef) && dump.lexer.input.skip_if(0xbb) {
        dump.lexer.input.skip_if(0xbf);
    }
    while !dump.scan.reader.is_done() {
        match dump.lexer.next_alone() {
            Token::End => return dump.finish(),
            Token::Comment => dump.comment(),
            Token::Command => dump.command(),
            Token::Word => dump.statement()?,
            // Rows are read here, so that the line after a damaged one continues its `INSERT`.
            Token::Symbol(b'(') if dump.current.is_some() => dump.row()?,
            Token::Symbol(b',') => {}
            Token::Symbol(b';') => dump.is_in_statement = false,
            _ => dump.skip_damaged_line(),
        }
    }
    Ok(())
}

impl Dump<'_, '_> {
    fn finish(mut self) -> Result<(), ReadError> {
        match self.lexer.input.error.take() {
            Some(error)
                if matches!(
                    error.kind(),
                    ErrorKind::UnexpectedEof | ErrorKind::InvalidInput | ErrorKind::InvalidData
                ) =>
            {
                self.incomplete("the compressed dump is truncated or corrupt");
            }
            Some(error) => return Err(ReadError::io(self.file, &error)),
            None if self.is_in_statement || self.open_parts > 0 => {
                self.incomplete("the dump is truncated");
            }
            None => {}
        }
        Ok(())
    }

    fn incomplete(&mut self, reason: &str) {
        let place = Place {
            source: self.file,
            line: self.lexer.input.line,
        };
        self.scan.sink.report().incomplete(place, reason);
    }

    fn skip_damaged_line(&mut self) {
        self.incomplete("the line is not a statement of a dump");
        self.lexer.input.take_line();
    }

    fn comment(&mut self) {
        let text = self.lexer.name();
        match text.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["PostgreSQL", "database", .., "dump"] | ["MySQL" | "MariaDB", "dump", ..] => {
                self.open_parts += 1;
            }
            ["PostgreSQL", "database", .., "dump", "complete"] | ["Dump", "completed", ..] => {
                self.open_parts = self.open_parts.saturating_sub(1);
            }
            // These enclose a dump that was made with --skip-comments.
            ["!40111", "SET", setting, ..] if setting.starts_with("@OLD_SQL_NOTES=") => {
                self.open_parts += 1;
            }
            ["!40111", "SET", setting, ..] if setting.starts_with("SQL_NOTES=") => {
                self.open_parts = self.open_parts.saturating_sub(1);
            }
            ["Host:", _, "Database:", name] => self.use_database(name),
            [_, "SET", "NAMES", charset, ..] => self.check_charset(charset),
            _ => {}
        }
    }

    fn check_charset(&mut self, charset: &str) {
        if !matches!(charset, "utf8mb4" | "binary") {
            let charset = if charset == "utf8" {
                "utf8mb3"
            } else {
                charset
            };
            let what = format!(
                "dumps in {charset}, which replaces every emoji by `?`; dump again with --default-character-set=utf8mb4"
            );
            self.scan.sink.report().lost(&what, 1, self.file);
        }
    }

    fn command(&mut self) {
        if let Some(("connect" | "c", target)) = self.lexer.name().split_once(' ') {
            let name = target.split_once("dbname=").map_or(target, |it| it.1);
            self.use_database(name.trim_matches(['"', '\'', ' ']));
        }
    }

    fn use_database(&mut self, name: &str) {
        if self.database != name {
            name.clone_into(&mut self.database);
            self.schema.clear();
            self.columns.clear();
            self.parents.clear();
            self.definitions = 0;
        }
    }

    fn statement(&mut self) -> Result<(), ReadError> {
        match self.lexer.name().to_ascii_lowercase().as_str() {
            "delimiter" => {
                // Skips MySQL's routines and triggers.
                self.lexer.until(b"\nDELIMITER ;", Token::Comment);
                return Ok(());
            }
            "mysqldump" => {
                // A warning, from a redirected standard error.
                self.lexer.input.take_line();
                return Ok(());
            }
            word if STATEMENTS.split(' ').any(|it| it == word) => {}
            _ => {
                self.skip_damaged_line();
                return Ok(());
            }
        }
        self.outline().map_or(Ok(()), |it| self.apply(it))
    }

    fn apply(&mut self, statement: Statement) -> Result<(), ReadError> {
        let Statement { words, columns } = statement;
        match words
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .as_slice()
        {
            ["create", "table", "if", "not", "exists", name @ ..]
            | ["create", "table", name @ ..]
            | ["create", "unlogged", "table", name @ ..] => {
                self.definitions += columns.len() + 1;
                if self.definitions < MAX_DEFINITIONS {
                    self.columns.insert(self.table_name(name), columns.clone());
                }
                self.start(name, columns)?;
            }
            ["insert" | "replace", "into", name @ ..] | ["insert", _, "into", name @ ..] => {
                self.start(name, columns)?;
            }
            ["copy", name @ ..] => {
                self.start(name, columns)?;
                self.lexer.input.take_line();
                self.is_in_statement = !self.scan.copy(&mut self.lexer.input)?;
            }
            [
                "alter",
                "table",
                "only",
                schema,
                ".",
                parent,
                "attach",
                "partition",
                name @ ..,
            ] if self.parents.len() < MAX_DEFINITIONS => {
                self.parents.insert(
                    self.table_name(name),
                    self.table_name(&[schema, ".", parent]),
                );
            }
            ["use", name] => self.use_database(name),
            ["set", "names", charset, ..] => self.check_charset(charset),
            ["set", "search_path", schema, ..] => (*schema).clone_into(&mut self.schema),
            ["set", "standard_conforming_strings", "off"] => {
                self.lexer.strings = Encoding::Extended;
            }
            ["set", "standard_conforming_strings", "on"] => self.lexer.strings = Encoding::Standard,
            _ => {}
        }
        Ok(())
    }

    /// Reads the statement whose first word is the current token. `None` if it has no end.
    fn outline(&mut self) -> Option<Statement> {
        let (mut statement, mut token) = (Statement::default(), Token::Word);
        let is_insert = matches!(self.word(token).as_str(), "insert" | "replace");
        let (mut depth, mut lists, mut is_entry) = (0_usize, 0_usize, false);
        self.is_in_statement = true;
        while token != Token::Symbol(b';') {
            match token {
                Token::End => return None,
                Token::Word if is_insert && self.lexer.bytes().eq_ignore_ascii_case(b"values") => {
                    return Some(statement);
                }
                Token::Symbol(b'(') => {
                    lists += usize::from(depth == 0);
                    depth += 1;
                }
                Token::Symbol(b')') => depth = depth.saturating_sub(1),
                _ if statement.words.len() + statement.columns.len() >= MAX_NAMES => {}
                Token::Symbol(b'.') if lists == 0 => statement.words.push(".".to_owned()),
                Token::Word | Token::QuotedName | Token::String(_) if lists == 0 => {
                    statement.words.push(self.word(token));
                }
                Token::Word | Token::QuotedName if is_entry && self.is_column(token) => {
                    statement.columns.push(self.word(token));
                }
                _ => {}
            }
            if token != Token::Comment {
                is_entry = lists == 1 && depth == 1 && matches!(token, Token::Symbol(b'(' | b','));
            }
            token = self.lexer.next_alone();
        }
        self.is_in_statement = false;
        if is_insert {
            self.incomplete("the INSERT has no VALUES");
            return None;
        }
        Some(statement)
    }

    fn word(&self, token: Token) -> String {
        let mut word = self.lexer.name();
        if token == Token::Word {
            word.make_ascii_lowercase();
        }
        word
    }

    fn is_column(&self, token: Token) -> bool {
        let is = |word: &str| self.lexer.bytes().eq_ignore_ascii_case(word.as_bytes());
        // pg_dump does not quote a column named `key`.
        let is_index = self.lexer.strings == Encoding::MySql && (is("key") || is("index"));
        token == Token::QuotedName || !(is_index || CONSTRAINTS.into_iter().any(is))
    }

    fn table_name(&self, words: &[&str]) -> TableName {
        let (schema, name) = match words {
            [schema, ".", name, ..] => (*schema, *name),
            _ => (
                self.schema.as_str(),
                words.first().copied().unwrap_or_default(),
            ),
        };
        TableName {
            schema: if schema == "public" { "" } else { schema }.to_owned(),
            name: name.to_owned(),
        }
    }

    fn start(&mut self, name: &[&str], mut columns: Vec<String>) -> Result<(), ReadError> {
        let name = self.table_name(name);
        if columns.is_empty() {
            columns = self.columns.get(&name).cloned().unwrap_or_default();
        }
        let TableName { schema, name } = self.parents.get(&name).cloned().unwrap_or(name);
        let table = Table {
            database: self.database.clone(),
            schema,
            name,
            columns,
        };
        if self.current.as_ref() != Some(&table) {
            let wanted = if table.columns.is_empty() && self.is_in_statement {
                self.incomplete(&format!(
                    "the columns of table {} are unknown; dump with the CREATE TABLE statements",
                    table.name
                ));
                Wanted::Nothing
            } else {
                self.scan.reader.table(&table)?
            };
            self.scan
                .start(&table, &wanted, format!("{} in {}", table.name, self.file));
            self.current = Some(table);
        }
        Ok(())
    }

    fn row(&mut self) -> Result<(), ReadError> {
        let line = self.lexer.input.line;
        self.lexer.input.report_progress(self.scan.sink);
        if self.lexer.tuple(&mut self.scan.fields, MAX_NAMES) {
            return self.scan.row(&self.lexer.input.text, line);
        }
        if self.lexer.input.take_line() {
            self.scan
                .unreadable(line, "a row is malformed; the rest of the line is skipped");
        }
        Ok(())
    }
}
