//! Parses account tables exported by spreadsheets and databases: separated, optionally quoted fields (RFC 4180).

use csv::{ReaderBuilder, StringRecord};

use super::columns::{ImportColumn, ImportColumns};
use super::list::{
    self, AccountListLine, ImportLineError, ImportParseOptions, ImportedJidAndPassword, SEPARATORS,
};
use super::{PasswordWhitespacePolicy, escapes, keys};

/// How many lines are searched for the header. Titles and export metadata may precede it.
const HEADER_SEARCH_LINES: usize = 20;

/// The layout of an account table, as its header line defines it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ImportTableLayout {
    separator: char,
    columns: ImportColumns,
    /// The line of the header, counted from 1.
    header: usize,
}

// === impl ImportTableLayout ===

impl ImportTableLayout {
    /// Finds the table's header among the first lines of the text.
    pub(super) fn find(text: &str) -> Option<Self> {
        let lines = text.lines().enumerate().take(HEADER_SEARCH_LINES);
        let mut lines = lines.filter(|(_, line)| !list::is_ignorable(line));
        lines.find_map(|(index, line)| {
            SEPARATORS.into_iter().find_map(|separator| {
                let columns = ImportColumns::read(line, separator)?;
                Some(Self {
                    separator,
                    columns,
                    header: index + 1,
                })
            })
        })
    }

    /// Parses the accounts in the table. A line above the header is reported as an error if it
    /// looks like an account.
    pub(super) fn read(&self, text: &str, options: &ImportParseOptions) -> Vec<AccountListLine> {
        let mut lines = Vec::new();
        for (index, line) in text.lines().enumerate().take(self.header) {
            if line.contains('@') && !list::is_ignorable(line) {
                lines.push((index + 1, Err(ImportLineError::AboveHeader)));
            }
        }
        let begin: usize = text
            .split_inclusive('\n')
            .take(self.header)
            .map(str::len)
            .sum();
        let rows = text.get(begin..).unwrap_or_default();
        let comment = self.columns.begin_with_address().then_some(b'#');
        let mut reader = ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(u8::try_from(self.separator).unwrap_or(b','))
            .quoting(options.has_quoting(self.separator))
            .comment(comment)
            .from_reader(rows.as_bytes());
        let (mut row, mut from, mut line) = (StringRecord::new(), 0, self.header + 1);
        while reader.read_record(&mut row).unwrap_or_default() {
            let to = usize::try_from(reader.position().byte()).unwrap_or(usize::MAX);
            let mut written = rows.get(from..to).unwrap_or_default();
            // The CSV reader has skipped empty lines and comments before this row. Count them for the line number.
            while let Some((first, more)) = written.split_once('\n')
                && (first.is_empty() || comment.is_some() && first.starts_with('#'))
            {
                written = more;
                line += 1;
            }
            if !row.iter().all(|field| field.trim().is_empty()) {
                let account = self.account(&row, written.trim_end_matches('\n'), options);
                lines.extend(account.transpose().map(|account| (line, account)));
            }
            line += written.matches('\n').count();
            from = to;
        }
        lines
    }

