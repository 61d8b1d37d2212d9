//! Deletes accounts of a domain that is not served, and removes the references to them once it is served again.
//!
//! Nothing is sent in the name of such a domain, because it may have moved to another server.

use std::time::Duration;

use futures_util::{TryStreamExt as _, stream};
use rookery_auth::DeferredRemoval;
use rookery_stanza::BareJid;
use tokio::time::{sleep, timeout};

use super::prelude::*;
use crate::executor::AdminOperations;
use crate::hosts::PolicyChange;
use crate::services::AdminServices;

const CONCURRENT_REMOVALS: usize = 16;
/// How long `add_host` waits for the deferred removals.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a node looks for served hosts with deferred removals.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Deletes an account of a domain that is not served.
pub(super) async fn delete(cx: &OperationContext<'_>, account: &BareJid) -> AdminResult<()> {
    cx.check_account(account).await?;
    let (control, host) = (cx.host_control()?, account.domain());
    if !control.policy(host).has_deferred_removals {
        control
            .change_policy(host, vec![PolicyChange::DeferredRemovals(true)])
            .await?;
    }
    cx.accounts.defer_removal(account).await?;
    cx.accounts.delete(account.as_str()).await?;
    Ok(())
}

/// Applies the deferred removals of a host that was just added. Returns a warning if some remain.
pub(super) async fn open_host(services: &AdminServices, host: &str) -> Option<String> {
    let is_open = timeout(OPEN_TIMEOUT, apply_all(services, host)).await == Ok(Ok(()));
    (!is_open).then(|| format!(
        "{host} refuses logins until the server has removed the references to its deleted accounts; `rookery host show` then has the state active"
    ))
}

impl AdminOperations {
    /// Applies the deferred removals of the served hosts. Runs until it is cancelled.
    pub async fn apply_deferred_removals(self) {
        while let Ok(control) = self.services.host_control() {
            for host in control.policies().keys() {
                if let Err(error) = apply_all(&self.services, host).await {
                    tracing::warn!(host, %error, "cannot remove the references to a host's deleted accounts; will retry");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn apply_all(services: &AdminServices, host: &str) -> AdminResult<()> {
    let control = services.host_control()?;
    let is_due = control
        .policies()
        .get(host)
        .is_some_and(|it| it.has_deferred_removals && !it.is_erasing);
    if !is_due || !services.is_host(host) {
        return Ok(());
    }
    services.check_sessions_can_end()?;
    // A node ignores the notices of a host that it does not serve yet. This empty change makes all nodes reload.
    if let Some(node) = control.change_policy(host, Vec::new()).await?.first() {
        return Err(AdminError::node_missing(*node));
    }
    apply_stored(services, host).await?;
    control
        .change_policy(host, vec![PolicyChange::DeferredRemovals(false)])
        .await
        .map(drop)
}

/// Applies the deferred removals of a host that all nodes serve.
pub(super) async fn apply_stored(services: &AdminServices, host: &str) -> AdminResult<()> {
    let removals = services
        .accounts
        .host_records(host)
        .deferred_removals()
        .await?;
    stream::iter(removals.into_iter().map(Ok))
        .try_for_each_concurrent(CONCURRENT_REMOVALS, |it| apply(services, it))
        .await
}

async fn apply(services: &AdminServices, removal: DeferredRemoval) -> AdminResult<()> {
    let account = removal.account();
    services.host(account.domain())?;
    // The account exists if its deletion was interrupted, or if another node has opened the host meanwhile.
    if !services.data.store.account_exists(&account).await? {
        services.accounts.apply_removal(&removal).await?;
        services.end_sessions(&account).await?;
    }
    let records = services.accounts.host_records(account.domain());
    Ok(records.forget_removal(&removal).await?)
}
