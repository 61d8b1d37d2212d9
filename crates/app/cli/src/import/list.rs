//! Parses an account list line by line. An ambiguous line is rejected, never guessed: a wrongly imported password
//! would go unnoticed until its user tries to log in.

use csv::{ReaderBuilder, StringRecord};

use super::escapes::{self, EscapePolicy};
use super::table::{self, ImportTableLayout};
use super::{ImportFormat, PasswordWhitespacePolicy};

/// The supported field separators. None of them can occur in a JID's domain (RFC 7622 §3.2).
pub(super) const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

/// Options for parsing a list.
#[derive(Clone, Debug, Default)]
pub(super) struct ImportParseOptions {
    /// The file format that the user chose with `--format`; `None` to detect it.
    pub(super) format: Option<ImportFormat>,
    /// Whether to keep or drop whitespace around passwords, as chosen with `--blanks`.
    pub(super) blanks: Option<PasswordWhitespacePolicy>,
    /// How to treat backslashes, as chosen with `--escapes`.
    pub(super) escapes: Option<EscapePolicy>,
    /// The host for entries that name only a user. Set only if the server has exactly one host.
    pub(super) only_host: Option<String>,
}

/// A JID and password as read from the import file, before validation.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct ImportedJidAndPassword {
    pub(super) jid: String,
    pub(super) password: String,
}

/// A line number in the account list, with the result of parsing that line. Comment lines are left out.
pub(super) type AccountListLine = (usize, Result<ImportedJidAndPassword, ImportLineError>);

/// Why a line is rejected. No message quotes the line, since any part of it may be a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ImportLineError {
    #[error("this line has a JID or user name, but no password")]
    NoPassword,
    #[error(
        "the password is in quotes: use --format table to remove the quotes, or --format lines to keep them in the password"
    )]
    InQuotes,
    #[error(
        "the field separator has blanks around it: remove them, because they could be part of the password"
    )]
    BetweenBlanks,
    #[error(
        "there are blanks around the password: use --blanks drop to remove them, or --blanks keep to keep them in the password"
    )]
    Blanks,
    #[error(
        "this line has {0} fields instead of {1}: quote any password that contains the separator, and name all \
         columns in a first line such as jid,password"
    )]
    Fields(usize, usize),
    #[error("misplaced quote: quotes must enclose a whole field; write \"\" for a quote inside it")]
    Quotes,
    #[error(
        "misplaced quote: quotes must enclose a whole field, and a quote inside the field must be doubled; the next {0} lines were read as part of this field"
    )]
    OpenQuotes(usize),
    #[error("the password spans several lines")]
    MultilinePassword,
    #[error(
        "the password looks like a spreadsheet error, a rounded number or a database null; if it is correct, use \
         `rookery user add`"
    )]
    SpreadsheetArtifact,
    #[error(
        "cannot tell whether this line, which starts with #, is an account or a comment: put the addresses in the first column, or remove the line"
    )]
    CommentOrRow,
    #[error("this line is above the table's header: if it is an account, move it below the header")]
    AboveHeader,
    #[error("the column {0} must hold {1}")]
    Column(&'static str, &'static str),
    #[error(
        "backslashes or quotes can be read in two ways: use --escapes decode if mysql or PostgreSQL's COPY wrote the file, or else --escapes keep"
    )]
    Escapes,
    #[error("a backslash starts no known escape: if the file has none, use --escapes keep")]
    UnknownEscape,
}

impl ImportParseOptions {
    /// Whether quotes enclose fields. They do not in a file with escapes.
    pub(super) fn has_quoting(&self, separator: char) -> bool {
        separator != '\t' || self.escapes != Some(EscapePolicy::Decode)
    }
}

/// Parses an account list: as a table if it has a header, else line by line.
pub(super) fn read(text: &str, options: &ImportParseOptions) -> Vec<AccountListLine> {
    if options.format != Some(ImportFormat::Lines)
        && let Some(table) = ImportTableLayout::find(text)
    {
        return table.read(text, options);
    }
    let lines = text.lines().enumerate();
    let lines = lines.filter(|(_, line)| !is_ignorable(line));
    lines
        .map(|(index, line)| (index + 1, read_line(line.trim(), options)))
        .collect()
}