    /// Parses the account in a table row; `None` if the row is a comment.
    fn account(
        &self,
        row: &StringRecord,
        written: &str,
        options: &ImportParseOptions,
    ) -> Result<Option<ImportedJidAndPassword>, ImportLineError> {
        if written.starts_with('#') {
            let is_row = row.len() >= self.columns.count();
            return if is_row {
                Err(ImportLineError::CommentOrRow)
            } else {
                Ok(None)
            };
        }
        if options.has_quoting(self.separator) && !is_well_quoted(written, self.separator) {
            return Err(match written.matches('\n').count() {
                0 if self.may_have_escapes(options) => ImportLineError::Escapes,
                0 => ImportLineError::Quotes,
                more => ImportLineError::OpenQuotes(more),
            });
        }
        if row.len() > self.columns.count() {
            return Err(ImportLineError::Fields(row.len(), self.columns.count()));
        }
        let field = |column| self.columns.field(row, column);
        let [jid, user, host] =
            [ImportColumn::Jid, ImportColumn::User, ImportColumn::Host].map(|it| field(it).trim());
        let jid = match (jid, host, &options.only_host) {
            ("", "", Some(host)) if !user.contains('@') => format!("{user}@{host}"),
            ("", "", _) => user.to_owned(),
            ("", host, _) => format!("{user}@{host}"),
            (jid, _, _) => jid.to_owned(),
        };
        let password = if let Some(keys) = keys::read(&self.columns, row)? {
            keys
        } else {
            let text = field(ImportColumn::Password);
            let is_quoted = !written.split(self.separator).any(|it| it == text);
            if is_quoted
                && !text.is_empty()
                && !written.starts_with('"')
                && self.may_have_escapes(options)
            {
                return Err(ImportLineError::Escapes);
            }
            password(text, options.blanks)?
        };
        let account = ImportedJidAndPassword { jid, password };
        if self.separator == '\t' || options.escapes.is_some() {
            return escapes::resolve(account, options.escapes).map(Some);
        }
        Ok(Some(account))
    }

    /// Whether the table looks like the output of `mysql`, in which quotes are text, and the user has not decided.
    fn may_have_escapes(&self, options: &ImportParseOptions) -> bool {
        let has_keys = self.columns.has(ImportColumn::ServerKey)
            || self.columns.has(ImportColumn::PassDetails);
        self.separator == '\t' && has_keys && options.escapes.is_none()
    }
}

/// Extracts the password from a table field. Fails if the intended password is ambiguous.
pub(super) fn password(
    field: &str,
    blanks: Option<PasswordWhitespacePolicy>,
) -> Result<String, ImportLineError> {
    let trimmed = field.trim();
    match blanks {
        _ if field.contains('\n') => Err(ImportLineError::MultilinePassword),
        _ if trimmed.is_empty() => Err(ImportLineError::NoPassword),
        _ if is_spreadsheet_artifact(trimmed) => Err(ImportLineError::SpreadsheetArtifact),
        Some(PasswordWhitespacePolicy::Drop) => Ok(trimmed.to_owned()),
        None if trimmed != field => Err(ImportLineError::Blanks),
        None | Some(PasswordWhitespacePolicy::Keep) => Ok(field.to_owned()),
    }
}

/// Whether the text is a spreadsheet artefact (formula error, rounded number, `###`) or a database null.
fn is_spreadsheet_artifact(text: &str) -> bool {
    let is_number = text.split_once("E+").is_some_and(|(digits, power)| {
        let is_digits = |text: &str| {
            text.bytes()
                .all(|b| b.is_ascii_digit() || b == b'.' || b == b',')
        };
        digits.len() > 1 && is_digits(digits) && is_digits(power)
    });
    let words = [
        "#NAME?", "#REF!", "#VALUE!", "#N/A", "#NUM!", "#DIV/0!", "NULL", "\\N",
    ];
    is_number || words.contains(&text) || text.trim_matches('#').is_empty()
}

