//! Shows since when an account is offline, and how many messages wait for it. Both cost less than `show_user`.

use rookery_stanza::BareJid;

use super::prelude::*;

/// The kind of the record that [`LastLogoutReader`](crate::LastLogoutReader) decodes.
const LAST_ACTIVITY: &str = "last_activity";

/// Show when an account last went offline.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowLastLogout {
    /// The account's JID.
    jid: BareAddress,
}

/// An account's last unavailable presence (XEP-0012). The fields are null if it has never gone offline.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct LastLogout {
    last_logout: Option<Timestamp>,
    status: Option<String>,
}

impl Operation for ShowLastLogout {
    type Answer = LastLogout;
    const SPEC: OperationSpec = OperationSpec::read("show_last_logout", "last_logout", VIEWERS)
        .host_field("jid")
        .command("user", "last-logout");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<LastLogout> {
        cx.check_account(&self.jid.0).await?;
        let records = cx
            .data
            .store
            .read_data(&self.jid.0, LAST_ACTIVITY, None)
            .await?;
        let (at, status) = (cx.last_logout)(&records)?.unzip();
        Ok(LastLogout {
            last_logout: at.map(Timestamp::rounded),
            status,
        })
    }
}

/// Count an account's offline messages, including those of the rooms that it subscribes to.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CountOfflineMessages {
    /// The account's JID.
    jid: BareAddress,
}

/// The messages that no client of an account has confirmed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct OfflineCount {
    messages: u64,
}

impl Operation for CountOfflineMessages {
    type Answer = OfflineCount;
    const SPEC: OperationSpec =
        OperationSpec::read("count_offline_messages", "offline_count", VIEWERS)
            .host_field("jid")
            .command("user", "offline-count");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<OfflineCount> {
        cx.check_account(&self.jid.0).await?;
        let messages = offline_messages(cx, &self.jid.0).await?;
        Ok(OfflineCount { messages })
    }
}

pub(super) async fn offline_messages(
    cx: &OperationContext<'_>,
    account: &BareJid,
) -> AdminResult<u64> {
    let in_rooms = match &cx.user_rooms {
        Some(rooms) => rooms.pending_messages(account).await?,
        None => 0,
    };
    // A connected client gets the rooms' messages at once, but its positions are stored with a delay.
    let is_connected = in_rooms > 0 && super::sessions::is_connected(cx, account).await;
    Ok(cx.data.log.tail(account).await?.owed + if is_connected { 0 } else { in_rooms })
}
