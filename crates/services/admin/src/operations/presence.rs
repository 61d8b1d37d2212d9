//! Reads the presence of sessions by probing their accounts (RFC 6121 §4.3), and sets it.

use std::collections::{BTreeSet, HashMap};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_delivery::{SenderCredit, StanzaAndByteCount};
use rookery_stanza::{BareJid, PresenceType, Stanza, StanzaType, ns};
use rookery_xml::Element;

use super::prelude::*;
use super::user_details::CONCURRENT_READS;
use crate::error::ErrorCode;

const MAX_STATUS_BYTES: usize = 1024;

/// The presence of an available session (RFC 6121 §4.7.2).
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct SessionPresence {
    /// `available`, `away`, `chat`, `dnd` or `xa`.
    show: String,
    status: Option<String>,
    priority: i8,
}

/// Reads the presence of the accounts' available sessions, by full JID.
pub(super) async fn of_accounts(
    cx: &OperationContext<'_>,
    accounts: BTreeSet<BareJid>,
) -> AdminResult<HashMap<String, SessionPresence>> {
    let probes = stream::iter(accounts).map(|account| probe(cx, account));
    let answers = probes
        .buffer_unordered(CONCURRENT_READS)
        .try_concat()
        .await?;
    Ok(answers.iter().filter_map(parse).collect())
}

async fn probe(cx: &OperationContext<'_>, account: BareJid) -> AdminResult<Vec<Stanza>> {
    let probe = Stanza::presence(PresenceType::Probe).with_to(account.to_jid());
    match cx.send_as(&account, vec![probe]).await {
        // The account is anonymous, or has just been deleted.
        Err(AdminError::Refused { .. }) => Ok(Vec::new()),
        answers => answers,
    }
}

fn parse(stanza: &Stanza) -> Option<(String, SessionPresence)> {
    let is_available = stanza.kind == StanzaType::Presence(PresenceType::Available);
    let from = stanza.from.as_ref().filter(|_| is_available)?;
    let text = |name| Some(stanza.child(name, ns::CLIENT).ok()??.text().into_owned());
    let presence = SessionPresence {
        show: text("show").unwrap_or_else(|| "available".to_owned()),
        status: text("status"),
        priority: text("priority")
            .and_then(|it| it.trim().parse().ok())
            .unwrap_or(0),
    };
    Some((from.to_string(), presence))
}

/// Set the presence of a session, as if its client had sent it. It lasts until the client sends its own.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetPresence {
    /// The session's full JID.
    jid: AnyAddress,
    /// `available`, `away`, `chat`, `dnd`, `xa` or `unavailable`.
    show: String,
    /// The status text.
    status: Option<String>,
    /// The priority; 0 by default.
    priority: Option<i8>,
}

impl Operation for SetPresence {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("set_presence", "done", ADMINS)
        .host_field("jid")
        .command("session", "presence")
        .message("presence of {jid} set");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        if !["available", "away", "chat", "dnd", "xa", "unavailable"].contains(&&*self.show) {
            return Err(AdminError::invalid(
                "show",
                "must be available, away, chat, dnd, xa or unavailable",
            ));
        }
        if (self.status.as_ref())
            .is_some_and(|it| it.len() > MAX_STATUS_BYTES || !rookery_xml::is_xml_text(it))
        {
            let problem =
                format!("must have at most {MAX_STATUS_BYTES} bytes, and no control characters");
            return Err(AdminError::invalid("status", problem));
        }
        let submitted = cx.on_all_nodes(self).await?;
        if submitted.rows.contains(&true) {
            return Ok(Done {});
        }
        Err(match submitted.complete()?.first() {
            Some(_) => AdminError::failed("the server is busy; try again"),
            None => ErrorCode::NotFound.refuse("there is no such session"),
        })
    }
}

impl NodeQuery for SetPresence {
    /// Whether the session's account has taken the presence.
    type Row = bool;
    const NAME: &'static str = "set_presence";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<bool> {
        let Some(key) = node.sessions.key(&self.jid.0) else {
            return Vec::new();
        };
        let (kind, show) = match &*self.show {
            "unavailable" => (PresenceType::Unavailable, None),
            "available" => (PresenceType::Available, None),
            show => (PresenceType::Available, Some(show.to_owned())),
        };
        let mut presence = Stanza::presence(kind).with_from(key.jid.clone());
        let priority = self.priority.map(|it| it.to_string());
        for (name, text) in [
            ("show", show),
            ("status", self.status.clone()),
            ("priority", priority),
        ] {
            if let Some(text) = text {
                presence.append(Element::new(name, ns::CLIENT).with_text(text));
            }
        }
        let load = StanzaAndByteCount {
            stanzas: 1,
            bytes: presence.size(),
        };
        let permit =
            SenderCredit::new(load).take(load, rookery_lifecycle::Clock::system().now().into_std());
        vec![node.homes.submit(&key, vec![presence], permit).is_ok()]
    }
}
