//! Expands the `{...}` placeholders in a script, and maps its account names to those on the server.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rookery_testkit::Server;
use sha2::Sha256;

/// The captured value of each variable.
pub(crate) type Variables = BTreeMap<String, String>;

/// Maps the account names in a scene to unique names on the server.
///
/// Each account of a script gets a suffix that no other scene has: `juliet@localhost` is
/// `juliet-s7@localhost`.
#[derive(Clone, Debug)]
pub(crate) struct AccountNameMap {
    pub(crate) accounts: Vec<String>,
    pub(crate) suffix: String,
}

/// A literal or a placeholder in the body of a step.
#[derive(Debug, PartialEq, Eq)]
enum TemplatePart<'a> {
    Text(&'a str),
    Variable(&'a str),
    /// A placeholder that calls a function, written `{name argument}`. Holds the name and the argument.
    Call(&'a str, &'a str),
}

// === impl AccountNameMap ===

impl AccountNameMap {
    /// The localpart of an account on the server.
    pub(crate) fn local(&self, local: &str) -> String {
        format!("{local}{}", self.suffix)
    }

    /// Replaces the script's account names in a text with the server's.
    fn rename(&self, text: &str) -> String {
        let mut renamed = String::with_capacity(text.len());
        let mut parts = text.split('@').peekable();
        while let Some(part) = parts.next() {
            renamed.push_str(part);
            let Some(next) = parts.peek() else { break };
            let is_here = next.get(.."localhost".len()).is_some_and(is_localhost);
            if is_here && self.accounts.iter().any(|local| ends_with(part, local)) {
                renamed.push_str(&self.suffix);
            }
            renamed.push('@');
        }
        renamed
    }

    /// Replaces the server's account names in a text with the script's.
    pub(crate) fn restore(&self, text: &str) -> String {
        text.replace(&self.suffix, "")
    }

    /// Expands the argument of `base64`: `\0` is NUL, `$juliet` a localpart, `$password` the shared test password.
    fn credentials(&self, text: &str) -> String {
        let text = text
            .replace("\\0", "\0")
            .replace("$password", Server::PASSWORD);
        let name =
            |text: String, local: &String| text.replace(&format!("${local}"), &self.local(local));
        self.accounts.iter().fold(text, name)
    }
}

fn is_localhost(text: &str) -> bool {
    text.eq_ignore_ascii_case("localhost")
}

/// Whether a text ends with `name` as a whole word, ignoring case.
fn ends_with(text: &str, name: &str) -> bool {
    let Some((before, end)) = text
        .len()
        .checked_sub(name.len())
        .and_then(|at| text.split_at_checked(at))
    else {
        return false;
    };
    let is_longer = before.ends_with(|c: char| c.is_alphanumeric() || "-._".contains(c));
    end.eq_ignore_ascii_case(name) && !is_longer
}

/// Checks that all placeholders in a text are valid.
pub(crate) fn check(text: &str) -> Result<(), String> {
    let names = AccountNameMap {
        accounts: Vec::new(),
        suffix: String::new(),
    };
    for piece in pieces(text) {
        if let TemplatePart::Call(name, argument) = piece {
            // Undefined variables can only be detected when the scene runs.
            call(name, argument, &names, None)?;
        }
    }
    Ok(())
}

/// Expands a template into the bytes to send.
pub(crate) fn expand(
    text: &str,
    names: &AccountNameMap,
    variables: &Variables,
) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    for piece in pieces(text) {
        match piece {
            TemplatePart::Text(text) => bytes.extend(names.rename(text).into_bytes()),
            TemplatePart::Variable(name) => {
                let value = variables
                    .get(name)
                    .ok_or_else(|| format!("variable {{{name}}} was never captured"))?;
                rookery_xml::escape_attribute(value, &mut bytes);
            }
            TemplatePart::Call(name, argument) => {
                bytes.extend(call(name, argument, names, Some(variables))?);
            }
        }
    }
    Ok(bytes)
}

/// Expands a template into a pattern. Variables are left in place.
pub(crate) fn expected(text: &str, names: &AccountNameMap) -> Result<String, String> {
    let mut expected = String::new();
    for piece in pieces(text) {
        match piece {
            TemplatePart::Text(text) => expected.push_str(&names.rename(text)),
            TemplatePart::Variable(name) => {
                expected.push('{');
                expected.push_str(name);
                expected.push('}');
            }
            TemplatePart::Call(name, argument) => {
                let bytes = call(name, argument, names, None)?;
                let text = String::from_utf8(bytes).map_err(|error| error.to_string())?;
                expected.push_str(&text);
            }
        }
    }
    Ok(expected)
}

