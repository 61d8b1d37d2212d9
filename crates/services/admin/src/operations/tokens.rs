//! Creates, lists and revokes the tokens of the administration API.

use super::hosts::HostChanged;
use super::prelude::*;
use crate::access::{self, AdminTokenConfig, TokenCreation, TokenEntry};
use crate::error::ErrorCode;
use crate::hosts::HostState;
use crate::values::{DomainName, Secret};

/// No token is created beyond this number, because each request is compared with all tokens.
const MAX_TOKENS: usize = 20_000;
const MAX_NAME_CHARS: usize = 64;
const DAY_MILLIS: u64 = 86_400_000;

/// Create a token for the API and the console, which works on all nodes at once.
///
/// The token is shown once. The store keeps only its hash.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateToken {
    /// The token's owner, as logged with each operation.
    #[schemars(extend("x-audit" = true))]
    name: String,
    /// `read` (the default), `operate`, `viewer`, `support` or `admin`.
    #[serde(default)]
    #[schemars(with = "String", extend("enum" = ["read", "operate", "viewer", "support", "admin"]))]
    role: AdminRole,
    /// Limit the token to the accounts and rooms of this host.
    host: Option<DomainName>,
    /// Let the token expire after this many days.
    days: Option<Bounded<36_500, 1>>,
}

/// A new token.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct CreatedToken {
    token: Secret,
    #[serde(flatten)]
    changed: HostChanged,
}

impl Operation for CreateToken {
    type Answer = CreatedToken;
    const SPEC: OperationSpec = OperationSpec::write("create_token", "token", ADMINS)
        .command("token", "create")
        .message("{token}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<CreatedToken> {
        let (control, name, host) = (cx.host_control()?, self.name, self.host.map(|it| it.0));
        check_name(&name)?;
        match &host {
            Some(host) => super::host_policy::check_changeable(cx, host).await?,
            None => control.reload().await?,
        }
        let all = control.tokens();
        if all
            .iter()
            .any(|it| it.config.name == name && it.config.host == host)
        {
            return Err(ErrorCode::AlreadyExists.refuse(format!("there is a token {name} already")));
        }
        if all.len() >= MAX_TOKENS {
            return Err(
                ErrorCode::LimitReached.refuse(format!("a server has at most {MAX_TOKENS} tokens"))
            );
        }
        let (token, sha256) =
            access::new_token().map_err(|it| AdminError::failed(it.to_string()))?;
        let expires = self
            .days
            .map(|days| Timestamp::rounded(cx.now() + u64::from(days.0) * DAY_MILLIS).into());
        let entry = TokenEntry {
            config: AdminTokenConfig {
                name,
                role: self.role,
                host,
                expires,
                sha256,
            },
            creation: Some(TokenCreation {
                at: cx.now(),
                by: cx.caller.name.clone(),
            }),
        };
        let pending = control.add_token(entry).await?;
        Ok(CreatedToken {
            token: Secret(token),
            changed: HostChanged::of_policy(pending),
        })
    }
}

fn check_name(name: &str) -> AdminResult<()> {
    let is_allowed = |it: char| it.is_alphanumeric() || " ._-@".contains(it);
    if !(1..=MAX_NAME_CHARS).contains(&name.chars().count()) || !name.chars().all(is_allowed) {
        let problem =
            format!("must be 1 to {MAX_NAME_CHARS} letters, digits, spaces or any of ._-@");
        return Err(AdminError::invalid("name", problem));
    }
    if name == crate::AdminCaller::local().name {
        return Err(AdminError::invalid(
            "name",
            "stands for the command line in the log",
        ));
    }
    Ok(())
}

/// List the tokens of the store and of this node's configuration file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListTokens {
    /// Only the tokens of this host.
    host: Option<DomainName>,
    /// The value of `next` in the previous page.
    after: Option<String>,
    /// The maximum number of tokens.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of tokens, ordered by host and name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct TokenPage {
    tokens: Vec<ListedToken>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ListedToken {
    name: String,
    role: AdminRole,
    host: Option<String>,
    /// Where the token is defined: `file` or `store`.
    source: String,
    created: Option<Timestamp>,
    created_by: Option<String>,
    expires: Option<Timestamp>,
    /// False if the token has expired, or its host is suspended or not served.
    usable: bool,
}

impl Operation for ListTokens {
    type Answer = TokenPage;
    const SPEC: OperationSpec =
        OperationSpec::read("list_tokens", "tokens", ADMINS).command("token", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<TokenPage> {
        let (control, host) = (cx.host_control()?, self.host.map(|it| it.0));
        let mut all = control.tokens();
        all.retain(|it| {
            (host.is_none() || it.config.host == host) && Some(cursor(it)) > self.after
        });
        all.sort_by_cached_key(cursor);
        let next = cut_page(&mut all, self.limit.count(), cursor);
        let is_active = |host: &str| {
            cx.all_domains.contains(host) && control.policy(host).state() == HostState::Active
        };
        let describe = |TokenEntry { config, creation }| {
            let expires = config.expires.and_then(|it| Timestamp::try_from(it).ok());
            ListedToken {
                usable: expires.is_none_or(|it| cx.now() < it.0)
                    && config.host.as_deref().is_none_or(is_active),
                name: config.name,
                role: config.role,
                host: config.host,
                source: if creation.is_some() { "store" } else { "file" }.to_owned(),
                created: creation.as_ref().map(|it| Timestamp::rounded(it.at)),
                created_by: creation.map(|it| it.by),
                expires,
            }
        };
        let tokens = all.into_iter().map(describe).collect();
        Ok(TokenPage { tokens, next })
    }
}

/// Ends with a part of the hash, because tokens in the file may share a name.
fn cursor(TokenEntry { config, .. }: &TokenEntry) -> String {
    let host = config.host.as_deref().unwrap_or_default();
    format!("{host},{},{:.6}", config.name, config.sha256)
}

/// Revoke a token on all nodes, and end its console logins.
///
/// A token of the configuration file stays revoked, even if its entry is kept.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RevokeToken {
    /// The token's name.
    #[schemars(extend("x-audit" = true))]
    name: String,
    /// The token's host, if it is limited to one.
    host: Option<DomainName>,
}

impl Operation for RevokeToken {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("revoke_token", "done", ADMINS)
        .command("token", "revoke")
        .message("token {name} revoked");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let (control, host) = (cx.host_control()?, self.host.map(|it| it.0));
        control.reload().await?;
        let mut tokens = control.tokens();
        tokens.retain(|it| it.config.name == self.name && it.config.host == host);
        if tokens.is_empty() {
            return Err(ErrorCode::NotFound
                .refuse("there is no such token; for the token of a host, name that host too"));
        }
        Ok(HostChanged::of_policy(control.revoke_tokens(tokens).await?))
    }
}
