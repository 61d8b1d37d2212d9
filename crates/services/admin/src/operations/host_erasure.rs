//! Erases a host with all that it owns.
//!
//! A stored mark closes the host until the erasure is finished. Each request erases what it still finds, so an erasure
//! continues on any node after a crash.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_delivery::HookEvent;
use rookery_stanza::BareJid;
use tokio::time::{Instant, sleep, timeout};

use super::host_policy::KnowsHostPolicies;
use super::host_remains as remains;
use super::host_removal::{HostRemoval, close_sessions};
use super::prelude::*;
use super::trace::DiscardTrace;
use super::users::DeleteUser;
use crate::error::ErrorCode;
use crate::hosts::{HostState, PendingNodes, PolicyChange};

/// Number of accounts or rooms that are erased at a time.
const BATCH: usize = 32;
/// A request begins no further batch after this time.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// How long the host stays served for its last stanzas to other servers.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// One request's part of an erasure.
struct Erasure<'a> {
    cx: &'a OperationContext<'a>,
    host: &'a str,
    deadline: Instant,
    accounts: usize,
    rooms: usize,
    warnings: Vec<String>,
}

/// Begins or continues an erasure.
pub(super) async fn erase(
    cx: &OperationContext<'_>,
    host: &str,
    is_confirmed: bool,
) -> AdminResult<HostRemoval> {
    let is_stored = check_erasable(cx, host).await?;
    if !is_confirmed {
        let consequence = format!(
            "this erases {host} with all its accounts, messages, rooms, files and tokens, and cannot be undone"
        );
        return Err(AdminError::Unconfirmed { consequence });
    }
    Box::pin(erase_part(cx, host, is_stored)).await
}

/// Begins or continues the erasure of a domain that is about to be added.
pub(super) async fn erase_remains(
    cx: &OperationContext<'_>,
    host: &str,
) -> AdminResult<HostRemoval> {
    if check_erasable(cx, host).await? {
        return Err(ErrorCode::HostExists.refuse(format!("another request has added {host}")));
    }
    Box::pin(erase_part(cx, host, false)).await
}

async fn erase_part(
    cx: &OperationContext<'_>,
    host: &str,
    is_stored: bool,
) -> AdminResult<HostRemoval> {
    cx.check_sessions_can_end()?;
    // The mark cannot be undone, so set it only if every node answers.
    if cx.node.is_some() {
        cx.on_all_nodes(KnowsHostPolicies).await?.complete()?;
    }
    let mark = vec![PolicyChange::Erasing(true)];
    require_all_nodes(cx.host_control()?.change_policy(host, mark).await?)?;
    let deadline = Instant::now() + REQUEST_TIME;
    let mut erasure = Erasure {
        cx,
        host,
        deadline,
        accounts: 0,
        rooms: 0,
        warnings: Vec::new(),
    };
    let is_finished = erasure.run(is_stored).await?;
    Ok(HostRemoval {
        erased_accounts: Some(erasure.accounts),
        erased_rooms: Some(erasure.rooms),
        next: (!is_finished).then(|| "erasing".to_owned()),
        changed: super::hosts::HostChanged {
            warnings: erasure.warnings,
        },
    })
}

/// Fails unless the domain is a stored host, or a former host with remains. Returns whether it is a stored host.
async fn check_erasable(cx: &OperationContext<'_>, host: &str) -> AdminResult<bool> {
    let control = cx.host_control()?;
    let error = match control.check_is_stored(host).await {
        Ok(()) if control.is_reserved(host) => {
            AdminError::refused(format!("the configuration gives {host} to a service"))
        }
        Ok(()) => return Ok(true),
        Err(error) => error,
    };
    let policy = control.policy(host);
    let is_former_host = matches!(error, AdminError::Refused { .. })
        && !cx.all_domains.contains(host)
        && !control.is_reserved(host)
        && (policy.state() != HostState::Active
            || remains::describe_all(cx, host).await?.is_some());
    if is_former_host {
        Ok(false)
    } else {
        Err(error)
    }
}

