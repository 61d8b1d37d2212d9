//! Parses the arguments of a command, in the forms of all versions of the API.
//!
//! A *signature* lists a command's arguments: `room|name` has the alias `name`, and `nodes?` is optional.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use rookery_admin::{ErrorCode, JsonFields};
use rookery_stanza::{BareJid, Jid};
use serde_json::Value;

use crate::error::{CommandError, CommandResult};

/// Maximum items of a list. Each may cost an operation.
const MAX_ITEMS: usize = 5000;

/// The arguments of a command. They may hold a password, so there is no `Debug`.
pub struct Arguments(BTreeMap<&'static str, Value>);

impl Arguments {
    pub(crate) fn from_json(signature: &'static str, body: &[u8]) -> CommandResult<Self> {
        match body {
            b"" => Err(CommandError::bad_request("Missing POST data")),
            // PHP encodes an empty array of arguments as `[]`.
            b"\n" | b"[]" => Self::new(signature, JsonFields::new()),
            _ => {
                let fields = serde_json::from_slice(body)
                    .map_err(|_| CommandError::bad_request("Invalid JSON input"))?;
                Self::new(signature, fields)
            }
        }
    }

    pub(crate) fn from_query(signature: &'static str, query: &str) -> CommandResult<Self> {
        let decode = |text: &str| {
            let bytes = percent_decode_str(&text.replace('+', " ")).collect();
            String::from_utf8(bytes)
                .map_err(|_| CommandError::bad_request("the query is not UTF-8"))
        };
        let mut fields = JsonFields::new();
        for pair in query.split('&').filter(|it| !it.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if fields
                .insert(decode(name)?, decode(value)?.into())
                .is_some()
            {
                return Err(misused("duplicate argument", name));
            }
        }
        Self::new(signature, fields)
    }

    fn new(signature: &'static str, mut fields: JsonFields) -> CommandResult<Self> {
        let mut arguments = BTreeMap::new();
        for entry in signature.split_whitespace() {
            let aliases = entry.trim_end_matches('?').split('|');
            let name = aliases.clone().next().unwrap_or_default();
            for value in aliases.filter_map(|it| fields.remove(it)) {
                if arguments.insert(name, value).is_some() {
                    return Err(misused("duplicate argument", name));
                }
            }
            if !entry.ends_with('?') && !arguments.contains_key(name) {
                return Err(misused("missing argument", name));
            }
        }
        if fields.is_empty() {
            return Ok(Self(arguments));
        }
        let unknown: Vec<_> = fields.keys().map(String::as_str).collect();
        Err(misused(
            "unknown arguments",
            &format!("[{}]", unknown.join(",")),
        ))
    }

    /// A string. An optional one that is absent is empty.
    pub(crate) fn text(&self, name: &str) -> CommandResult<&str> {
        self.0.get(name).map_or(Ok(""), |it| text(name, it))
    }

    /// A string that is not empty.
    pub(crate) fn optional(&self, name: &str) -> CommandResult<Option<&str>> {
        Ok(Some(self.text(name)?).filter(|it| !it.is_empty()))
    }

    /// A whole number, which may be given as a string.
    pub(crate) fn number(&self, name: &str) -> CommandResult<i64> {
        let number =
            (self.0.get(name)).and_then(|it| it.as_i64().or_else(|| it.as_str()?.parse().ok()));
        number.ok_or_else(|| invalid(name, "must be a whole number"))
    }

    /// An array of strings, or one string whose items are joined by `separator`.
    pub(crate) fn list(&self, name: &str, separator: &str) -> CommandResult<Vec<&str>> {
        match self.0.get(name) {
            Some(Value::Array(items)) => bounded(
                name,
                items.iter().filter(|it| *it != "").map(|it| text(name, it)),
            ),
            _ => bounded(
                name,
                self.text(name)?
                    .split(separator)
                    .filter(|it| !it.is_empty())
                    .map(Ok),
            ),
        }
    }

    /// A list of objects that have this signature. An object of pairs, or a list of such, supplies its first two fields.
    pub(crate) fn records(&self, name: &str, signature: &'static str) -> CommandResult<Vec<Self>> {
        let mut names = signature.split(' ').filter_map(|it| it.split('|').next());
        let (first, second) = (
            names.next().unwrap_or_default(),
            names.next().unwrap_or_default(),
        );
        let pair = |(key, value): (&String, &Value)| {
            Ok(Self(
                [(first, key.as_str().into()), (second, value.clone())].into(),
            ))
        };
        let records = |item: &Value| match item {
            Value::Object(fields) if fields.contains_key(second) => {
                vec![Self::new(signature, fields.clone())]
            }
            Value::Object(fields) => fields.iter().take(MAX_ITEMS + 1).map(pair).collect(),
            _ => vec![Err(invalid(name, "must be a list of objects"))],
        };
        match self.0.get(name) {
            Some(Value::Array(items)) => bounded(name, items.iter().flat_map(records)),
            other => bounded(name, other.into_iter().flat_map(records)),
        }
    }

    pub(crate) fn jid(&self, name: &str) -> CommandResult<Jid> {
        parse_jid(name, self.text(name)?)
    }

    /// A bare JID from two arguments, or from the first alone if the second is absent.
    pub(crate) fn address(&self, local: &str, domain: &str) -> CommandResult<String> {
        if !self.0.contains_key(domain) {
            return Ok(self.jid(local)?.bare_str().to_owned());
        }
        match BareJid::from_parts(Some(self.text(local)?), self.text(domain)?) {
            Ok(jid) => Ok(jid.to_string()),
            Err(error) => Err(ErrorCode::InvalidAccount
                .refuse(format!("{local} or {domain}: {error}"))
                .into()),
        }
    }

    pub(crate) fn user(&self) -> CommandResult<String> {
        self.address("user", "host")
    }

    /// Like [`Self::user`], but an empty `user` means the domain itself, such as a gateway.
    pub(crate) fn user_or_domain(&self) -> CommandResult<String> {
        match self.text("user")? {
            "" => Ok(self.jid("host")?.to_string()),
            _ => self.user(),
        }
    }

    pub(crate) fn room(&self) -> CommandResult<String> {
        self.address("room", "service")
    }

    pub(crate) fn session(&self) -> CommandResult<Jid> {
        parse_jid(
            "resource",
            &format!("{}/{}", self.user()?, self.text("resource")?),
        )
    }
}

pub(crate) fn parse_jid(name: &str, text: &str) -> CommandResult<Jid> {
    Jid::parse(text).map_err(|error| invalid(name, &error.to_string()))
}

pub(crate) fn invalid(name: &str, problem: &str) -> CommandError {
    CommandError::bad_request(format!("{name}: {problem}"))
}

/// Collects the items of a list, and refuses one that is too long.
pub(crate) fn bounded<T>(
    name: &str,
    items: impl Iterator<Item = CommandResult<T>>,
) -> CommandResult<Vec<T>> {
    let items: Vec<_> = items.take(MAX_ITEMS + 1).collect::<Result<_, _>>()?;
    if items.len() > MAX_ITEMS {
        return Err(invalid(
            name,
            &format!("must have at most {MAX_ITEMS} items"),
        ));
    }
    Ok(items)
}

fn text<'a>(name: &str, value: &'a Value) -> CommandResult<&'a str> {
    let text = value.as_str().filter(|it| rookery_xml::is_xml_text(it));
    text.ok_or_else(|| invalid(name, "must be a string without control characters"))
}