/// Whether a line is blank, a comment, or Excel's `sep=` directive.
pub(super) fn is_ignorable(line: &str) -> bool {
    let line = line.trim();
    line.is_empty() || line.starts_with('#') || line.trim_matches('"').starts_with("sep=")
}

fn read_line(
    line: &str,
    options: &ImportParseOptions,
) -> Result<ImportedJidAndPassword, ImportLineError> {
    let separator = separator(line).ok_or(ImportLineError::NoPassword)?;
    let account = split_line(line, separator, options)?;
    let is_literal = options.format == Some(ImportFormat::Lines) && options.escapes.is_none();
    if separator != '\t' || is_literal {
        return Ok(account);
    }
    escapes::resolve(account, options.escapes)
}

fn split_line(
    line: &str,
    separator: char,
    options: &ImportParseOptions,
) -> Result<ImportedJidAndPassword, ImportLineError> {
    if !options.has_quoting(separator) {
        return parse_plain_line(line, true);
    }
    if options.format == Some(ImportFormat::Lines)
        || options.format.is_none() && separator.is_whitespace()
    {
        return parse_plain_line(line, options.format.is_some());
    }
    let mut reader = ReaderBuilder::new()
        .has_headers(false)
        .delimiter(u8::try_from(separator).unwrap_or(b','))
        .from_reader(line.as_bytes());
    let mut row = StringRecord::new();
    if !table::is_well_quoted(line, separator) || !reader.read_record(&mut row).unwrap_or_default()
    {
        return Err(ImportLineError::Quotes);
    }
    match (row.get(0), row.get(1), row.len()) {
        (Some(jid), Some(password), 2) => Ok(ImportedJidAndPassword {
            jid: jid.trim().to_owned(),
            password: table::password(password, options.blanks)?,
        }),
        (_, _, count) => Err(ImportLineError::Fields(count, 2)),
    }
}

/// Parses the `lines` format: an address, whitespace, and a password that may contain spaces.
fn parse_plain_line(
    line: &str,
    is_certain: bool,
) -> Result<ImportedJidAndPassword, ImportLineError> {
    let (jid, password) = line
        .split_once(char::is_whitespace)
        .ok_or(ImportLineError::NoPassword)?;
    let password = password.trim_start();
    if !is_certain {
        if password.len() > 1 && password.starts_with('"') && password.ends_with('"') {
            return Err(ImportLineError::InQuotes);
        }
        let behind = password.strip_prefix(SEPARATORS);
        if behind.is_some_and(|rest| rest.starts_with(char::is_whitespace)) {
            return Err(ImportLineError::BetweenBlanks);
        }
    }
    Ok(ImportedJidAndPassword {
        jid: jid.to_owned(),
        password: password.to_owned(),
    })
}

