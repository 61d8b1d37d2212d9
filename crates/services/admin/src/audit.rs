//! The audit log: one line for each request, with its fields but without secrets and users' text.
//!
//! The request's schema decides which values are logged, so a new field needs no change here. A plain string is redacted,
//! unless it is one of [`NAMING_FIELDS`] or has `#[schemars(extend("x-audit" = true))]`.

use rookery_stanza::{Stanza, ns};
use rookery_xml::{StreamNamespaces, XmlLimits};
use serde_json::{Value, json};

use crate::access::{AdminCaller, AdminRole};
use crate::error::{AdminError, AdminResult};
use crate::fields::to_text;
use crate::operation::{AnyOperation, JsonFields, OperationSpec};
use crate::operations::{AuditEntry, MAX_USERS_PER_BATCH};
use crate::services::AdminServices;
use crate::values::Timestamp;

/// The plain strings that name an object.
const NAMING_FIELDS: [&str; 18] = [
    "group",
    "jid",
    "host",
    "domain",
    "node",
    "from",
    "to",
    "user",
    "contact",
    "nick",
    "affiliation",
    "id",
    "after",
    "owner",
    "role",
    "device",
    "room",
    "events",
];
/// The formats of strings that hold neither secrets nor text.
const PLAIN_FORMATS: [&str; 5] = ["jid", "bare-jid", "domain", "date-time", "ip"];
/// An `OPTION=VALUE` is redacted if its name has one of these parts.
const PRIVATE_OPTIONS: [&str; 8] = [
    "secret", "pass", "key", "token", "name", "desc", "subject", "url",
];
/// Options of rooms whose values are choices or JIDs. Of other options, only numbers and booleans are logged.
const PLAIN_OPTIONS: [&str; 7] = [
    "whois",
    "allowpm",
    "presencebroadcast",
    "getmemberlist",
    "roomadmins",
    "roomowners",
    "maxusers",
];
/// Number of entries that a node remembers.
const MAX_ENTRIES: usize = 1000;
const REDACTED: &str = "(redacted)";
/// Maximum characters of one value.
const MAX_VALUE_CHARS: usize = 256;
/// How many of the last characters of a file's token are logged. The whole token would allow a download.
const FILE_TOKEN_CHARS: usize = 8;

/// Describes the fields of a request.
pub(crate) fn subject(operation: AnyOperation, fields: &JsonFields) -> String {
    let schema = operation.inline_request_schema();
    let known = schema.get("properties").and_then(Value::as_object);
    let described = known.into_iter().flatten().filter_map(|(name, schema)| {
        let value = fields.get(name).filter(|it| !it.is_null())?;
        let items = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        let schema = schema.get("items").unwrap_or(schema);
        // The cursor of a list of files is a file's token.
        let is_file = operation.spec.name == "list_files" && name == "after";
        let kind = if is_file { "file" } else { name.as_str() };
        let describe = |it| {
            let text = describe(kind, schema, it).unwrap_or_else(|| REDACTED.to_owned());
            text.chars().take(MAX_VALUE_CHARS).collect::<String>()
        };
        let mut texts: Vec<_> = items
            .iter()
            .take(MAX_USERS_PER_BATCH)
            .map(describe)
            .collect();
        texts.dedup();
        let text = texts.join(" ");
        (!items.is_empty()).then(|| match name.as_str() {
            "jid" => text,
            "users" => format!("{} accounts: {text}", items.len()),
            _ => format!("{name} {text}"),
        })
    });
    described.collect::<Vec<_>>().join(", ")
}

/// Describes a value, or an item of a list. Returns `None` if it is redacted.
fn describe(name: &str, schema: &Value, value: &Value) -> Option<String> {
    let format = schema.get("format").and_then(Value::as_str);
    let kind = schema.pointer("/type/0").or_else(|| schema.get("type"));
    match (name, value) {
        _ if matches!(format, Some("password" | "pem")) => None,
        (_, Value::Object(fields)) => fields.get("jid")?.as_str().map(str::to_owned),
        (_, Value::Bool(_) | Value::Number(_)) => (kind? != "string").then(|| to_text(value)),
        ("options", Value::String(text)) => describe_option(text),
        ("xml", Value::String(text)) => describe_stanza(text),
        ("file", Value::String(text)) => {
            let token = text.rsplit("/upload/").next()?.split('/').next()?;
            Some(format!(
                "...{}",
                token.get(token.len().saturating_sub(FILE_TOKEN_CHARS)..)?
            ))
        }
        (_, Value::String(text)) => (NAMING_FIELDS.contains(&name)
            || format.is_some_and(|it| PLAIN_FORMATS.contains(&it))
            || schema.get("x-audit") == Some(&Value::Bool(true))
            || is_choice(schema, value))
        .then(|| text.clone()),
        _ => None,
    }
}

