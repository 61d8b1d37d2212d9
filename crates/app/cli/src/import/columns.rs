//! The columns of an imported account table, recognised by the names in its header line.

use csv::StringRecord;

/// The content of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImportColumn {
    /// The account's bare JID.
    Jid,
    /// The localpart of the account's JID.
    User,
    /// The domain of the account's JID.
    Host,
    /// The password, or SCRAM keys in the format of RFC 5803.
    Password,
    /// The SCRAM `StoredKey`, if the password column does not hold it.
    StoredKey,
    /// The SCRAM `ServerKey`.
    ServerKey,
    /// The SCRAM salt.
    Salt,
    /// The SCRAM iteration count.
    Iterations,
    /// All SCRAM keys, in MongooseIM's format.
    PassDetails,
    /// An ignored column.
    Other,
}

/// The column names that are recognised, with blanks, hyphens and underscores removed. `server_host`, `serverkey` and
/// `iterationcount` come from ejabberd's tables; `storedkey` and `plainpassword` come from Openfire's.
const NAMES: [(ImportColumn, &[&str]); 9] = [
    (
        ImportColumn::Jid,
        &["jid", "barejid", "jabberid", "xmpp", "xmppaddress"],
    ),
    (
        ImportColumn::User,
        &["user", "username", "localpart", "node", "login"],
    ),
    (
        ImportColumn::Host,
        &[
            "host",
            "hostname",
            "domain",
            "server",
            "serverhost",
            "vhost",
        ],
    ),
    (
        ImportColumn::Password,
        &["password", "plainpassword", "pass", "passwd", "pwd"],
    ),
    (ImportColumn::StoredKey, &["storedkey"]),
    (ImportColumn::ServerKey, &["serverkey"]),
    (ImportColumn::PassDetails, &["passdetails"]),
    (ImportColumn::Salt, &["salt"]),
    (ImportColumn::Iterations, &["iterations", "iterationcount"]),
];

/// The columns of a table, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ImportColumns(Vec<ImportColumn>);

// === impl ImportColumns ===

impl ImportColumns {
    /// Parses a header; `None` if the line does not name an address column and a password or key column.
    pub(super) fn read(line: &str, separator: char) -> Option<Self> {
        let columns = Self(line.split(separator).map(column).collect());
        let has = |column| columns.has(column);
        let is_whole = (has(ImportColumn::Jid) || has(ImportColumn::User))
            && (has(ImportColumn::Password)
                || has(ImportColumn::StoredKey)
                || has(ImportColumn::PassDetails));
        is_whole.then_some(columns)
    }

    pub(super) fn has(&self, column: ImportColumn) -> bool {
        self.0.contains(&column)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether the first column is a JID or localpart. Only then does a leading `#` mark a comment line: if another
    /// column comes first, the `#` could be the start of a password.
    pub(super) fn begin_with_address(&self) -> bool {
        matches!(self.0.first(), Some(ImportColumn::Jid | ImportColumn::User))
    }

    /// The row's field in `column`; empty if the table has no such column.
    pub(super) fn field<'a>(&self, row: &'a StringRecord, column: ImportColumn) -> &'a str {
        let fields = row.iter().zip(&self.0);
        let mut found = fields.filter(|(_, its)| **its == column);
        found.next().map_or("", |(field, _)| field)
    }
}

fn column(name: &str) -> ImportColumn {
    let letters = name.chars().filter(|c| c.is_alphanumeric());
    let name: String = letters.flat_map(char::to_lowercase).collect();
    let known = NAMES
        .iter()
        .find(|(_, names)| names.contains(&name.as_str()));
    known.map_or(ImportColumn::Other, |(column, _)| *column)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_known_in_any_order_and_spelling() {
        use ImportColumn::{Host, Jid, Other, Password, User};
        for (line, separator, columns) in [
            ("jid,password", ',', vec![Jid, Password]),
            ("\"Password\";\"JID\"", ';', vec![Password, Jid]),
            ("User Name\tPass\tHost ", '\t', vec![User, Password, Host]),
            (
                "id|server_host|username|password|",
                '|',
                vec![Other, Host, User, Password, Other],
            ),
        ] {
            assert_eq!(
                ImportColumns::read(line, separator),
                Some(ImportColumns(columns)),
                "{line}"
            );
        }
    }

    #[test]
    fn a_line_that_lacks_something_is_no_header() {
        for line in [
            "",
            "jid",
            "password",
            "host,password",
            "anna@example.org,password",
            "name,email",
        ] {
            assert_eq!(ImportColumns::read(line, ','), None, "{line}");
        }
    }
}
