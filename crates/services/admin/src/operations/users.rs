//! Creates, lists and deletes accounts, and changes their passwords.

use std::num::NonZeroU32;

use rookery_auth::{AccountError, NewAccount};
use rookery_stanza::BareJid;

use super::failed_logins::DiscardFailedLogins;
use super::prelude::*;
use super::trace::DiscardTrace;
use crate::values::{DomainName, Secret};

/// The maximum number of accounts in one import and in one page.
pub const MAX_USERS_PER_BATCH: usize = 512;

/// Create an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddUser {
    /// The account's JID.
    pub jid: String,
    /// The account's password.
    pub password: Secret,
}

/// An account to import.
pub type NewUser = AddUser;

impl Operation for AddUser {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("add_user", "done", ADMINS)
        .host_field("jid")
        .message("{jid} created");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.accounts.create(&self.jid, self.password.0).await?;
        Ok(Done {})
    }
}

/// Erase an account and all that is stored for it, and end its sessions.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteUser {
    /// The account's JID.
    pub jid: String,
    /// Reserve the name, so that not even an operator or a directory can use it again.
    #[serde(default)]
    pub reserve: bool,
}

impl Operation for DeleteUser {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("delete_user", "done", ADMINS)
        .host_field("jid")
        .command("user", "delete")
        .message("{jid} removed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.check_sessions_can_end()?;
        let account = BareJid::parse(&self.jid).map_err(AccountError::from)?;
        cx.accounts.check_deletable(&account).await?;
        if self.reserve {
            cx.check_account(&account).await?;
            cx.accounts
                .host_records(account.domain())
                .reserve(&account)
                .await?;
        }
        if !cx.is_host(account.domain()) {
            super::unserved_accounts::delete(cx, &account).await?;
            return Ok(Done {});
        }
        // End the sessions first, while the server still knows the account's contacts and can send them unavailable
        // presence. The deletion does not depend on that.
        drop(cx.end_sessions(&account).await);
        let farewells = cx.accounts.removal_notifications(&account).await?;
        let deleted = cx.accounts.delete(&self.jid).await;
        if let (Ok(_), Some(sessions)) = (&deleted, &cx.sessions) {
            sessions.send(farewells).await;
        }
        // Call `end_sessions` again, because it also updates the deleted account's contacts. Do so even if the account
        // was already gone: an earlier deletion may have been interrupted before that update.
        let ended = cx.end_sessions(&account).await;
        deleted?;
        ended?;
        super::sender_limits::forget(cx, &account).await?;
        // Traces and failed logins are only in memory, so there are none without a running server.
        let account = BareAddress(account);
        drop(tokio::join!(
            cx.on_all_nodes(DiscardTrace(account.clone())),
            cx.on_all_nodes(DiscardFailedLogins(account))
        ));
        Ok(Done {})
    }
}

/// Change a password, and log the account out everywhere.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPassword {
    /// The account's JID.
    pub jid: String,
    /// The new password.
    pub password: Secret,
    /// Keep the account's sessions and push registrations. Do not use this if the old password was stolen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_sessions: bool,
}

impl Operation for SetPassword {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("set_password", "done", SUPPORT)
        .host_field("jid")
        .message("password of {jid} changed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.check_sessions_can_end()?;
        let account = cx.accounts.parse_existing_jid(&self.jid)?;
        cx.check_may_set_password(&account)?;
        if self.keep_sessions {
            cx.accounts
                .rotate_password(&account, self.password.0)
                .await?;
        } else {
            cx.accounts.set_password(&self.jid, self.password.0).await?;
            cx.end_sessions(&account).await?;
        }
        Ok(Done {})
    }
}

/// Check whether an account exists.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserExists {
    /// The account's JID.
    pub jid: String,
}

/// Whether an account exists.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Existence {
    /// True if the account exists.
    pub exists: bool,
}

impl Operation for UserExists {
    type Answer = Existence;
    const SPEC: OperationSpec =
        OperationSpec::read("user_exists", "exists", VIEWERS).host_field("jid");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Existence> {
        let exists = cx.accounts.exists(&self.jid).await?;
        Ok(Existence { exists })
    }
}