fn require_all_nodes(pending: PendingNodes) -> AdminResult<()> {
    pending
        .first()
        .map_or(Ok(()), |node| Err(AdminError::node_missing(*node)))
}

impl Erasure<'_> {
    /// Returns whether the erasure is finished.
    async fn run(&mut self, is_stored: bool) -> AdminResult<bool> {
        let (cx, host) = (self.cx, self.host);
        // Contacts, occupants and other servers can be told only while the host is served.
        if cx.is_host(host) && cx.node.is_some() {
            close_sessions(cx, host).await;
            if !self.erase_entities().await? {
                return Ok(false);
            }
            // A crash may have interrupted the notices of accounts that are already deleted.
            super::unserved_accounts::apply_stored(cx, host).await?;
            self.flush_federation().await;
        }
        self.check_is_marked().await?;
        let pending = cx.host_control()?.remove(host).await?;
        if is_stored {
            cx.accounts
                .hooks()
                .report(HookEvent::HostRemoved(host.to_owned()));
        }
        require_all_nodes(pending)?;
        if !self.erase_entities().await? {
            return Ok(false);
        }
        self.finish().await.map(|()| true)
    }

    /// Erases rooms, and then accounts. Returns false if the request's time ends first.
    async fn erase_entities(&mut self) -> AdminResult<bool> {
        let (cx, host) = (self.cx, self.host);
        let mut last_room = String::new();
        loop {
            let rooms = remains::rooms(cx, host, &last_room, BATCH).await?;
            let accounts = remains::accounts(cx, host, "", BATCH).await?;
            self.check_is_marked().await?;
            // All results are awaited, because a cancelled deletion would not notify the account's contacts.
            if let Some(last) = rooms.last() {
                last.local().unwrap_or_default().clone_into(&mut last_room);
                self.rooms +=
                    count(join_all(rooms.into_iter().map(|it| erase_room(cx, it))).await)?;
            } else if accounts.is_empty() {
                return Ok(true);
            } else {
                self.accounts +=
                    count(join_all(accounts.into_iter().map(|it| erase_account(cx, it))).await)?;
            }
            if Instant::now() >= self.deadline {
                return Ok(false);
            }
        }
    }

    /// Stops a request that a concurrent one has overtaken, since the domain may have a new customer by now.
    async fn check_is_marked(&self) -> AdminResult<()> {
        let control = self.cx.host_control()?;
        control.reload().await?;
        if control.policy(self.host).is_erasing {
            return Ok(());
        }
        Err(ErrorCode::HostNotFound.refuse("another request has finished the erasure"))
    }

    /// Waits for the host's stanzas to other servers, which accept them only from a served domain.
    async fn flush_federation(&mut self) {
        let flushed = async {
            let mut is_waiting = true;
            while is_waiting {
                sleep(FLUSH_POLL_INTERVAL).await;
                let asked = self
                    .cx
                    .on_all_nodes(HasQueuedStanzas(self.host.to_owned()))
                    .await;
                is_waiting = asked.is_ok_and(|it| it.rows.contains(&true));
            }
        };
        if timeout(FLUSH_TIMEOUT, flushed).await.is_err() {
            self.warnings.push(
                "some other servers were not told that the host's accounts are deleted".to_owned(),
            );
        }
    }

    /// Erases the pubsub service, the host's own files, records and tokens, and removes the mark.
    async fn finish(&mut self) -> AdminResult<()> {
        let (cx, host, control) = (self.cx, self.host, self.cx.host_control()?);
        if let Some(service) = remains::pubsub(cx, host).await? {
            erase_stored(cx, &service).await?;
        }
        if let Some(files) = &cx.files {
            files
                .remove_host_files(&*cx.data.store, &BareJid::from_prepared(host))
                .await?;
        }
        let has_deferred =
            remains::has_entity(cx, host).await? && cx.accounts.host_records(host).erase().await?;
        let tokens = remains::tokens(cx, host)?;
        if !tokens.is_empty() {
            control.revoke_tokens(tokens).await?;
        }
        if cx.node.is_some() {
            cx.on_all_nodes(ForgetHost(host.to_owned()))
                .await?
                .complete()?;
        }
        let mut done = vec![
            PolicyChange::DeferredRemovals(has_deferred),
            PolicyChange::Removed(false),
            PolicyChange::Erasing(false),
        ];
        // The domain's next customer may have the same directory. Only a running server has loaded those.
        if cx.node.is_none() || cx.accounts.has_token_directory() {
            let at = cx.accounts.next_token_second().await;
            done.push(PolicyChange::ErasedAt(at));
        }
        control.change_policy(host, done).await?;
        if has_deferred {
            self.warnings.push(format!(
                "{host} may have moved to another server, so its users keep their subscriptions and affiliations at other hosts until it is added here again"
            ));
        }
        self.warnings
            .extend(remains::administrators_warning(cx, host));
        Ok(())
    }
}