/// Whether the schema lists the value as a variant of an enum.
fn is_choice(schema: &Value, value: &Value) -> bool {
    let list = |key| {
        schema
            .get(key)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    list("enum")
        .chain(schema.get("const"))
        .any(|it| it == value)
        || list("oneOf")
            .chain(list("anyOf"))
            .any(|it| is_choice(it, value))
}

fn describe_option(option: &str) -> Option<String> {
    let (name, value) = option.split_once('=')?;
    let is_private = PRIVATE_OPTIONS
        .iter()
        .any(|it| name.to_lowercase().contains(it));
    let is_plain = matches!(value, "" | "true" | "false" | "0" | "1")
        || !is_private && value.parse::<u64>().is_ok()
        || PLAIN_OPTIONS.iter().any(|it| name.ends_with(it));
    Some(format!(
        "{name}={}",
        if is_plain { value } else { REDACTED }
    ))
}

/// Names the type, the recipient and the payloads of a stanza.
fn describe_stanza(xml: &str) -> Option<String> {
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    let stanza = Stanza::parse(
        xml.trim().to_owned().into(),
        &namespaces,
        &XmlLimits::default(),
    )
    .ok()?;
    let mut words = vec![stanza.kind.name().to_owned()];
    words.extend(stanza.kind.type_name().map(str::to_owned));
    words.extend(stanza.to.iter().map(|to| format!("to {to}")));
    words.extend(
        stanza
            .names()
            .iter()
            .map(|it| format!("{{{}}}{}", it.namespace(), it.name())),
    );
    Some(words.join(" "))
}

/// Logs a request that has ended, and remembers it for the console.
pub(crate) fn write(
    services: &AdminServices,
    caller: &AdminCaller,
    spec: &OperationSpec,
    subject: &str,
    result: &AdminResult<JsonFields>,
) {
    let outcome = match result {
        Ok(_) => "done",
        Err(AdminError::Refused { .. }) => "refused",
        Err(AdminError::Forbidden { .. }) => "forbidden",
        Err(AdminError::Unconfirmed { .. }) => "unconfirmed",
        Err(AdminError::Failed { .. } | AdminError::Busy { .. } | AdminError::NoServer) => "failed",
    };
    let code = result.as_ref().err().map(|it| to_text(&json!(it.code())));
    let id = result.as_ref().ok().and_then(|it| it.get("id")?.as_str());
    let id = id.filter(|it| !it.is_empty() && it.len() <= MAX_VALUE_CHARS);
    let (operation, token_host) = (spec.name, &caller.host);
    // Reads that a viewer may not make return users' private data, and are audited like changes.
    let is_private = spec.host_field.is_some() && !spec.roles.contains(&AdminRole::Viewer);
    if (spec.is_mutating || is_private) && operation != "list_audit_entries" {
        if let Some(node) = &services.node {
            let mut entries = node.console.audit.lock();
            entries.truncate(MAX_ENTRIES - 1);
            entries.push_front(AuditEntry {
                time: Timestamp(services.now()),
                actor: caller.to_string(),
                operation: operation.to_owned(),
                subject: subject.chars().take(MAX_VALUE_CHARS).collect(),
                outcome: outcome.to_owned(),
                token_host: token_host.clone(),
            });
        }
        tracing::info!(target: "rookery_admin::executor", actor = %caller, operation, subject, outcome, code, id, token_host, "administration request");
    } else {
        tracing::debug!(target: "rookery_admin::executor", actor = %caller, operation, subject, outcome, code, token_host, "administration request");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_what_changes() {
        for (name, fields, expected) in [
            (
                "ban_user",
                r#"{"jid": "a@b", "hours": 2, "reason": "x"}"#,
                "a@b, reason (redacted), hours 2",
            ),
            (
                "add_user",
                r#"{"password": 1234, "unknown": 5}"#,
                "password (redacted)",
            ),
            (
                "list_files",
                r#"{"after": "0123456789ab"}"#,
                "after ...456789ab",
            ),
            ("create_room", r#"{"owner": "a@b"}"#, "owner a@b"),
            (
                "configure_host",
                r#"{"options": ["registration=true"]}"#,
                "options registration=true",
            ),
            (
                "configure_room",
                r#"{"options": ["roomsecret=1234", "new=text", "whois=anyone"]}"#,
                "options roomsecret=(redacted) new=(redacted) whois=anyone",
            ),
            (
                "delete_file",
                r#"{"file": "https://b/upload/0123456789ab/diary.txt"}"#,
                "file ...456789ab",
            ),
            (
                "import_users",
                r#"{"users": [{"jid": "a@b", "password": "x"}]}"#,
                "1 accounts: a@b",
            ),
            (
                "send_stanza",
                r#"{"xml": "<iq type='set' id='1' to='a@b'><query xmlns='urn:xmpp:mam:2'>x</query></iq>"}"#,
                "xml iq set to a@b {urn:xmpp:mam:2}query",
            ),
        ] {
            let operation = AnyOperation::named(name).unwrap();
            assert_eq!(
                subject(operation, &serde_json::from_str(fields).unwrap()),
                expected
            );
        }
    }

    #[test]
    fn no_operation_logs_secrets_or_text() {
        let names = "password secret key certificate token url body subject reason xml options users groups";
        for value in [
            json!("private"),
            json!(["private"]),
            json!({"a": "private"}),
        ] {
            let fields = names
                .split(' ')
                .map(|it| (it.to_owned(), value.clone()))
                .collect();
            for operation in AnyOperation::all() {
                assert!(
                    !subject(operation, &fields).contains("private"),
                    "{}",
                    operation.spec.name
                );
            }
        }
    }
}
