//! Bans accounts from logging in.

use rookery_auth::AccountBan;
use rookery_stanza::BareJid;

use super::prelude::*;

const MAX_REASON_CHARS: usize = 500;
const HOUR_MILLIS: u64 = 60 * 60 * 1000;

/// Keep an account from logging in, and end its sessions.
///
/// Its data stays, and messages for it are stored. Its push notifications, invitations and links are suspended. A new ban
/// replaces the current one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BanUser {
    /// The account's JID.
    jid: BareAddress,
    /// The reason, which the user's client gets at login.
    #[schemars(length(max = MAX_REASON_CHARS))]
    reason: Option<String>,
    /// Lift the ban after this many hours.
    hours: Option<Bounded<1_000_000, 1>>,
    /// Lift the ban at this time, such as 2030-01-31T12:00:00Z.
    until: Option<Timestamp>,
}

impl BanUser {
    pub(super) fn permanent(account: &BareJid, reason: Option<&str>) -> Self {
        Self {
            jid: BareAddress(account.clone()),
            reason: reason.map(str::to_owned),
            hours: None,
            until: None,
        }
    }
}

pub(super) fn check_reason(reason: Option<&str>) -> AdminResult<()> {
    if reason.is_some_and(|it| it.chars().count() > MAX_REASON_CHARS) {
        let problem = format!("must have at most {MAX_REASON_CHARS} characters");
        return Err(AdminError::invalid("reason", problem));
    }
    Ok(())
}

impl Operation for BanUser {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("ban_user", "done", SUPPORT)
        .host_field("jid")
        .command("user", "ban")
        .message("{jid} banned");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let (account, now) = (self.jid.0, cx.now());
        let until = match (self.hours, self.until) {
            (Some(_), Some(_)) => {
                return Err(AdminError::invalid(
                    "until",
                    "cannot be combined with hours",
                ));
            }
            (_, Some(until)) if until.0 <= now => {
                return Err(AdminError::invalid("until", "must be in the future"));
            }
            (Some(hours), None) => {
                Some(Timestamp::rounded(now + u64::from(hours.0) * HOUR_MILLIS).0)
            }
            (None, until) => until.map(|it| it.0),
        };
        check_reason(self.reason.as_deref())?;
        cx.check_sessions_can_end()?;
        cx.accounts.provision(&account).await?;
        check_may_change_ban(cx, &account).await?;
        let ban = AccountBan {
            since: now,
            until,
            reason: self.reason,
            by: cx.caller.name.clone(),
            is_from_provider: cx.caller.host.is_none(),
        };
        cx.accounts.set_ban(account.clone(), Some(ban)).await?;
        cx.end_sessions(&account).await?;
        Ok(Done {})
    }
}

/// Lift an account's ban, if it has one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UnbanUser {
    /// The account's JID.
    jid: BareAddress,
}

impl Operation for UnbanUser {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("unban_user", "done", SUPPORT)
        .host_field("jid")
        .command("user", "unban")
        .message("{jid} may log in");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        check_may_change_ban(cx, &self.jid.0).await?;
        cx.accounts.set_ban(self.jid.0.clone(), None).await?;
        cx.reload_account(&self.jid.0).await?;
        Ok(Done {})
    }
}

/// Fails unless the account exists, or if a host's administrator would replace or lift the provider's ban.
async fn check_may_change_ban(cx: &OperationContext<'_>, account: &BareJid) -> AdminResult<()> {
    cx.check_account(account).await?;
    let ban = cx.accounts.status(account).await?.ban;
    if cx.caller.host.is_some() && ban.is_some_and(|it| it.is_from_provider) {
        let reason =
            "the provider has banned this account, and only it can change the ban".to_owned();
        return Err(AdminError::Forbidden { reason });
    }
    Ok(())
}