/// Counts the erased entities. One that has vanished meanwhile is no error.
fn count(results: Vec<AdminResult<()>>) -> AdminResult<usize> {
    let counts = results.into_iter().map(|result| match result {
        Err(AdminError::Refused {
            code: ErrorCode::AccountNotFound | ErrorCode::RoomNotFound,
            ..
        }) => Ok(0),
        other => other.map(|()| 1),
    });
    counts.sum()
}

async fn erase_room(cx: &OperationContext<'_>, room: BareJid) -> AdminResult<()> {
    if cx.all_domains.contains(room.domain()) {
        let reason = Some("This service has closed.".to_owned());
        return cx.rooms()?.destroy(room.as_str(), reason).await;
    }
    erase_stored(cx, &room).await
}

async fn erase_account(cx: &OperationContext<'_>, account: BareJid) -> AdminResult<()> {
    // After a crash, nothing would lead to the messages of a deleted account.
    cx.data.log.erase(&account).await?;
    if cx.is_host(account.domain()) {
        // A crash may come between the deletion and the notices to the contacts.
        cx.accounts.defer_removal(&account).await?;
        let deletion = DeleteUser {
            jid: account.to_string(),
            reserve: false,
        };
        deletion.run(cx).await?;
        let records = cx.accounts.host_records(account.domain());
        let deferred = records.deferred_removals().await?;
        if let Some(removal) = deferred.iter().find(|it| it.account() == account) {
            records.forget_removal(removal).await?;
        }
        return Ok(());
    }
    if cx.accounts.is_referenced(&account).await? {
        cx.accounts.defer_removal(&account).await?;
    }
    cx.accounts.delete(account.as_str()).await?;
    drop(cx.on_all_nodes(DiscardTrace(BareAddress(account))).await);
    Ok(())
}

/// Erases a room or a service that has no home, because its domain is not served.
async fn erase_stored(cx: &OperationContext<'_>, entity: &BareJid) -> AdminResult<()> {
    cx.data.log.erase(entity).await?;
    cx.data.store.delete_account(entity).await?;
    Ok(())
}

/// Asks whether a node has stanzas of a host or its rooms for other servers.
#[derive(Serialize, Deserialize)]
pub(super) struct HasQueuedStanzas(String);

impl NodeQuery for HasQueuedStanzas {
    type Row = bool;
    const NAME: &'static str = "has_queued_stanzas";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<bool> {
        let is_own =
            |local: &str| local == self.0 || local.strip_prefix("conference.") == Some(&self.0);
        let mut streams = node.streams.iter().flat_map(|it| it.list(node.id, None));
        vec![streams.any(|it| it.waiting > 0 && it.host.as_deref().is_some_and(is_own))]
    }
}

/// Drops a node's failed logins and cached login messages of a host.
#[derive(Serialize, Deserialize)]
pub(super) struct ForgetHost(String);

impl NodeQuery for ForgetHost {
    type Row = ();
    const NAME: &'static str = "forget_host";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<()> {
        node.failed_logins.remove_host(&self.0);
        node.login_messages.invalidate_cache();
        Vec::new()
    }
}
