//! Creates the links that invite a user or reset a password.

use super::prelude::*;
use crate::error::ErrorCode;
use crate::landing::{LinkKind, registration_uri};

const HOUR_MILLIS: u64 = 60 * 60 * 1000;

/// A new invitation. Its links cannot be shown again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct NewInvitation {
    /// The landing page; null if the HTTP listener has no public URL.
    url: Option<String>,
    /// The link for XMPP clients (XEP-0401); null unless the host has `invitations = true`.
    uri: Option<String>,
    expires: Timestamp,
    /// The id by which the invitation is listed and revoked.
    id: String,
}

/// Create a link with which one person creates an account.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateInvitation {
    /// The JID of the new account, or a host if the invitee chooses the name.
    jid: BareAddress,
    /// Days until the link expires; 7 by default.
    #[serde(default)]
    days: Bounded<365, 7>,
}

impl Operation for CreateInvitation {
    type Answer = NewInvitation;
    const SPEC: OperationSpec = OperationSpec::write("create_invitation", "invitation", ADMINS)
        .host_field("jid")
        .command("invitation", "create");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<NewInvitation> {
        let (jid, settings) = (self.jid.0, &cx.node()?.links);
        let host = cx.host(jid.domain())?;
        let account = jid
            .local()
            .map(|_| cx.accounts.parse_account_jid(jid.as_str()))
            .transpose()?;
        let (base, is_in_band) = (
            settings.base_url(host.domain()),
            settings.accepts_tokens_in_band(host.domain()),
        );
        if base.is_none() && !is_in_band {
            return Err(no_url());
        }
        let expires = Timestamp::rounded(cx.now() + u64::from(self.days.0) * 24 * HOUR_MILLIS);
        let records = cx.accounts.host_records(host.domain());
        let (invitation, token) = records.invite(account.as_ref(), expires.0).await?;
        Ok(NewInvitation {
            url: base.map(|base| LinkKind::Invitation.url(&base, &host, &token)),
            uri: is_in_band.then(|| registration_uri(&invitation, &host, &token)),
            expires,
            id: invitation.id,
        })
    }
}

/// A page of open invitations.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Invitations {
    invitations: Vec<Invitation>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// An open invitation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Invitation {
    id: String,
    /// Null if the invitee chooses the name.
    name: Option<String>,
    expires: Timestamp,
    /// The user who created the invitation; null for an administrator.
    inviter: Option<BareAddress>,
}

/// List the open invitations of administrators and users.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListInvitations {
    /// The name of the host.
    host: String,
    /// Start after this id.
    after: Option<String>,
    /// The maximum number of invitations.
    #[serde(default)]
    limit: PageLimit,
}

impl Operation for ListInvitations {
    type Answer = Invitations;
    const SPEC: OperationSpec = OperationSpec::read("list_invitations", "invitations", VIEWERS)
        .host_field("host")
        .command("invitation", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Invitations> {
        let records = cx.accounts.host_records(cx.host(&self.host)?.domain());
        let own = records
            .invitations()
            .await?
            .into_iter()
            .map(|it| (None, it));
        let of_users = records.user_invitations().await?.into_iter();
        let found = own.chain(of_users.map(|(inviter, it)| (Some(BareAddress(inviter)), it)));
        let found = found.map(|(inviter, it)| Invitation {
            id: it.id,
            name: it.name,
            expires: Timestamp::rounded(it.expires),
            inviter,
        });
        let mut invitations: Vec<_> = found
            .filter(|it| Some(&it.id) > self.after.as_ref())
            .collect();
        invitations.sort_by(|one, other| one.id.cmp(&other.id));
        let next = cut_page(&mut invitations, self.limit.count(), |it| it.id.clone());
        Ok(Invitations { invitations, next })
    }
}

/// Revoke an open invitation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RevokeInvitation {
    /// The name of the host.
    host: String,
    /// The invitation's id.
    id: String,
}

impl Operation for RevokeInvitation {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("revoke_invitation", "done", SUPPORT)
        .host_field("host")
        .command("invitation", "revoke")
        .message("invitation {id} revoked");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let records = cx.accounts.host_records(cx.host(&self.host)?.domain());
        if records.revoke(&self.id).await? {
            return Ok(Done {});
        }
        let of_users = records.user_invitations().await?;
        let Some((inviter, _)) = of_users.iter().find(|(_, it)| it.id == self.id) else {
            return Err(ErrorCode::NotFound.refuse("there is no such invitation"));
        };
        cx.accounts.remove_invitation(inviter, &self.id).await?;
        cx.reload_account(inviter).await?;
        Ok(Done {})
    }
}

/// A new password-reset link, which cannot be shown again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ResetLink {
    url: String,
    expires: Timestamp,
}

/// Create a link with which a user sets a new password.
///
/// The current password works until then. A newer link, a new password or `log_out` revokes the link, and a ban
/// suspends it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateResetLink {
    /// The account's JID.
    jid: BareAddress,
    /// Hours until the link expires; 24 by default.
    #[serde(default)]
    hours: Bounded<720, 24>,
}

impl Operation for CreateResetLink {
    type Answer = ResetLink;
    const SPEC: OperationSpec = OperationSpec::write("create_reset_link", "reset_link", SUPPORT)
        .host_field("jid")
        .command("user", "reset-link");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ResetLink> {
        let account = cx.accounts.parse_existing_jid(self.jid.0.as_str())?;
        cx.check_may_set_password(&account)?;
        let base = cx
            .node()?
            .links
            .base_url(account.domain())
            .ok_or_else(no_url)?;
        let expires = Timestamp::rounded(cx.now() + u64::from(self.hours.0) * HOUR_MILLIS);
        let is_privileged = cx.caller.role == AdminRole::Admin;
        let token = cx
            .accounts
            .start_password_reset(&account, expires.0, is_privileged)
            .await?;
        Ok(ResetLink {
            url: LinkKind::PasswordReset.url(&base, &account, &token),
            expires,
        })
    }
}

fn no_url() -> AdminError {
    ErrorCode::NotEnabled
        .refuse("a link needs a public URL: set listener.http.url or listener.http.tls_address")
}
