//! SASL2 extensions of a login (XEP-0388): FAST tokens (XEP-0484) and upgrade tasks (XEP-0480).

use rookery_stanza::BareJid;
use rookery_storage::{ScramHash, ScramKeys, StoreError};
use rookery_stream::SaslCondition;
use rookery_xml::Element;

use crate::authenticator::{Authenticator, LoginFailure};
use crate::clients::tokens::TokenRejection;
use crate::clients::{ClientLogin, TokenFailure};
use crate::exchange::{Outcome, Success};
use crate::identity::Claim;
use crate::login::{Login, UpgradeTasks};
use crate::mechanism::Mechanism;
use crate::metrics::LoginResult;
use crate::password::Salts;
use crate::upgrade::{self, Upgrade};

impl Authenticator {
    /// Verifies a token login (XEP-0484 §"Client authenticates using FAST").
    pub(crate) async fn find_tokens(
        &self,
        login: &mut Login,
        claim: &Claim,
    ) -> Result<Outcome, LoginFailure> {
        let malformed = || LoginFailure::from(SaslCondition::MalformedRequest);
        let (Some(mechanism), Some(wishes)) = (login.mechanism(), login.wishes().cloned()) else {
            return Err(malformed());
        };
        // A token login must include a user agent id (XEP-0484 §"Client responsibilities").
        let Some(agent) = wishes.agent.as_deref() else {
            return Err(malformed());
        };
        let nobody = BareJid::from_prepared(login.host());
        let account = claim.account().unwrap_or(&nobody);
        check_from(login, account)?;
        let clients = &self.inner.clients;
        let held = clients.hold(account, agent, mechanism.name()).await;
        let held = held.map_err(|_| LoginFailure::temporary(LoginResult::StoreError))?;
        let mut slot = None;
        let outcome = login.with_exchange(|exchange, _| {
            let (outcome, found) = exchange.found_tokens(&held.tokens);
            slot = found;
            outcome
        });
        // §"Server responsibilities": a revoked or replaced token is deleted, so it looks like an unknown one. Every
        // invalid token gets the same error, whether or not the account exists.
        let (Outcome::Success(mut success), Some(slot)) = (outcome, slot) else {
            return Err(SaslCondition::CredentialsExpired.into());
        };
        let wanted = wanted_token(login);
        let granted = clients.used(held, slot, &wishes, wanted.as_deref()).await;
        success.grants = granted.map_err(|failure| match failure {
            TokenFailure::Rejected(TokenRejection::Expired) => SaslCondition::CredentialsExpired.into(),
            TokenFailure::Rejected(TokenRejection::Replayed) => SaslCondition::NotAuthorized.into(),
            TokenFailure::Store(error) => {
                tracing::warn!(%account, %error, "token login failed: cannot update the client record");
                LoginFailure::temporary(LoginResult::StoreError)
            }
        })?;
        Ok(Outcome::Success(success))
    }

    /// Completes a successful SASL2 login: starts any upgrade tasks, or else grants the client id, resource and token.
    pub(crate) async fn conclude(
        &self,
        login: &mut Login,
        outcome: Result<Outcome, LoginFailure>,
    ) -> Result<Outcome, LoginFailure> {
        let Ok(Outcome::Success(success)) = outcome else {
            return outcome;
        };
        if login.wishes().is_none() {
            return Ok(Outcome::Success(success));
        }
        check_from(login, &success.account)?;
        let later = wanted_upgrades(login, success.mechanism);
        if !later.is_empty() {
            return self.ask_for_keys(login, success, later);
        }
        self.admit_client(login, success).await
    }

    /// Starts the next upgrade task, or returns success if none is left.
    fn ask_for_keys(
        &self,
        login: &mut Login,
        mut success: Success,
        mut later: Vec<ScramHash>,
    ) -> Result<Outcome, LoginFailure> {
        let Some(hash) = later.pop() else {
            return Ok(Outcome::Success(success));
        };
        let salts = Salts::random().map_err(|_| LoginFailure::internal())?;
        let data = success.data.take();
        login.set_tasks(UpgradeTasks {
            success,
            now: Upgrade::new(hash, salts.sha256, self.inner.iterations),
            later,
            begun: false,
        });
        let task = upgrade::name(hash);
        Ok(Outcome::Task { data, task })
    }

