//! Reads SCRAM keys from the columns in which ejabberd, Openfire and MongooseIM store them.

use csv::StringRecord;

use super::columns::{ImportColumn, ImportColumns};
use super::list::ImportLineError;

/// Returns a row's keys in a format that the server reads; `None` if the row has a password instead.
pub(super) fn read(
    columns: &ImportColumns,
    row: &StringRecord,
) -> Result<Option<String>, ImportLineError> {
    let field = |column| match columns.field(row, column).trim() {
        "NULL" | r"\N" => "",
        text => text,
    };
    let check = |is_valid: bool, column, expected| {
        is_valid
            .then_some(())
            .ok_or(ImportLineError::Column(column, expected))
    };
    let details = field(ImportColumn::PassDetails);
    if !details.is_empty() {
        let is_keys = details.starts_with("==SCRAM==") || details.starts_with("==MULTI_SCRAM==");
        check(is_keys, "pass_details", "SCRAM keys of MongooseIM")?;
        return Ok(Some(details.to_owned()));
    }
    let [iterations, salt, server] = [
        ImportColumn::Iterations,
        ImportColumn::Salt,
        ImportColumn::ServerKey,
    ]
    .map(field);
    // A password beside a salt is a hash, unless the table has another column for that.
    if server.is_empty() && (salt.is_empty() || columns.has(ImportColumn::StoredKey)) {
        return Ok(None);
    }
    check(
        is_base64(server),
        "serverkey",
        "a SCRAM key in base64; other salted hashes cannot be imported",
    )?;
    let (name, stored) = match field(ImportColumn::StoredKey) {
        "" => ("password (or storedkey)", field(ImportColumn::Password)),
        stored => ("storedkey", stored),
    };
    // ejabberd prefixes the key with the name of the hash, such as `sha256:`.
    let stored = stored.rsplit(':').next().unwrap_or_default();
    // Keys of 20, 32 and 64 bytes have these lengths in base64.
    let hash = match (is_base64(stored), stored.len()) {
        (true, 28) => "SHA-1",
        (true, 44) => "SHA-256",
        (true, 88) => "SHA-512",
        _ => return Err(ImportLineError::Column(name, "a SCRAM key in base64")),
    };
    check(
        server.len() == stored.len(),
        "serverkey",
        "a key as long as the stored key",
    )?;
    check(is_base64(salt), "salt", "base64")?;
    // pandas writes `4096.0` if the column has empty cells.
    let iterations = iterations.strip_suffix(".0").unwrap_or(iterations);
    let is_count = iterations.parse::<u32>().is_ok_and(|it| it > 0);
    check(
        is_count,
        "iterationcount (or iterations)",
        "a whole number above 0, such as 4096",
    )?;
    Ok(Some(format!(
        "SCRAM-{hash}${iterations}:{salt}${stored}:{server}"
    )))
}

fn is_base64(text: &str) -> bool {
    let is_digit = |it: u8| it.is_ascii_alphanumeric() || it == b'+' || it == b'/';
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && text.trim_end_matches('=').bytes().all(is_digit)
}

#[cfg(test)]
mod tests {
    use super::super::list::{ImportParseOptions, tests::said};

    fn password(header: &str, row: &str) -> Result<String, String> {
        let text = format!("jid;{header}\na@example.org;{row}").replace(';', "\t");
        let (_, account) = said(&text, &ImportParseOptions::default()).remove(0);
        account.map(|it| it.1).map_err(|it| it.to_string())
    }

    #[test]
    fn a_damaged_key_is_reported_with_its_column() {
        let key = format!("{}=", "A".repeat(27));
        for (row, column) in [
            ("KEY;KEY;c2FsdA==;", "iterationcount"),
            ("KEY;KEY;c2FsdA==;4,096", "iterationcount"),
            ("KEY;KEY;c2FsdA==;10.000", "iterationcount"),
            ("KEY;KEY;#NAME?;4096", "salt"),
            ("KEY;;c2FsdA==;4096", "serverkey"),
            ("AAAA;KEY;c2FsdA==;4096", "password"),
        ] {
            let error = password(
                "password;serverkey;salt;iterationcount",
                &row.replace("KEY", &key),
            )
            .unwrap_err();
            assert!(
                error.starts_with(&format!("the column {column} ")),
                "{row}: {error}"
            );
        }
    }

    #[test]
    fn an_iteration_count_may_be_written_as_a_float() {
        let row = format!("{0}=;{0}=;c2FsdA==;4096.0", "A".repeat(27));
        let keys = password("password;serverkey;salt;iterationcount", &row).unwrap();
        assert!(keys.starts_with("SCRAM-SHA-1$4096:"), "{keys}");
    }

    #[test]
    fn the_table_of_mongooseim_has_keys_or_a_password() {
        let read = |row| password("password;pass_details", row);
        assert_eq!(read(";==SCRAM==,a").unwrap(), "==SCRAM==,a");
        assert_eq!(read("secret;NULL").unwrap(), "secret");
        assert!(read(";other").unwrap_err().contains("pass_details"));
        assert!(read("\"secret\";NULL").unwrap_err().contains("--escapes"));
    }
}
