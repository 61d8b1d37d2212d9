//! Creates and revokes the tokens with which a backend lets its users log in.

use super::prelude::*;
use crate::error::ErrorCode;
use crate::values::Secret;

/// Create a token with which an account logs in by SASL X-OAUTH2.
///
/// It ends with everything else that a new password or `log_out` revokes. An account has at most 100; a further one
/// replaces the one that expires first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateLoginToken {
    /// The account's JID.
    jid: BareAddress,
    /// Seconds until the token expires; 3600 by default.
    #[serde(default)]
    seconds: Bounded<{ u32::MAX }, 3600>,
}

/// A new login token. It cannot be shown again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct LoginToken {
    token: Secret,
    expires: Timestamp,
}

impl Operation for CreateLoginToken {
    type Answer = LoginToken;
    const SPEC: OperationSpec = OperationSpec::write("create_login_token", "login_token", ADMINS)
        .host_field("jid")
        .command("user", "login-token");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<LoginToken> {
        let (account, hosts) = (&self.jid.0, cx.node()?.hosts.snapshot());
        cx.host(account.domain())?;
        if !hosts
            .get(account.domain())
            .is_some_and(|it| it.login_tokens)
        {
            return Err(ErrorCode::NotEnabled
                .refuse("the host accepts no login tokens: set host.auth.login_tokens"));
        }
        cx.accounts.provision(account).await?;
        cx.check_account(account).await?;
        let expires = cx.now() + u64::from(self.seconds.0) * 1000;
        Ok(LoginToken {
            token: Secret(cx.accounts.create_login_token(account, expires).await?),
            expires: Timestamp(expires),
        })
    }
}

/// Revoke one login token. The sessions that have used it stay.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RevokeLoginToken {
    /// The token.
    token: Secret,
    /// The host of the token's account. By default, all are searched.
    host: Option<String>,
}

/// A login token was revoked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct RevokedLoginToken {
    /// The token's account.
    jid: BareAddress,
}

impl Operation for RevokeLoginToken {
    type Answer = RevokedLoginToken;
    const SPEC: OperationSpec =
        OperationSpec::write("revoke_login_token", "revoked_login_token", ADMINS)
            .host_field("host")
            .command("user", "revoke-login-token")
            .message("a login token of {jid} is revoked");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<RevokedLoginToken> {
        let hosts = match &self.host {
            Some(host) => vec![cx.host(host)?.to_string()],
            None => cx.hosts.to_vec(),
        };
        let account = cx
            .accounts
            .revoke_login_token(&hosts, &self.token.0)
            .await?;
        let jid = BareAddress(
            account.ok_or_else(|| ErrorCode::NotFound.refuse("there is no such token"))?,
        );
        Ok(RevokedLoginToken { jid })
    }
}
