//! Exports a host, by joining the exports of its accounts, rooms and pubsub service.

use std::time::Duration;

use rookery_auth::HostMessageKind;
use rookery_stanza::BareJid;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::host_remains as remains;
use super::prelude::*;
use crate::operation::{AnyOperation, JsonFields, to_fields};
use crate::values::DomainName;

/// A page ends once it has this size, or has taken this time.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_TIME: Duration = Duration::from_secs(10);

/// Export a host's settings, accounts, rooms and pubsub nodes.
///
/// Passwords, tokens, invitations and the content of uploaded files are left out.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportHost {
    /// The host's domain.
    host: DomainName,
    /// The value of `next` in the previous page.
    after: Option<String>,
    /// The maximum number of parts in a page.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of a host's data. Each part has a `jid`, and one JID may have several consecutive parts.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct HostExport {
    /// On the first page: the answer of `show_host`, with `reserved_names`, `groups`, `motd` and `welcome`.
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<JsonFields>,
    /// Pages of `export_user`.
    users: Vec<JsonFields>,
    /// Pages of `export_room`.
    rooms: Vec<JsonFields>,
    /// Pages of `export_pubsub`.
    pubsub: Vec<JsonFields>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// The next part of an export. As text, it is `JID` or `JID/AFTER`.
struct Cursor {
    entity: BareJid,
    /// The cursor within the entity's own export.
    after: Option<String>,
}

impl Operation for ExportHost {
    type Answer = HostExport;
    const SPEC: OperationSpec = OperationSpec::read("export_host", "host_export", ADMINS)
        .host_field("host")
        .command("host", "export");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostExport> {
        let (host, mut export) = (&self.host.0, HostExport::default());
        let start = cx.host(host)?;
        let mut cursor = if let Some(text) = &self.after {
            Some(Cursor::parse(cx, host, text).await?)
        } else {
            export.host = Some(settings(cx, host).await?);
            Cursor::following(cx, host, &start).await?
        };
        let (deadline, mut bytes) = (Instant::now() + PAGE_TIME, 0);
        for _ in 0..self.limit.count() {
            let Some(Cursor { entity, after }) = cursor.take() else {
                break;
            };
            let (operation, parts) = match entity.local() {
                Some(_) if entity.domain() == host => ("export_user", &mut export.users),
                Some(_) => ("export_room", &mut export.rooms),
                None => ("export_pubsub", &mut export.pubsub),
            };
            let mut part = to_fields(&json!({ "jid": entity.as_str() }))?;
            match call(
                cx,
                operation,
                json!({ "jid": entity.as_str(), "after": after }),
            )
            .await
            {
                Err(_) if !cx.data.store.account_exists(&entity).await? => {}
                page => part.extend(page?),
            }
            cursor = match part.shift_remove("next") {
                Some(Value::String(next)) => Some(Cursor {
                    entity,
                    after: Some(next),
                }),
                _ => Cursor::following(cx, host, &entity).await?,
            };
            part.retain(|_, value| !value.as_array().is_some_and(Vec::is_empty));
            if part.len() > 1 {
                bytes += serde_json::to_vec(&part)?.len();
                parts.push(part);
            }
            if bytes >= PAGE_BYTES || Instant::now() >= deadline {
                break;
            }
        }
        export.next = cursor.map(|Cursor { entity, after }| match after {
            Some(after) => format!("{entity}/{after}"),
            None => entity.to_string(),
        });
        Ok(export)
    }
}

impl Cursor {
    /// Refuses the cursor of another host's export.
    async fn parse(cx: &OperationContext<'_>, host: &str, text: &str) -> AdminResult<Self> {
        let (jid, after) = text
            .split_once('/')
            .map_or((text, None), |(jid, after)| (jid, Some(after.to_owned())));
        let (rooms, pubsub) = (
            remains::room_domain(cx, host)?,
            remains::pubsub(cx, host).await?,
        );
        let is_own = |it: &BareJid| match it.local() {
            Some(_) => it.domain() == host || Some(it.domain()) == rooms.as_deref(),
            None => Some(it) == pubsub.as_ref(),
        };
        let entity = BareJid::parse(jid).ok().filter(is_own);
        let entity = entity.ok_or_else(|| {
            AdminError::invalid("after", "is not the `next` of this host's export")
        })?;
        Ok(Self { entity, after })
    }

    /// Finds the entity after `last`, in the order: host, accounts, rooms, pubsub service.
    async fn following(
        cx: &OperationContext<'_>,
        host: &str,
        last: &BareJid,
    ) -> AdminResult<Option<Self>> {
        let (mut found, mut after) = (None, last.local().unwrap_or_default());
        if last.domain() == host {
            found = remains::accounts(cx, host, after, 1).await?.pop();
            after = "";
        } else if last.local().is_none() {
            return Ok(None);
        }
        if found.is_none() {
            found = remains::rooms(cx, host, after, 1).await?.pop();
        }
        if found.is_none() {
            found = remains::pubsub(cx, host).await?;
        }
        Ok(found.map(|entity| Self {
            entity,
            after: None,
        }))
    }
}

async fn settings(cx: &OperationContext<'_>, host: &str) -> AdminResult<JsonFields> {
    let mut fields = call(cx, "show_host", json!({ "host": host })).await?;
    let records = cx.accounts.host_records(host);
    let names = records
        .reservations()
        .await?
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    fields.insert("reserved_names".to_owned(), names);
    let deleted = records.deleted_names("", usize::MAX).await?.into_iter();
    let deleted = deleted.map(|(name, _)| name).collect();
    fields.insert("deleted_names".to_owned(), deleted);
    let groups = records.groups().await?.into_iter().map(|(name, group)| {
        let members = group
            .members
            .into_iter()
            .map(|(jid, name)| json!({ "jid": jid.as_str(), "name": name }));
        json!({
            "group": name,
            "label": group.options.label,
            "sees": group.options.sees,
            "everyone": group.options.has_everyone,
            "members": members.collect::<Value>(),
        })
    });
    fields.insert("groups".to_owned(), groups.collect());
    for (name, kind) in [
        ("motd", HostMessageKind::Motd),
        ("welcome", HostMessageKind::Welcome),
    ] {
        let message = records.message(kind).await?;
        let message = message.map(|it| json!({ "subject": it.subject, "body": it.body }));
        fields.insert(name.to_owned(), message.into());
    }
    Ok(fields)
}

/// Runs another operation, without checking the caller's access again.
async fn call(cx: &OperationContext<'_>, name: &str, request: Value) -> AdminResult<JsonFields> {
    let operation = AnyOperation::named(name)
        .ok_or_else(|| AdminError::failed(format!("bug: there is no operation {name}")))?;
    let mut answer = (operation.run)(cx, to_fields(&request)?).await?;
    answer.shift_remove("answer");
    Ok(answer)
}
