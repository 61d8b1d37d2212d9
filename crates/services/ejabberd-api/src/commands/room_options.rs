//! Translates between ejabberd's room options and the fields of a room's configuration form.

use std::collections::BTreeMap;

use rookery_admin::JsonFields;
use rookery_admin::rooms::NODES;

use super::prelude::*;
use super::subscriptions::{Subscriber, known_events};
use crate::arguments::Arguments;
use Mapping::{Fixed, Roles, Switch, Text};

/// How an option maps to a field of the form.
#[derive(Clone, Copy)]
enum Mapping {
    Text(&'static str),
    /// A boolean, with the field's values for true and for false.
    Switch(&'static str, [&'static str; 2]),
    Roles(&'static str),
    /// There is no such field. A change is ignored, and this value is reported.
    Fixed(&'static str),
}

const BITS: [&str; 2] = ["1", "0"];

const OPTIONS: &[(&str, Mapping)] = &[
    ("title", Text("roomname")),
    ("description", Text("roomdesc")),
    ("allow_change_subj", Switch("changesubject", BITS)),
    ("allow_query_users", Switch("allow_query_users", BITS)),
    (
        "allow_private_messages",
        Switch("allowpm", ["anyone", "none"]),
    ),
    ("allowpm", Text("allowpm")),
    (
        "allow_private_messages_from_visitors",
        Text("allow_private_messages_from_visitors"),
    ),
    ("allow_visitor_status", Switch("allow_visitor_status", BITS)),
    (
        "allow_visitor_nickchange",
        Switch("allow_visitor_nickchange", BITS),
    ),
    ("public", Switch("publicroom", BITS)),
    ("public_list", Switch("public_list", BITS)),
    ("persistent", Switch("persistentroom", BITS)),
    ("moderated", Switch("moderatedroom", BITS)),
    ("captcha_protected", Fixed("false")),
    ("members_by_default", Switch("members_by_default", BITS)),
    ("members_only", Switch("membersonly", BITS)),
    ("allow_user_invites", Switch("allowinvites", BITS)),
    ("allow_subscription", Switch("allow_subscription", BITS)),
    ("password_protected", Switch("passwordprotectedroom", BITS)),
    ("password", Text("roomsecret")),
    ("anonymous", Switch("whois", ["moderators", "anyone"])),
    ("presence_broadcast", Roles("presencebroadcast")),
    ("allow_voice_requests", Switch("allow_voice_requests", BITS)),
    ("voice_request_min_interval", Fixed("0")),
    ("max_users", Text("maxusers")),
    ("logging", Fixed("false")),
    ("vcard", Fixed("")),
    ("vcard_xupdate", Fixed("undefined")),
    ("captcha_whitelist", Fixed("{0,nil}")),
    ("mam", Switch("mam", BITS)),
    ("pubsub", Text("pubsub")),
    ("enable_hats", Fixed("true")),
    ("lang", Text("lang")),
];

/// The options that ejabberd turns on by default, and Rookery does not. The first two give everybody voice only together.
const ON_BY_DEFAULT: [&str; 3] = ["moderated", "members_by_default", "allow_change_subj"];

/// The options of `create_room_with_opts`.
#[derive(Debug, Default)]
pub(super) struct NewRoom {
    /// Each as `FIELD=VALUE`.
    pub(super) options: Vec<String>,
    /// The affiliation of each JID.
    pub(super) affiliations: BTreeMap<String, String>,
    /// The subscribers of each list of events.
    pub(super) subscribers: BTreeMap<Vec<&'static str>, Vec<Subscriber>>,
}

impl NewRoom {
    pub(super) fn parse(arguments: &Arguments) -> CommandResult<Self> {
        let records = arguments.records("options", "name value")?;
        let mut given = BTreeMap::from(ON_BY_DEFAULT.map(|it| (it, "true")));
        for record in &records {
            given.insert(record.text("name")?, record.text("value")?);
        }
        if given.get("subscribers").is_some_and(|it| !it.is_empty()) {
            given.entry("allow_subscription").or_insert("true");
        }
        let mut room = Self::default();
        for (name, value) in given {
            match (name, value) {
                ("affiliations", _) => room
                    .affiliations
                    .extend(bounded(name, entries(value).map(parse_affiliation))?),
                ("subscribers", _) => {
                    for (events, subscriber) in bounded(name, entries(value).map(parse_subscriber))?
                    {
                        room.subscribers.entry(events).or_default().push(subscriber);
                    }
                }
                // An empty temporary room would end before its first occupant comes.
                ("persistent", "false") => {}
                _ => room.options.extend(translate(name, value)?),
            }
        }
        Ok(room)
    }
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ';'])
        .map(str::trim)
        .filter(|it| !it.is_empty())
}

fn parse_affiliation(entry: &str) -> CommandResult<(String, String)> {
    match entry.split_once([':', '=']) {
        Some((affiliation @ ("owner" | "admin" | "member" | "outcast"), jid)) => Ok((
            parse_jid("affiliations", jid)?.bare_str().to_owned(),
            affiliation.to_owned(),
        )),
        _ => Err(invalid("affiliations", "each must be AFFILIATION=JID")),
    }
}

