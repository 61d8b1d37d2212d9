//! Explains logins, and links accounts to the users of a directory.

use rookery_auth::directory::{Credential, Directory, Purpose, Refusal, Steps};
use rookery_auth::{AccountError, AccountStatus};
use rookery_stanza::BareJid;

use super::prelude::*;
use crate::values::Secret;

/// The size of the smallest login element without its token.
const LOGIN_ELEMENT_BYTES: usize = 72;

/// Show each step of a user's lookup or login, and why it fails.
///
/// Changes nothing here, but a directory may count a wrong password. The steps name the provider's servers.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckLogin {
    /// The user's JID.
    jid: BareAddress,
    /// A password or token to try. On the command line, `-` reads it from the terminal or standard input.
    password: Option<Secret>,
}

/// The steps of a lookup or login.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct LoginCheck {
    steps: Vec<LoginStep>,
    /// Why the user cannot log in; absent if nothing was found.
    #[serde(skip_serializing_if = "Option::is_none")]
    obstacle: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct LoginStep {
    step: String,
    result: String,
}

impl Operation for CheckLogin {
    type Answer = LoginCheck;
    // As a change, it takes only POST, which keeps the password out of URLs.
    const SPEC: OperationSpec =
        OperationSpec::write("check_login", "login_check", ADMINS).command("auth", "check");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<LoginCheck> {
        let (account, steps) = (
            cx.accounts.parse_existing_jid(self.jid.0.as_str())?,
            Steps::recording(),
        );
        let status = cx.accounts.status(&account).await?;
        let is_suspended = cx.host_control()?.policy(account.domain()).is_suspended;
        // The token is sent in base64, inside an element with the mechanism and the user's name.
        let login_bytes = self.password.as_ref().map_or(0, |it| {
            (it.0.len() + account.as_str().len()) * 4 / 3 + LOGIN_ELEMENT_BYTES
        });
        let obstacle = match check(cx, &account, &status, self.password, &steps).await {
            Err(AccountError::Store(error)) => return Err(error.into()),
            Err(AccountError::Directory(error)) => {
                Some(format!("the directory is unavailable: {error}"))
            }
            Err(error) => Some(error.to_string()),
            Ok(()) if status.ban.is_some() => Some("the account is banned".to_owned()),
            Ok(()) if login_bytes > cx.max_login_bytes => Some(format!(
                "a login with this token takes about {login_bytes} bytes, and stream.max_stanza_bytes_before_auth is {}; raise it, or leave claims such as groups out of the token",
                cx.max_login_bytes
            )),
            Ok(()) => is_suspended.then(|| "the host is suspended".to_owned()),
        };
        let groups = cx.accounts.groups_of(&account).await?;
        if !groups.is_empty() {
            steps.add("shared groups", groups.join(", "));
        }
        let steps = steps.to_vec().into_iter().map(|(step, result)| LoginStep {
            step: step.to_owned(),
            result,
        });
        Ok(LoginCheck {
            steps: steps.collect(),
            obstacle,
        })
    }
}

/// Check whether a user can log in with a password.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckPassword {
    /// The user's JID.
    jid: BareAddress,
    /// The password to try.
    password: Secret,
}

/// The result of a password check.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct PasswordCheck {
    /// False if the password is wrong, the account is banned, or its host is suspended.
    accepted: bool,
}

impl Operation for CheckPassword {
    type Answer = PasswordCheck;
    const SPEC: OperationSpec =
        OperationSpec::write("check_password", "password_check", ADMINS).host_field("jid");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<PasswordCheck> {
        let account = cx.accounts.parse_existing_jid(self.jid.0.as_str())?;
        let status = cx.accounts.status(&account).await?;
        // An LDAP server takes an empty password for an anonymous login.
        if self.password.0.is_empty()
            || status.ban.is_some()
            || cx.host_control()?.policy(account.domain()).is_suspended
        {
            return Ok(PasswordCheck { accepted: false });
        }
        match check(
            cx,
            &account,
            &status,
            Some(self.password),
            &Steps::default(),
        )
        .await
        {
            // The error may name the provider's servers.
            Err(AccountError::Directory(_)) => {
                Err(AdminError::failed("the directory is unavailable"))
            }
            Err(
                error @ (AccountError::Store(_)
                | AccountError::Hashing(_)
                | AccountError::NoSuchAccount),
            ) => Err(error.into()),
            result => Ok(PasswordCheck {
                accepted: result.is_ok(),
            }),
        }
    }
}

