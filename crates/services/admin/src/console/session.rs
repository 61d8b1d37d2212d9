//! Console logins. The cookie is signed with the server's token key, so it works on every node.
//!
//! It has two bytes of the token's hash, so that a request costs one signature, not one for each token.
//! It is valid while a configured token matches its signature, so removing the token ends it. So does a stored logout.

use std::cell::Cell;

use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rookery_lifecycle::ReloadableSettings;
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use super::{ConsoleLogin, ConsoleRequest};
use crate::access::{self, AdminCaller, AdminTokens, TokenHash};
use crate::error::AdminResult;
use crate::services::AdminServices;

/// How long a login lasts.
const LIFETIME_MILLIS: u64 = 8 * 60 * 60 * 1000;

/// A user's login to the console.
#[derive(Clone, Debug)]
pub(super) struct ConsoleSession {
    pub(super) caller: AdminCaller,
    /// The value that every form carries, which another site cannot know.
    pub(super) csrf: String,
    tokens: ReloadableSettings<AdminTokens>,
    token: TokenHash,
    /// When the login expires, in Unix milliseconds.
    end: u64,
}

/// Makes the cookie for a token that was just authenticated: the end of the login, the hint, and its signature.
pub(super) fn cookie(services: &AdminServices, token: &str) -> String {
    let end = (services.now() + LIFETIME_MILLIS).to_string();
    let hash @ [first, second, ..] = access::hash(token);
    format!(
        "{end}.{first:02x}{second:02x}{}",
        sign_login(services, &hash, &end)
    )
}

impl ConsoleSession {
    /// Finds the login that the request's cookie stands for.
    pub(super) fn resume(
        services: &AdminServices,
        tokens: &ReloadableSettings<AdminTokens>,
        request: &ConsoleRequest,
    ) -> Option<Self> {
        let (cookie, now) = (request.cookie.as_deref()?, services.now());
        let (end, signature) = cookie.split_once('.')?;
        let expiry = end.parse::<u64>().ok().filter(|end| now < *end)?;
        let (hint, signature) = signature.split_at_checked(4)?;
        let hint = HEXLOWER.decode(hint.as_bytes()).ok()?;
        let token = Cell::new(None);
        let is_signed = |hash: &TokenHash| {
            let is_signed =
                hash.starts_with(&hint) && is_equal(&sign_login(services, hash, end), signature);
            token.set(token.get().or(is_signed.then_some(*hash)));
            is_signed
        };
        let caller = tokens.snapshot().find(is_signed, request.from, now)?;
        let csrf = sign(services, &[b"console form", cookie.as_bytes()]);
        let session = Self {
            caller,
            csrf,
            tokens: tokens.clone(),
            token: token.get()?,
            end: expiry,
        };
        let control = services.host_control.as_ref();
        let has_ended = control.is_some_and(|it| it.logouts().has_ended(&session.login()));
        (!has_ended).then_some(session)
    }

    /// Ends the login on all nodes.
    pub(super) async fn log_out(&self, services: &AdminServices) -> AdminResult<()> {
        let (control, login) = (services.host_control()?, self.login());
        let obsolete = control.logouts().obsolete(&login, services.now());
        control.add_logout(login, obsolete).await?;
        tracing::info!(actor = %self.caller, "logged out of the console");
        Ok(())
    }

    fn login(&self) -> ConsoleLogin {
        ConsoleLogin {
            token: HEXLOWER.encode(&self.token),
            end: self.end,
        }
    }

    /// The user with the permissions that the token has now; `None` if it has expired or was revoked.
    pub(super) fn current_caller(&self, now: u64) -> Option<AdminCaller> {
        self.tokens
            .snapshot()
            .find(|it| *it == self.token, self.caller.from, now)
    }

    #[cfg(test)]
    pub(super) fn of(caller: AdminCaller) -> Self {
        Self {
            caller,
            csrf: String::new(),
            tokens: ReloadableSettings::new(AdminTokens::default()),
            token: TokenHash::default(),
            end: 0,
        }
    }

    /// Whether a form with this value was made for this login.
    pub(super) fn is_own_form(&self, value: Option<&str>) -> bool {
        value.is_some_and(|value| is_equal(&self.csrf, value))
    }
}

fn sign_login(services: &AdminServices, token: &TokenHash, end: &str) -> String {
    sign(services, &[b"console login", token, end.as_bytes()])
}

/// Returns an empty text, which equals nothing, if the key is refused. HMAC accepts every key.
fn sign(services: &AdminServices, parts: &[&[u8]]) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(services.secret.get().as_slice()).ok();
    let signature = mac.map(|mac| mac.chain_update(parts.concat()).finalize().into_bytes());
    signature.map(|it| HEXLOWER.encode(&it)).unwrap_or_default()
}

fn is_equal(expected: &str, given: &str) -> bool {
    !expected.is_empty() && expected.as_bytes().ct_eq(given.as_bytes()).into()
}