    /// Stores the keys from an upgrade task and continues (XEP-0480 §"Performing the upgrade"). Drops them if the
    /// password has changed in the meantime.
    pub(crate) async fn keep_keys(
        &self,
        login: &mut Login,
        tasks: UpgradeTasks,
        keys: ScramKeys,
    ) -> Result<Outcome, LoginFailure> {
        let (store, account) = (&self.inner.store, &tasks.success.account);
        let failed = |_: StoreError| LoginFailure::temporary(LoginResult::StoreError);
        let before = store.credentials(account).await.map_err(failed)?;
        if let Some(before) = before
            && login.known().salt.as_deref() == Some(before.salt())
        {
            let after = before.clone().with_keys(tasks.now.hash(), keys);
            let salt = after.salt().to_vec();
            let kept = store.replace_credentials(account, before, after).await;
            if kept.map_err(failed)? {
                // The salt may have changed, but the password has not.
                login.know_salt(&salt);
            }
        }
        if tasks.later.is_empty() {
            return self.admit_client(login, tasks.success).await;
        }
        self.ask_for_keys(login, tasks.success, tasks.later)
    }

    /// Records an authenticated SASL2 client, and grants it a client id, a resource and any requested token.
    async fn admit_client(
        &self,
        login: &mut Login,
        mut success: Success,
    ) -> Result<Outcome, LoginFailure> {
        let Some(wishes) = login.wishes() else {
            return Ok(Outcome::Success(success));
        };
        let token = wanted_token(login);
        let arrival = ClientLogin {
            account: &success.account,
            salt: login.known().salt.as_deref(),
            knows_password: success.mechanism.shows_password(),
            wishes,
            token: token.as_deref(),
        };
        success.grants = self.inner.clients.arrived(arrival).await;
        Ok(Outcome::Success(success))
    }
}

/// Checks that the account matches the `from` of the stream header (XEP-0388 §"Initiation"). A bare domain matches
/// any of its accounts.
fn check_from(login: &Login, account: &BareJid) -> Result<(), LoginFailure> {
    let from = login.wishes().and_then(|wishes| wishes.from.as_ref());
    let is_another = |from: &BareJid| {
        from != account && (from.local().is_some() || from.domain() != account.domain())
    };
    if from.is_some_and(is_another) {
        return Err(SaslCondition::InvalidAuthzid.into());
    }
    Ok(())
}

/// The outdated hashes that the client can upgrade, the next one last. Only password logins may upgrade: a token must
/// not be enough to set new keys.
fn wanted_upgrades(login: &Login, mechanism: Mechanism) -> Vec<ScramHash> {
    let Some(wishes) = login.wishes().filter(|_| mechanism.shows_password()) else {
        return Vec::new();
    };
    let is_wanted = |hash: &&ScramHash| {
        let name = upgrade::name(**hash);
        wishes.upgrades.iter().any(|wanted| wanted == name)
    };
    let outdated = login.known().outdated.iter().filter(is_wanted);
    outdated.copied().collect()
}

/// Handles `<next/>`, with which the client starts the requested task.
pub(crate) fn begin_task(login: &mut Login, task: &str) -> Result<Outcome, LoginFailure> {
    let tasks = login.take_tasks();
    let is_it = |tasks: &UpgradeTasks| upgrade::name(tasks.now.hash()) == task && !tasks.begun;
    let Some(mut tasks) = tasks.filter(is_it) else {
        return Err(SaslCondition::MalformedRequest.into());
    };
    tasks.begun = true;
    let payload = tasks.now.ask();
    login.set_tasks(tasks);
    Ok(Outcome::TaskData(payload))
}

/// Handles `<task-data/>`, with which the client completes the task.
pub(crate) fn finish_task(
    login: &mut Login,
    payload: Option<&Element>,
) -> Result<(UpgradeTasks, ScramKeys), LoginFailure> {
    let Some(tasks) = login.take_tasks().filter(|tasks| tasks.begun) else {
        return Err(SaslCondition::MalformedRequest.into());
    };
    let keys = tasks.now.finish(payload)?;
    Ok((tasks, keys))
}

/// The mechanism for which the client requests a token, if it is offered.
fn wanted_token(login: &Login) -> Option<String> {
    let wanted = login.wishes()?.token.as_deref()?;
    let offered = login.offer().tokens().iter();
    let mut names = offered.map(|mechanism| mechanism.name());
    names.find(|name| *name == wanted).map(str::to_owned)
}