/// The grammar is ejabberd's, because a client may compare the text.
fn misused(problem: &str, name: &str) -> CommandError {
    CommandError::bad_request(format!("Request have {problem}: {name}"))
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn parse(signature: &'static str, body: &Value) -> Arguments {
        Arguments::from_json(signature, body.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn missing_unknown_and_repeated_arguments_are_refused() {
        for (query, problem) in [
            ("service=a", "missing argument: room"),
            ("name=a&x=1", "unknown arguments: [x]"),
            ("name=a&room=b", "duplicate argument: room"),
            ("room=a&room=b", "duplicate argument: room"),
            ("room=%ff", "not UTF-8"),
        ] {
            let error = Arguments::from_query("room|name service?", query)
                .err()
                .unwrap();
            assert!(error.to_string().ends_with(problem), "{query}: {error}");
        }
        for body in ["", "{", "null", "[1]", "{} {}", "a=b"] {
            assert!(
                Arguments::from_json("a?", body.as_bytes()).is_err(),
                "{body}"
            );
        }
    }

    #[test]
    fn values_of_the_wrong_type_or_length_are_refused() {
        for value in [
            json!(1),
            json!(null),
            json!("\0"),
            json!([[]]),
            json!(vec!["x"; MAX_ITEMS + 1]),
            json!(vec![json!({"x": "y"}); MAX_ITEMS + 1]),
        ] {
            let arguments = parse("a", &json!({ "a": value }));
            assert!(arguments.text("a").is_err() && arguments.list("a", ",").is_err());
            assert!(arguments.records("a", "name value").is_err());
        }
    }

    #[test]
    fn records_have_four_forms() {
        for value in [
            json!([{"name": "title", "value": "T"}]),
            json!({"name": "title", "value": "T"}),
            json!([{"title": "T"}]),
            json!({"title": "T"}),
        ] {
            let records = parse("a", &json!({ "a": value }))
                .records("a", "name value")
                .unwrap();
            let pairs: Vec<_> = records
                .iter()
                .map(|it| (it.text("name"), it.text("value")))
                .collect();
            assert_eq!(pairs, [(Ok("title"), Ok("T"))]);
        }
    }

    proptest! {
        #[test]
        fn a_query_and_a_body_carry_the_same_text(value in "[ -~äß😀]*") {
            let query = format!("a={}", utf8_percent_encode(&value, NON_ALPHANUMERIC)).replace("%20", "+");
            for arguments in [Arguments::from_query("a", &query).unwrap(), parse("a", &json!({ "a": value }))] {
                prop_assert_eq!(arguments.text("a").unwrap(), &value);
            }
        }

        #[test]
        fn a_joined_list_equals_an_array(items in prop::collection::vec("[a-z ,]{0,4}", 0..6)) {
            let arguments = parse("a b", &json!({ "a": items, "b": items.join(";") }));
            prop_assert_eq!(arguments.list("a", ";").unwrap(), arguments.list("b", ";").unwrap());
        }

        #[test]
        fn no_part_of_an_address_leaks_into_another(user in "[ab@/＠／]{0,3}", host in "[ab@/＠／]{0,3}") {
            if let Ok(address) = parse("user host", &json!({ "user": user, "host": host })).user() {
                let jid = Jid::parse(&address).unwrap();
                prop_assert_eq!((jid.local(), jid.domain(), jid.resource()), (Some(&*user), &*host, None));
            }
        }
    }
}
