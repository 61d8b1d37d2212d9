//! Finds and removes accounts that nobody uses.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_stanza::BareJid;
use rookery_storage::kinds;

use super::prelude::*;
use super::sessions::ListSessions;
use super::user_details::CONCURRENT_READS;
use super::users::{self, DeleteUser};

/// Number of accounts that one request examines.
const PAGE_ACCOUNTS: usize = 200;
const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;

/// List a host's unused accounts, and erase them if confirmed.
///
/// Accounts that are online, banned or in `admin.accounts` are kept.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveUnusedUsers {
    /// The domain whose accounts are examined.
    host: String,
    /// An account is unused after this many days without its creation, a connection, or a message through the API.
    days: Bounded<36_500, 1>,
    /// Also take accounts for which none of these times is known, such as imported ones.
    #[serde(default)]
    include_unknown: bool,
    /// Erase the accounts. Without this, nothing is changed.
    #[serde(default)]
    confirmed: bool,
    /// Start after this localpart.
    after: Option<String>,
}

/// The unused accounts among the next 200.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct UnusedUsers {
    users: Vec<UnusedUser>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct UnusedUser {
    jid: BareAddress,
    last_used: Option<Timestamp>,
    erased: bool,
}

impl Operation for RemoveUnusedUsers {
    type Answer = UnusedUsers;
    const SPEC: OperationSpec = OperationSpec::write("remove_unused_users", "unused_users", ADMINS)
        .host_field("host")
        .command("user", "unused");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<UnusedUsers> {
        cx.node()?;
        let (accounts, next) = users::page(
            cx,
            &cx.host(&self.host)?,
            self.after.as_deref(),
            PAGE_ACCOUNTS,
        )
        .await?;
        let examined = stream::iter(accounts).map(|account| self.examine(cx, account));
        let examined: Vec<_> = examined.buffered(CONCURRENT_READS).try_collect().await?;
        let users = examined.into_iter().flatten().collect();
        Ok(UnusedUsers { users, next })
    }
}

impl RemoveUnusedUsers {
    /// Returns the account if it is unused, and erases it if that is confirmed.
    async fn examine(
        &self,
        cx: &OperationContext<'_>,
        account: BareJid,
    ) -> AdminResult<Option<UnusedUser>> {
        let age = u64::from(self.days.0) * DAY_MILLIS + crate::last_use::PRECISION_MILLIS;
        let cutoff = Some(cx.now().saturating_sub(age));
        let status = cx.accounts.status(&account).await?;
        let mut last_used = status.created.max(status.last_login).max(status.last_use);
        if last_used >= cutoff || status.ban.is_some() || cx.is_admin_account(&account) {
            return Ok(None);
        }
        let Some(stored) = cx.data.store.load_account(&account, kinds::ALL).await? else {
            return Ok(None);
        };
        last_used = last_used.max((cx.last_logout)(&stored.data)?.map(|(at, _)| at));
        if last_used >= cutoff || last_used.is_none() && !self.include_unknown {
            return Ok(None);
        }
        let sessions = cx.on_all_nodes(ListSessions::of(&account)).await?;
        if !sessions.complete()?.is_empty() {
            return Ok(None);
        }
        if self.confirmed {
            DeleteUser {
                jid: account.to_string(),
                reserve: false,
            }
            .run(cx)
            .await?;
            tracing::info!(actor = %cx.caller, %account, "erased an unused account");
        }
        Ok(Some(UnusedUser {
            jid: BareAddress(account),
            last_used: last_used.map(Timestamp::rounded),
            erased: self.confirmed,
        }))
    }
}