/// Returns the character that follows the JID at the start of the line, skipping a closing quote.
fn separator(line: &str) -> Option<char> {
    let (_, domain) = line.split_once('@')?;
    let is_end = |c: char| c.is_whitespace() || c == '"' || SEPARATORS.contains(&c);
    let rest = domain.get(domain.find(is_end)?..)?;
    rest.strip_prefix('"').unwrap_or(rest).chars().next()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A line number, with the address and password that were parsed from that line.
    pub(in crate::import) type ParsedLine = (usize, Result<(String, String), ImportLineError>);

    pub(in crate::import) fn said(text: &str, options: &ImportParseOptions) -> Vec<ParsedLine> {
        let pair = |account: ImportedJidAndPassword| (account.jid, account.password);
        let lines = read(text, options).into_iter();
        lines.map(|(line, it)| (line, it.map(pair))).collect()
    }

    #[track_caller]
    fn assert_password(line: &str, password: Result<&str, ImportLineError>) {
        let found = said(line, &ImportParseOptions::default());
        let expected = password.map(|it| ("a@example.org".to_owned(), it.to_owned()));
        assert_eq!(found, [(1, expected)], "{line}");
    }

    #[test]
    fn a_line_is_an_address_blanks_and_a_password_that_may_hold_anything() {
        for (line, password) in [
            ("a@example.org secret", "secret"),
            ("  a@example.org \t correct horse ", "correct horse"),
            ("a@example.org a,b;c|d", "a,b;c|d"),
            ("a@example.org ,;|", ",;|"),
            ("a@example.org say \"hi\"", "say \"hi\""),
            ("a@example.org \"", "\""),
            ("a@example.org #1", "#1"),
            (
                "a@example.org SCRAM-SHA-1$1:a$b:c SCRAM-SHA-256$1:a$b:c",
                "SCRAM-SHA-1$1:a$b:c SCRAM-SHA-256$1:a$b:c",
            ),
        ] {
            assert_password(line, Ok(password));
        }
    }

    #[test]
    fn comments_and_empty_lines_say_nothing_and_half_lines_are_faults() {
        assert_eq!(
            said(
                "# who\n\n  \n  # a@example.org x\n",
                &ImportParseOptions::default()
            ),
            []
        );
        for line in ["a@example.org", "a", "secret a@example.org"] {
            assert_eq!(
                said(line, &ImportParseOptions::default()),
                [(1, Err(ImportLineError::NoPassword))]
            );
        }
    }

    #[test]
    fn a_line_may_have_a_separator_as_spreadsheets_write_it() {
        for (line, password) in [
            ("a@example.org,secret", "secret"),
            ("a@example.org;correct horse", "correct horse"),
            ("\"a@example.org\",\"secret\"", "secret"),
            ("a@example.org,\"a,b\"", "a,b"),
            ("a@example.org,\"say \"\"hi\"\"\"", "say \"hi\""),
            ("a@example.org|a,b", "a,b"),
        ] {
            assert_password(line, Ok(password));
        }
    }

    #[test]
    fn what_may_be_meant_in_two_ways_is_a_fault() {
        for (line, fault) in [
            ("a@example.org \"correct horse\"", ImportLineError::InQuotes),
            (
                "a@example.org\t\"say \"\"hi\"\"\"",
                ImportLineError::InQuotes,
            ),
            ("a@example.org , secret", ImportLineError::BetweenBlanks),
            ("a@example.org, secret", ImportLineError::Blanks),
            ("a@example.org,a,b", ImportLineError::Fields(3, 2)),
            ("a@example.org,secret,", ImportLineError::Fields(3, 2)),
            ("1,a@example.org,secret", ImportLineError::Fields(3, 2)),
            ("a@example.org,sec\"ret", ImportLineError::Quotes),
            ("a@example.org,\"secret", ImportLineError::Quotes),
            ("a@example.org,\"sec\"ret", ImportLineError::Quotes),
            ("a@example.org,", ImportLineError::NoPassword),
            (
                "a@example.org,1.23457E+15",
                ImportLineError::SpreadsheetArtifact,
            ),
        ] {
            assert_password(line, Err(fault));
        }
    }

    #[test]
    fn whoever_knows_how_the_file_is_written_can_say_so() {
        let line = "a@example.org\t\"say \"\"hi\"\"\"";
        let password = |format| {
            let options = ImportParseOptions {
                format: Some(format),
                ..ImportParseOptions::default()
            };
            said(line, &options).remove(0).1.unwrap().1
        };
        assert_eq!(password(ImportFormat::Table), "say \"hi\"");
        assert_eq!(password(ImportFormat::Lines), "\"say \"\"hi\"\"\"");
        let password = |blanks| {
            let options = ImportParseOptions {
                blanks: Some(blanks),
                ..ImportParseOptions::default()
            };
            said("a@example.org, secret", &options)
                .remove(0)
                .1
                .unwrap()
                .1
        };
        assert_eq!(password(PasswordWhitespacePolicy::Drop), "secret");
        assert_eq!(password(PasswordWhitespacePolicy::Keep), " secret");
    }
}