/// List the accounts of a host in order, at most 512.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListUsers {
    /// The domain whose accounts are listed.
    pub host: String,
    /// Start after this localpart.
    pub after: Option<String>,
    /// The maximum number of accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<NonZeroU32>,
    /// Only accounts whose users the host's directory has removed or disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left: bool,
}

/// A page of accounts.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserPage {
    /// The accounts' JIDs, in order.
    pub users: Vec<String>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The reason why the list of leavers is incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Operation for ListUsers {
    type Answer = UserPage;
    const SPEC: OperationSpec =
        OperationSpec::read("list_users", "users", VIEWERS).host_field("host");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<UserPage> {
        let host = served_or_removed_host(cx, &self.host).await?;
        let limit = self.limit.and_then(|it| usize::try_from(it.get()).ok());
        let limit = limit.unwrap_or(usize::MAX).min(MAX_USERS_PER_BATCH);
        let after = self.after.as_deref();
        let (users, next) = if self.left {
            let mut users = cx.accounts.leavers(host.domain()).await?;
            users.retain(|it| it.local() > after);
            let next = cut_page(&mut users, limit, localpart);
            (users, next)
        } else {
            page(cx, &host, after, limit).await?
        };
        let users = users.iter().map(BareJid::to_string).collect();
        let warning = if self.left {
            unlisted_leavers(cx, &host).await?
        } else {
            None
        };
        Ok(UserPage {
            users,
            next,
            warnings: Vec::from_iter(warning),
        })
    }
}

/// Why a host may have leavers that are not known as such.
async fn unlisted_leavers(
    cx: &OperationContext<'_>,
    host: &BareJid,
) -> AdminResult<Option<String>> {
    let problem = match cx.accounts.directory(host) {
        Ok(None) => return Ok(None),
        Ok(Some(directory)) if !directory.has_lookups() => {
            "its directory cannot be asked about users"
        }
        _ if cx
            .accounts
            .host_records(host.domain())
            .sweep_position()
            .await?
            .is_held =>
        {
            "so many users have left that the check is held back; see the directory's max_revoked_percent"
        }
        _ => return Ok(None),
    };
    Ok(Some(format!("{host} may have further leavers: {problem}")))
}

/// Also accepts a removed host whose accounts are still in the store, so that they can be found and deleted.
async fn served_or_removed_host(cx: &OperationContext<'_>, name: &str) -> AdminResult<BareJid> {
    if let Ok(DomainName(domain)) = DomainName::try_from(name.to_owned())
        && !cx.is_host(&domain)
        && let Some(first) = cx.accounts.list(&domain, Some(""), 1).await?.first()
        && cx.data.store.credentials(first).await?.is_some()
    {
        return Ok(BareJid::from_prepared(&domain));
    }
    cx.host(name)
}

/// Reads a page of a host's accounts, and the cursor of the next page.
pub(super) async fn page(
    cx: &OperationContext<'_>,
    host: &BareJid,
    after: Option<&str>,
    limit: usize,
) -> AdminResult<(Vec<BareJid>, Option<String>)> {
    let mut users = cx.accounts.list(host.domain(), after, limit + 1).await?;
    let next = cut_page(&mut users, limit, localpart);
    Ok((users, next))
}

fn localpart(account: &BareJid) -> String {
    account.local().unwrap_or_default().to_owned()
}

/// Create up to 512 accounts.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportUsers {
    /// The accounts to create, with their passwords.
    pub users: Vec<NewUser>,
}

/// The result of an import.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportResult {
    /// For each account, in order: null if it was created, else the reason why it was not.
    pub refused: Vec<Option<String>>,
}

impl Operation for ImportUsers {
    type Answer = ImportResult;
    const SPEC: OperationSpec =
        OperationSpec::write("import_users", "imported", ADMINS).host_field("users");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ImportResult> {
        if self.users.len() > MAX_USERS_PER_BATCH {
            return Err(AdminError::invalid(
                "users",
                format!("at most {MAX_USERS_PER_BATCH} accounts can be imported in one request"),
            ));
        }
        let new = |user: NewUser| NewAccount {
            jid: user.jid,
            password: user.password.0,
        };
        let results = cx
            .accounts
            .import(self.users.into_iter().map(new).collect())
            .await;
        let refused = results
            .into_iter()
            .map(|it| it.err().map(|error| error.to_string()));
        Ok(ImportResult {
            refused: refused.collect(),
        })
    }
}
