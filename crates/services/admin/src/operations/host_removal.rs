//! Removes a host while the server runs.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use rookery_delivery::{HookEvent, SessionCloseReason};
use rookery_stanza::BareJid;

use super::hosts::HostChanged;
use super::prelude::*;
use super::{host_erasure, host_remains};
use crate::hosts::PolicyChange;
use crate::rooms::RoomControl;
use crate::values::DomainName;

/// How long a removal waits for the host's sessions to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a removal takes at most to remove the occupants of the host's rooms.
const KICK_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of rooms that are emptied at a time, and of occupants that are removed from one at a time.
const CONCURRENT_KICKS: usize = 8;

/// Stop serving a host that is not in the configuration file, end its sessions and empty its rooms.
///
/// Its settings and stored tokens are deleted. Without `erase`, its other data stays in the store, and `host add` asks
/// whether to keep or erase that.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveHost {
    /// The host's domain.
    host: DomainName,
    /// Remove the host although it has accounts or sessions. An erasure always needs this.
    #[serde(default)]
    confirmed: bool,
    /// Erase all that the host owns, even if it was removed earlier. To finish an interrupted erasure, repeat it.
    #[serde(default)]
    erase: bool,
    /// The value of `next` in the previous answer.
    after: Option<String>,
}

/// The host is added or removed, unless the answer has `next`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct HostRemoval {
    /// The number of accounts that this request has erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) erased_accounts: Option<usize>,
    /// The number of rooms that this request has erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) erased_rooms: Option<usize>,
    /// Present while an erasure is unfinished: repeat the request with this as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<String>,
    #[serde(flatten)]
    pub(super) changed: HostChanged,
}

impl Operation for RemoveHost {
    type Answer = HostRemoval;
    const SPEC: OperationSpec = OperationSpec::write("remove_host", "done", ADMINS)
        .command("host", "remove")
        .message("{host} removed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostRemoval> {
        let (control, host) = (cx.host_control()?, self.host.0);
        control.reload().await?;
        // A late continuation must not erase the domain's next customer.
        if self.after.is_some() && !(self.erase && control.policy(&host).is_erasing) {
            return Err(AdminError::invalid(
                "after",
                "there is no erasure to continue",
            ));
        }
        if self.erase {
            return Box::pin(host_erasure::erase(cx, &host, self.confirmed)).await;
        }
        control.check_is_stored(&host).await?;
        if !self.confirmed {
            check_unused(cx, &host).await?;
        }
        close_sessions(cx, &host).await;
        let is_empty = match cx.rooms.as_deref() {
            Some(rooms) => {
                tokio::time::timeout(KICK_TIMEOUT, empty_rooms(rooms, &host)).await == Ok(Ok(()))
            }
            None => true,
        };
        let remains = host_remains::describe(cx, &host).await?;
        let mark = vec![PolicyChange::Removed(remains.is_some())];
        control.change_policy(&host, mark).await?;
        let mut changed = HostChanged::new(cx, &host, control.remove(&host).await?)?;
        cx.accounts
            .hooks()
            .report(HookEvent::HostRemoved(host.clone()));
        if !is_empty {
            changed
                .warnings
                .push("some occupants of the host's rooms were not told of the removal".to_owned());
        }
        changed.warnings.extend(remains.map(|remains| {
            format!("the host leaves {remains} in the store; `rookery host remove {host} --erase` erases them")
        }));
        changed
            .warnings
            .extend(host_remains::administrators_warning(cx, &host));
        Ok(HostRemoval {
            changed,
            ..HostRemoval::default()
        })
    }
}

/// Ends the sessions while the host is still served, so that other servers accept their unavailable presence. Each node
/// ends the remaining ones when it applies the removal.
pub(super) async fn close_sessions(cx: &OperationContext<'_>, host: &str) {
    let closing = async {
        while cx
            .on_all_nodes(CloseHostSessions(host.to_owned()))
            .await
            .is_ok_and(|open| open.rows.contains(&true))
        {
            tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_err() {
        tracing::debug!(host, "removing a host that may still have sessions");
    }
}

/// Asks for confirmation if the host has accounts, or sessions of anonymous users.
async fn check_unused(cx: &OperationContext<'_>, host: &str) -> AdminResult<()> {
    let consequence = if !cx.accounts.list(host, Some(""), 1).await?.is_empty() {
        format!("{host} has accounts: their sessions end, and their data stays in the store")
    } else if cx.node.is_some()
        && cx
            .on_all_nodes(HasHostSessions(host.to_owned()))
            .await?
            .rows
            .contains(&true)
    {
        format!("{host} has anonymous users: their sessions end")
    } else {
        return Ok(());
    };
    Err(AdminError::Unconfirmed { consequence })
}

/// Asks whether a node has sessions of a host.
#[derive(Serialize, Deserialize)]
pub(super) struct HasHostSessions(String);

impl NodeQuery for HasHostSessions {
    type Row = bool;
    const NAME: &'static str = "has_host_sessions";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<bool> {
        let first = node
            .sessions
            .list("", None, 1, |jid| jid.domain() == self.0);
        vec![!first.is_empty()]
    }
}

/// Ends the sessions of a host. The row says whether the node had any.
#[derive(Serialize, Deserialize)]
pub(super) struct CloseHostSessions(String);

impl NodeQuery for CloseHostSessions {
    type Row = bool;
    const NAME: &'static str = "close_host_sessions";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<bool> {
        let sessions = node
            .sessions
            .list("", None, usize::MAX, |jid| jid.domain() == self.0);
        for session in &sessions {
            session.port.close(SessionCloseReason::HostGone);
        }
        vec![!sessions.is_empty()]
    }
}

/// Removes the occupants of a host's rooms. Their clients would otherwise still show them as joined.
async fn empty_rooms(rooms: &dyn RoomControl, host: &str) -> AdminResult<()> {
    let mut after = None;
    loop {
        let page = rooms.list(Some(host), after.as_deref()).await?;
        after = page.last().cloned();
        if after.is_none() {
            return Ok(());
        }
        stream::iter(page)
            .for_each_concurrent(CONCURRENT_KICKS, |room| empty_room(rooms, room))
            .await;
    }
}

async fn empty_room(rooms: &dyn RoomControl, room: String) {
    // A room may end, and an occupant may leave, at any time.
    let occupants = rooms.show(&room).await.unwrap_or_default().occupants;
    let room = &BareJid::from_prepared(&room);
    let kick = async |nick: String| {
        let reason = Some("This service has closed.".to_owned());
        if let Err(error) = rooms.kick(room, &nick, reason).await {
            tracing::debug!(%room, %error, "an occupant of a removed host's room was not removed");
        }
    };
    stream::iter(occupants)
        .for_each_concurrent(CONCURRENT_KICKS, |occupant| kick(occupant.nick))
        .await;
}