/// Whether quoting follows RFC 4180 §2: quotes enclose a whole field, and are doubled within it.
pub(super) fn is_well_quoted(row: &str, separator: char) -> bool {
    let mut rest = row;
    loop {
        rest = match rest.strip_prefix('"') {
            Some(field) => {
                let end = field.replace("\"\"", "  ").find('"');
                let Some(end) = end else { return false };
                field.get(end + 1..).unwrap_or_default()
            }
            None => rest.trim_start_matches(|c| c != separator && c != '"'),
        };
        match rest.strip_prefix(separator) {
            Some(next) => rest = next,
            None => return rest.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::list::tests::ParsedLine;
    use super::*;

    /// Parses an account list for a server whose only host is `example.org`. Returns each line's
    /// number with its account or error.
    fn said(text: &str) -> Vec<ParsedLine> {
        let options = ImportParseOptions {
            only_host: Some("example.org".to_owned()),
            ..ImportParseOptions::default()
        };
        list::tests::said(text, &options)
    }

    fn account(line: usize, jid: &str, password: &str) -> ParsedLine {
        (line, Ok((jid.to_owned(), password.to_owned())))
    }

    #[test]
    fn columns_are_found_by_their_names() {
        let accounts = |line| {
            [
                account(line, "a@example.org", "one, two"),
                account(line + 1, "b@example.org", "three"),
            ]
        };
        for text in [
            "jid,password\na@example.org,\"one, two\"\nb@example.org,three",
            "Password;JID\none, two;a@example.org\nthree;b@example.org\n",
            "user,host,password\na,example.org,\"one, two\"\nb,example.org,three\n",
            "\"username\"\t\"password\"\n\"a\"\t\"one, two\"\n\"b\"\t\"three\"\n",
            "id|username|pass|\n1|a@example.org|one, two|\n2|b|three|\n||||\n",
        ] {
            assert_eq!(said(text), accounts(2), "{text}");
        }
        let with_title =
            "Accounts\n\nsep=,\njid,password\na@example.org,\"one, two\"\nb@example.org,three";
        assert_eq!(said(with_title), accounts(5));
    }

    #[test]
    fn lines_are_counted_over_comments_empty_lines_and_line_ends_in_quotes() {
        let text = "jid,password,note\n\n# b@example.org,x,y\na@example.org,one,\"1\n2\"\n\n,,\nb@example.org,two,\n";
        let [one, two] = [
            account(4, "a@example.org", "one"),
            account(8, "b@example.org", "two"),
        ];
        assert_eq!(said(text), [one, two]);
    }

    #[test]
    fn what_may_be_meant_in_two_ways_is_a_fault() {
        for (text, line, fault) in [
            (
                "x@example.org,1\njid,password\n",
                1,
                ImportLineError::AboveHeader,
            ),
            (
                "password,jid\n#1,a@example.org\n",
                2,
                ImportLineError::CommentOrRow,
            ),
            (
                "jid,password\na@example.org,one,two\n",
                2,
                ImportLineError::Fields(3, 2),
            ),
            (
                "jid,password\na@example.org, one\n",
                2,
                ImportLineError::Blanks,
            ),
            (
                "jid,password\na@example.org,\"one\nb@example.org,two\n",
                2,
                ImportLineError::OpenQuotes(1),
            ),
            (
                "jid,password\na@example.org,\"one\ntwo\"\n",
                2,
                ImportLineError::MultilinePassword,
            ),
            (
                "jid,password\na@example.org\n",
                2,
                ImportLineError::NoPassword,
            ),
            (
                "jid,password\na@example.org,NULL\n",
                2,
                ImportLineError::SpreadsheetArtifact,
            ),
            (
                "jid,password\na@example.org,########\n",
                2,
                ImportLineError::SpreadsheetArtifact,
            ),
        ] {
            assert_eq!(said(text), [(line, Err(fault))], "{text}");
        }
    }

    #[test]
    fn keys_of_other_servers_are_not_taken_for_passwords() {
        let [stored, server] = [
            "6dlGYMOdZcOPutkcNY8U2g7vK9Y=",
            "D+CSWLOshSulAsxiupA+qs2/fTE=",
        ];
        let keys = format!("SCRAM-SHA-1$4096:QSXCR+Q6sek8bf92${stored}:{server}");
        let ejabberd = format!(
            "username,server_host,password,serverkey,salt,iterationcount\n\
             a,example.org,{stored},{server},QSXCR+Q6sek8bf92,4096\n\
             b,example.org,three,,,0\n"
        );
        let expected = [
            account(2, "a@example.org", &keys),
            account(3, "b@example.org", "three"),
        ];
        assert_eq!(said(&ejabberd), expected);
        let openfire = format!(
            "username,storedKey,serverKey,salt,iterations,plainPassword\n\
             a,{stored},{server},QSXCR+Q6sek8bf92,4096,\n"
        );
        assert_eq!(said(&openfire), [account(2, "a@example.org", &keys)]);
    }
}
