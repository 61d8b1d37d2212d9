//! Backslash escapes, which `mysql` and PostgreSQL's `COPY` write in tab-separated output, and spreadsheets do not.

use clap::ValueEnum;

use super::list::{ImportLineError, ImportedJidAndPassword};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum EscapePolicy {
    /// Read `\\` as one backslash, and quotes as text: for the output of mysql, or of PostgreSQL's COPY
    Decode,
    /// Keep every backslash
    Keep,
}

/// Applies the policy to an account from a tab-separated line. Without one, fails if the two readings differ.
pub(super) fn resolve(
    written: ImportedJidAndPassword,
    policy: Option<EscapePolicy>,
) -> Result<ImportedJidAndPassword, ImportLineError> {
    let decoded = decode(&written.jid).zip(decode(&written.password));
    let decoded = decoded.map(|(jid, password)| ImportedJidAndPassword { jid, password });
    match policy {
        Some(EscapePolicy::Decode) => decoded.ok_or(ImportLineError::UnknownEscape),
        None if decoded.is_some_and(|it| it != written) => Err(ImportLineError::Escapes),
        None | Some(EscapePolicy::Keep) => Ok(written),
    }
}

/// Decodes the escapes; `None` if a backslash starts none.
fn decode(text: &str) -> Option<String> {
    let (mut decoded, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        decoded.push(match character {
            '\\' => match characters.next()? {
                '\\' => '\\',
                't' => '\t',
                'n' => '\n',
                '0' => '\0',
                _ => return None,
            },
            other => other,
        });
    }
    Some(decoded)
}

#[cfg(test)]
mod tests {
    use super::super::list::{ImportParseOptions, tests::said};
    use super::EscapePolicy::{Decode, Keep};
    use super::*;

    #[test]
    fn doubled_backslashes_are_ambiguous_until_the_user_decides() {
        for (user, password, escapes, expected) in [
            (r"a\\40b", "x", None, Err(ImportLineError::Escapes)),
            ("a", r"x\\y", None, Err(ImportLineError::Escapes)),
            ("a", r"x\ty", None, Err(ImportLineError::Escapes)),
            (r"a\40b", r"x\\y", None, Ok((r"a\40b", r"x\\y"))),
            (r"a\\40b", r"x\\t", Some(Decode), Ok((r"a\40b", r"x\t"))),
            ("a", "\"x\"", Some(Decode), Ok(("a", "\"x\""))),
            (
                "a",
                r"x\y",
                Some(Decode),
                Err(ImportLineError::UnknownEscape),
            ),
            ("a", r"x\\y", Some(Keep), Ok(("a", r"x\\y"))),
        ] {
            let options = ImportParseOptions {
                escapes,
                ..ImportParseOptions::default()
            };
            let expected = expected
                .map(|(user, password)| (format!("{user}@example.org"), password.to_owned()));
            for header in ["", "jid\tpassword\n"] {
                let text = format!("{header}{user}@example.org\t{password}\n");
                assert_eq!(said(&text, &options)[0].1, expected, "{text}");
            }
        }
    }
}
