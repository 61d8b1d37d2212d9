//! The key-value stores of an account.

use data_encoding::HEXLOWER_PERMISSIVE;
use rookery_import_stream::{AccountData, Contact, xml_text};
use rookery_xml::Element;

use super::Mapped;
use crate::stanza;
use crate::value::{Invalid, METADATA, Value};

const PRIVACY: &str = "jabber:iq:privacy";
/// The fields of a push registration that are imported, or that only describe the session.
const PUSH_FIELDS: &[&str] = &[
    "jid",
    "node",
    "options",
    "timestamp",
    "count",
    "client_id",
    "resource",
    "language",
    "include_payload",
];

pub(super) fn credentials(account: &Value<'_>, out: &mut Mapped) -> Result<(), Invalid> {
    out.account(AccountData::Exists);
    if account.get("disabled").is_true() {
        // Prosody's reason is a note for operators, which the user must not see.
        let since = account.get("disabled_meta").get("when").time();
        out.account(AccountData::Ban {
            reason: None,
            since: since.unwrap_or_default(),
        });
    }
    let password = account.get("password");
    if password.is_true() && password.as_str() != Some("") {
        out.account(AccountData::Password(
            password.text().ok_or("the password is not text")?,
        ));
    } else if ["stored_key", "server_key", "salt"]
        .iter()
        .any(|it| account.get(it).is_true())
    {
        out.account(scram_keys(account).ok_or("invalid SCRAM keys")?);
    }
    Ok(())
}

fn scram_keys(account: &Value<'_>) -> Option<AccountData> {
    let key = |name| HEXLOWER_PERMISSIVE.decode(account.get(name).bytes()?).ok();
    Some(AccountData::ScramKeys {
        // The salt looks like a UUID, but its text is what is hashed.
        salt: account.get("salt").bytes()?.to_vec(),
        iterations: account.get("iteration_count").text()?.parse().ok()?,
        stored_key: key("stored_key")?,
        server_key: key("server_key")?,
    })
}

pub(super) fn roster(roster: &Value<'_>, out: &mut Mapped) {
    for (jid, item) in roster.fields() {
        let subscription = item.get("subscription").as_str();
        match jid {
            METADATA => requests(item.get("pending"), out),
            // COMPAT: a roster that was last saved by Prosody 0.9.
            "pending" if subscription.is_none() => requests(item, out),
            _ if !item.is_table() => out.damage.push("a roster item is not a table"),
            _ => out.account(AccountData::Contact(Contact {
                jid: jid.to_owned(),
                name: item.get("name").text(),
                groups: item.get("groups").members().collect(),
                to: matches!(subscription, Some("to" | "both")),
                from: matches!(subscription, Some("from" | "both")),
                ask: item.get("ask").is_true(),
                approved: item.get("approved").is_true(),
            })),
        }
    }
}

fn requests(pending: &Value<'_>, out: &mut Mapped) {
    for (from, presence) in pending.fields().filter(|(_, it)| it.is_true()) {
        let xml = presence
            .is_table()
            .then(|| stanza::xml(presence))
            .transpose();
        out.try_account(xml.map(|xml| AccountData::Request {
            from: from.to_owned(),
            xml,
        }));
    }
}

pub(super) fn privacy_lists(privacy: &Value<'_>, out: &mut Mapped) {
    for (name, rules) in privacy.get("lists").fields() {
        let mut list = Element::new("list", PRIVACY).with_attribute("name", name.to_owned());
        for rule in rules.get("items").array() {
            let mut item = Element::new("item", PRIVACY);
            for name in ["type", "value", "action", "order"] {
                if let Some(value) = rule.get(name).text() {
                    item.set_attribute(name, value);
                }
            }
            for kind in ["iq", "message", "presence-in", "presence-out"] {
                if rule.get(kind).is_true() {
                    item.push(Element::new(kind, PRIVACY));
                }
            }
            list.push(item);
        }
        out.account(AccountData::PrivacyList(xml_text(&list)));
    }
}

pub(super) fn archive_preferences(preferences: &Value<'_>) -> AccountData {
    let never = preferences
        .fields()
        .filter(|(jid, it)| *jid != METADATA && !it.is_true());
    AccountData::ArchivePreferences {
        default: match preferences.get(METADATA) {
            Value::Boolean(true) => Some("always".into()),
            Value::Boolean(false) => Some("never".into()),
            other => other.text(),
        },
        always: preferences.members().collect(),
        never: never.map(|(jid, _)| jid.to_owned()).collect(),
    }
}

pub(super) fn push_registrations(registrations: &Value<'_>, out: &mut Mapped) {
    for (_, registration) in registrations.fields() {
        out.omit_unknown("push option", registration, PUSH_FIELDS);
        out.try_account(push_registration(registration));
    }
}

fn push_registration(registration: &Value<'_>) -> Result<AccountData, Invalid> {
    let options = registration.get("options");
    Ok(AccountData::Push {
        service: registration
            .get("jid")
            .text()
            .ok_or("a push registration has no service")?,
        node: registration.get("node").text(),
        options: options
            .is_true()
            .then(|| stanza::xml(options))
            .transpose()?,
        time: registration.get("timestamp").time().unwrap_or_default(),
    })
}

/// mod_lastlog2 keeps a time for each event; mod_lastlog and mod_account_activity keep one.
pub(super) fn last_activity(log: &Value<'_>) -> Option<u64> {
    let events = [log, log.get("login"), log.get("logout")];
    events
        .iter()
        .filter_map(|it| it.get("timestamp").time())
        .max()
}