async fn check(
    cx: &OperationContext<'_>,
    account: &BareJid,
    status: &AccountStatus,
    password: Option<Secret>,
    steps: &Steps,
) -> Result<(), AccountError> {
    let exists = cx.data.store.credentials(account).await?.is_some();
    steps.add("source", source(cx, account));
    if let Some(directory) = cx.accounts.directory(account)? {
        let mut status = status.clone();
        (cx.accounts.inherit_token_cutoff(account, &mut status)).await?;
        ask(&*directory, account, &status, password, steps).await?;
        if !exists {
            cx.accounts.parse_account_jid(account.as_str())?;
        }
        if !exists
            && cx
                .accounts
                .host_records(account.domain())
                .reservation(account)
                .await?
                .is_some()
        {
            return Err(AccountError::Reserved);
        }
    } else if !exists {
        return Err(AccountError::NoSuchAccount);
    } else if let Some(Secret(password)) = password {
        if !cx.accounts.has_password(account, &password).await? {
            return Err(Refusal::WrongPassword.into());
        }
        steps.add("password", "correct");
    }
    steps.add(
        "account",
        if exists {
            "exists"
        } else {
            "will be created at the first login"
        },
    );
    Ok(())
}

async fn ask(
    directory: &dyn Directory,
    account: &BareJid,
    status: &AccountStatus,
    password: Option<Secret>,
    steps: &Steps,
) -> Result<(), AccountError> {
    let verdict = match password {
        Some(Secret(secret)) => Some(
            directory
                .authenticate(
                    Credential {
                        host: account.domain().to_owned(),
                        account: Some(account.clone()),
                        secret: secret.into(),
                        is_token: false,
                        address: None,
                    },
                    steps,
                )
                .await?,
        ),
        None => directory.look_up(account, Purpose::Login, steps).await?,
    };
    let Some(user) = verdict.transpose()? else {
        steps.add(
            "lookup",
            "this directory cannot be asked about users; give a token or password to try",
        );
        return Ok(());
    };
    for (step, value) in [
        ("id", &user.id),
        ("name", &user.name),
        ("e-mail", &user.email),
    ] {
        if !value.is_empty() {
            steps.add(step, value);
        }
    }
    if status.is_token_revoked(&user) {
        steps.add(
            "account",
            "an operator has logged it out or deleted it since the token was issued",
        );
        return Err(Refusal::ExpiredToken.into());
    }
    let checked = status.check_owner(directory.name(), &user, true);
    if checked.is_err() {
        for (source, id) in &user.ids {
            let known = status
                .link
                .as_ref()
                .and_then(|it| it.ids.get(source.as_str()));
            let known = known.map_or("none yet".to_owned(), |it| format!("{it:?}"));
            steps.add(
                "owner",
                format_args!(
                    "{} shows the id {id:?}; the account has {known}",
                    source.as_str()
                ),
            );
        }
    }
    checked.map(drop)
}

/// The account's source: the store or a directory.
pub(super) fn source(cx: &OperationContext<'_>, account: &BareJid) -> String {
    cx.accounts
        .directory_name(account)
        .map_or("store".to_owned(), |name| format!("directory {name}"))
}

/// Create the account of a directory's user before the first login.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LinkUser {
    /// The user's JID.
    jid: BareAddress,
    /// Give an existing account, with all its data, to the user who has its name now. Logs the account out.
    #[serde(default)]
    replace: bool,
    /// The id in the owner's tokens. Without it, the account takes that of the first token with its name.
    token_id: Option<String>,
}

impl Operation for LinkUser {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("link_user", "done", ADMINS)
        .host_field("jid")
        .command("auth", "link")
        .message("{jid} linked");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.check_sessions_can_end()?;
        let account = cx.accounts.parse_existing_jid(self.jid.0.as_str())?;
        if self
            .token_id
            .as_ref()
            .is_some_and(|it| !(1..=1024).contains(&it.len()))
        {
            return Err(AdminError::invalid("token_id", "must have 1 to 1024 bytes"));
        }
        let directory = cx
            .accounts
            .directory(&account)
            .map_err(AccountError::from)?;
        if self.token_id.is_some() && directory.is_some_and(|it| it.token_error().is_none()) {
            return Err(AdminError::invalid(
                "token_id",
                "needs a directory with [directory.jwt]",
            ));
        }
        cx.accounts
            .link_token(&account, self.replace, self.token_id)
            .await?;
        Ok(Done {})
    }
}