fn parse_subscriber(entry: &str) -> CommandResult<(Vec<&'static str>, Subscriber)> {
    let parts: Vec<_> = entry
        .split([':', '='])
        .filter(|it| !it.is_empty())
        .collect();
    let is_event = |it: &&str| NODES.contains(it) || *it == "system";
    match parts.as_slice() {
        [jid, nick, events @ ..] if !events.is_empty() && events.iter().all(is_event) => {
            let subscriber = Subscriber {
                jid: parse_jid("subscribers", jid)?.bare_str().to_owned(),
                nick: (*nick).to_owned(),
            };
            Ok((known_events(events.iter().copied()), subscriber))
        }
        _ => Err(invalid(
            "subscribers",
            "each must be JID=NICK=NODE, with known nodes",
        )),
    }
}

/// Translates an option to the `options` of `configure_room`, which are empty if it changes nothing.
pub(super) fn translate(name: &str, value: &str) -> CommandResult<Vec<String>> {
    let mapping = match (name, value) {
        ("subject", _) => Text("subject"),
        // The password itself protects a room, and may be set later.
        ("subject_author", _) | ("password_protected", "true") => return Ok(Vec::new()),
        _ => {
            OPTIONS
                .iter()
                .find(|it| it.0 == name)
                .ok_or_else(|| invalid(name, "there is no such room option"))?
                .1
        }
    };
    let (field, values) = match (mapping, value) {
        // The room would be open to those whom the backend means to keep out.
        (Fixed(_), "true") if name == "captcha_protected" => {
            return Err(invalid(name, "rooms have no CAPTCHA"));
        }
        (Fixed(fixed), _) => {
            if value != fixed {
                tracing::warn!(
                    option = name,
                    "a backend sets a room option of ejabberd that has no effect here"
                );
            }
            return Ok(Vec::new());
        }
        (Text(field), value)
        | (Switch(field, [value, _]), "true")
        | (Switch(field, [_, value]), "false") => (field, vec![value]),
        (Switch(..), _) => return Err(invalid(name, "must be true or false")),
        (Roles(field), _) => (
            field,
            bounded(
                name,
                value
                    .trim_matches(['[', ']'])
                    .split([',', ';'])
                    .map(|it| Ok(it.trim())),
            )?,
        ),
    };
    Ok(values.iter().map(|it| format!("{field}={it}")).collect())
}

/// Refuses another value for an option that is fixed here.
pub(super) fn check_has_effect(name: &str, value: &str) -> CommandResult<()> {
    match OPTIONS.iter().find(|it| it.0 == name) {
        Some((_, Fixed(fixed))) if *fixed != value => {
            Err(invalid(name, "cannot be changed on this server"))
        }
        _ => Ok(()),
    }
}

/// Translates the rows of `list_room_options`.
pub(super) fn describe(fields: &[Value], version: u8) -> JsonFields {
    let value_of = |name| {
        let field = fields.iter().find(|it| it.text("option") == name);
        field
            .map(|it| it.texts("values").join(","))
            .unwrap_or_default()
    };
    let describe = |&(name, mapping): &(&str, Mapping)| {
        let value = match mapping {
            Text(field) => value_of(field),
            Switch(field, [_, off]) => (value_of(field) != off).to_string(),
            Roles(field) => format!("[{}]", value_of(field)),
            Fixed(value) => value.to_owned(),
        };
        (name.to_owned(), value.into())
    };
    OPTIONS
        .iter()
        .filter(|it| version > 0 || it.0 != "allowpm")
        .map(describe)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(options: &Value) -> CommandResult<NewRoom> {
        NewRoom::parse(&Arguments::from_json(
            "options",
            json!({ "options": options }).to_string().as_bytes(),
        )?)
    }

    #[test]
    fn a_moderated_room_gives_voice_unless_told_otherwise() {
        let options = |given| parse(&given).unwrap().options.join(" ");
        assert!(
            options(json!({"moderated": "true"})).ends_with("members_by_default=1 moderatedroom=1")
        );
        assert!(
            options(json!({"members_by_default": "false"}))
                .ends_with("members_by_default=0 moderatedroom=1")
        );
        assert_eq!(
            options(json!({"enable_hats": "true", "logging": "true"})),
            options(json!([]))
        );
    }

    #[test]
    fn lists_of_users_have_two_notations() {
        for (affiliations, subscribers) in [
            (
                "owner:A@x,member:b@x",
                "a@x:A:messages:system,b@x:B:messages",
            ),
            ("owner=a@x;member=b@x/pc", "a@x=A=messages;b@x=B=messages"),
        ] {
            let room =
                parse(&json!({"affiliations": affiliations, "subscribers": subscribers})).unwrap();
            assert_eq!(
                json!(room.affiliations),
                json!({"a@x": "owner", "b@x": "member"})
            );
            let subscribers = room.subscribers[&vec!["messages"]]
                .iter()
                .map(|it| (&*it.jid, &*it.nick));
            assert!(subscribers.eq([("a@x", "A"), ("b@x", "B")]));
        }
    }

    #[test]
    fn unreadable_options_are_refused() {
        for (name, value) in [
            ("members_only", "yes"),
            ("colour", "true"),
            ("affiliations", "king:a@x"),
            ("affiliations", "owner:@"),
            ("subscribers", "a@x:A"),
            ("subscribers", "a@x:A:news"),
        ] {
            assert!(parse(&json!({ name: value })).is_err(), "{name} {value}");
        }
    }
}
