//! Reads the presence of sessions by probing their accounts (RFC 6121 §4.3).

use std::collections::{BTreeSet, HashMap};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_stanza::{BareJid, PresenceType, Stanza, StanzaType, ns};

use super::prelude::*;
use super::user_details::CONCURRENT_READS;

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