/// Splits a text into literals and placeholders. A brace starts a placeholder only before a lowercase letter.
fn pieces(text: &str) -> Vec<TemplatePart<'_>> {
    let mut pieces = Vec::new();
    let mut rest = text;
    while let Some((before, inside, after)) = next_braces(rest) {
        pieces.push(TemplatePart::Text(before));
        pieces.push(match inside.split_once(' ') {
            Some((name, argument)) => TemplatePart::Call(name, argument),
            None => TemplatePart::Variable(inside),
        });
        rest = after;
    }
    pieces.push(TemplatePart::Text(rest));
    pieces
}

/// Splits a text at its first placeholder into prefix, contents and suffix.
fn next_braces(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices('{').find_map(|(at, _)| {
        let (before, braces) = text.split_at_checked(at)?;
        let (inside, after) = braces.strip_prefix('{')?.split_once('}')?;
        let is_name = inside.starts_with(|c: char| c.is_ascii_lowercase());
        is_name.then_some((before, inside, after))
    })
}

fn call(
    name: &str,
    argument: &str,
    names: &AccountNameMap,
    variables: Option<&Variables>,
) -> Result<Vec<u8>, String> {
    let problem = || format!("{{{name} {argument}}} is not understood");
    match name {
        "bytes" => argument
            .split(' ')
            .map(|byte| u8::from_str_radix(byte, 16).map_err(|_| problem()))
            .collect(),
        "repeat" => {
            let (times, text) = argument.split_once(' ').ok_or_else(problem)?;
            let times = times.parse().map_err(|_| problem())?;
            Ok(text.repeat(times).into_bytes())
        }
        "token" => {
            let (local, variable) = argument.split_once(' ').ok_or_else(problem)?;
            let Some(variables) = variables else {
                return Ok(Vec::new());
            };
            let token = variables
                .get(variable)
                .ok_or_else(|| format!("{{{variable}}} was never captured"))?;
            let local = names.credentials(local);
            Ok(STANDARD.encode(hashed(&local, token)).into_bytes())
        }
        "base64" => Ok(STANDARD.encode(names.credentials(argument)).into_bytes()),
        _ => Err(problem()),
    }
}

/// Builds the initial response for a token login without channel binding
/// (draft-schmaus-kitten-sasl-ht-09).
fn hashed(local: &str, token: &str) -> Vec<u8> {
    let mut hash = hmac(token);
    hash.update(b"Initiator");
    let hash = hash.finalize().into_bytes();
    [local.as_bytes(), b"\0", hash.as_slice()].concat()
}

#[expect(
    clippy::expect_used,
    reason = "HMAC takes keys of any length (RFC 2104 §3)"
)]
fn hmac(key: &str) -> Hmac<Sha256> {
    Hmac::new_from_slice(key.as_bytes()).expect("a key of any length")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> AccountNameMap {
        AccountNameMap {
            accounts: vec!["juliet".to_owned(), "romeo".to_owned()],
            suffix: "-s1".to_owned(),
        }
    }

    #[test]
    fn account_names_get_the_scene_suffix() {
        let text = "to='juliet@localhost/a' b='JULIET@LOCALHOST' 'mercutio@localhost' 'xromeo@localhost' \
                    'romeo@elsewhere' romeo@localhost@";
        let renamed = names().rename(text);
        assert_eq!(
            renamed,
            "to='juliet-s1@localhost/a' b='JULIET-s1@LOCALHOST' 'mercutio@localhost' 'xromeo@localhost' \
             'romeo@elsewhere' romeo-s1@localhost@"
        );
        assert_eq!(names().restore(&renamed), text);
    }

    #[test]
    fn placeholders_expand_to_bytes_repetitions_credentials_and_variables() {
        let variables = Variables::from([("x".to_owned(), "<'>".to_owned())]);
        let send = |text| expand(text, &names(), &variables).unwrap();
        assert_eq!(send("a{bytes 00 FF}b"), b"a\0\xffb");
        assert_eq!(send("{repeat 3 ab}"), b"ababab");
        assert_eq!(send("{x}"), b"&lt;&apos;&gt;");
        assert_eq!(send("{ \"json\": {1} }"), b"{ \"json\": {1} }");
        let credentials = STANDARD.encode(format!("\0romeo-s1\0{}", Server::PASSWORD));
        assert_eq!(
            send(r"{base64 \0$romeo\0$password}"),
            credentials.as_bytes()
        );
        assert!(expand("{y}", &names(), &variables).is_err());
        assert!(check("{sing a}").is_err() && check("{bytes 0G}").is_err());
        assert_eq!(expected("<a b='{y}'/>", &names()).unwrap(), "<a b='{y}'/>");
    }
}
