//! SASL2 extensions of a login (XEP-0388): FAST tokens (XEP-0484) and upgrade tasks (XEP-0480).

use rookery_stanza::BareJid;
use rookery_storage::{ScramHash, ScramKeys, StoreError};
use rookery_stream::SaslCondition;
use rookery_xml::Element;

use crate::authenticator::{Authenticator, LoginFailure, refuse_if_banned};
use crate::clients::tokens::FastTokenRejection;
use crate::clients::{FastLoginError, LoginWithoutFastToken};
use crate::exchange::{SaslStepOutcome, SaslSuccess};
use crate::identity::{ClaimedIdentity, folded};
use crate::login::{ClaimedAccount, PendingScramUpgrades, SaslLogin};
use crate::mechanism::SaslMechanism;
use crate::metrics::LoginResult;
use crate::password::ScramSalts;
use crate::upgrade::{self, ScramUpgradeTask};

impl Authenticator {
    /// Verifies a token login (XEP-0484 §"Client authenticates using FAST").
    pub(crate) async fn log_in_with_token(
        &self,
        login: &mut SaslLogin,
        mut claim: ClaimedIdentity,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        self.resolve_claim(login, &mut claim).await?;
        let outcome = self
            .inner
            .lookups
            .run(self.find_tokens(login, &claim))
            .await;
        let outcome = outcome.map_err(|_| LoginFailure::temporary(LoginResult::StoreError))??;
        // Last, so that a slow directory holds no lock that the logins of other hosts need.
        if let Some(account) = claim.account().filter(|it| login.offer().is_external(it)) {
            let confirmed = Box::pin(self.confirm_token(login, account)).await;
            confirmed.map_err(|failure| LoginFailure {
                may_be_a_guess: false,
                ..failure
            })?;
        }
        Ok(outcome)
    }

    async fn find_tokens(
        &self,
        login: &mut SaslLogin,
        claim: &ClaimedIdentity,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        let malformed = || LoginFailure::from(SaslCondition::MalformedRequest);
        let (Some(mechanism), Some(wishes)) = (login.mechanism(), login.sasl2_options().cloned())
        else {
            return Err(malformed());
        };
        // A token login must include a user agent id (XEP-0484 §"Client responsibilities").
        let Some(agent) = wishes.agent.as_deref() else {
            return Err(malformed());
        };
        let nobody = BareJid::from_prepared(login.host());
        let account = claim.account().unwrap_or(&nobody);
        login.set_claimed(ClaimedAccount::named(claim.account()));
        check_from(login, account)?;
        let status = self.read_status(claim.account()).await;
        login.set_claimed(ClaimedAccount {
            status: status.map_err(|_| LoginFailure::temporary(LoginResult::StoreError))?,
            ..ClaimedAccount::named(claim.account())
        });
        let clients = &self.inner.clients;
        let held = clients
            .lock_for_token_login(
                account,
                agent,
                mechanism.name(),
                &login.claimed().status.access,
            )
            .await;
        let held = held.map_err(|_| LoginFailure::temporary(LoginResult::StoreError))?;
        let mut slot = None;
        let outcome = login.with_exchange(|exchange, _| {
            let (outcome, found) = exchange.on_tokens_found(&held.tokens);
            slot = found;
            outcome
        });
        // Every invalid FAST token gets the same error, whether or not the account exists. A revoked or replaced token
        // is deleted, so it looks like an unknown one (XEP-0484 §"Server responsibilities").
        let (SaslStepOutcome::Success(mut success), Some(slot)) = (outcome, slot) else {
            return Err(SaslCondition::CredentialsExpired.into());
        };
        refuse_if_banned(login)?;
        let wanted = requested_token_mechanism(login);
        let granted = clients
            .record_token_login(held, slot, &wishes, wanted.as_deref())
            .await;
        success.grants = granted.map_err(|failure| match failure {
            FastLoginError::Rejected(FastTokenRejection::Expired) => SaslCondition::CredentialsExpired.into(),
            FastLoginError::Rejected(FastTokenRejection::Replayed) => SaslCondition::NotAuthorized.into(),
            FastLoginError::Store(error) => {
                tracing::warn!(%account, %error, "FAST token login failed: cannot save the token's use in the store; the client gets a temporary error");
                LoginFailure::temporary(LoginResult::StoreError)
            }
        })?;
        Ok(SaslStepOutcome::Success(success))
    }

    /// Completes a successful SASL2 login. Starts a SCRAM key upgrade (XEP-0480) if one is needed.
    /// Otherwise grants the client its id, resource and FAST token.
    pub(crate) async fn complete_sasl2_login(
        &self,
        login: &mut SaslLogin,
        outcome: Result<SaslStepOutcome, LoginFailure>,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        let Ok(SaslStepOutcome::Success(success)) = outcome else {
            return outcome;
        };
        if login.sasl2_options().is_none() {
            return Ok(SaslStepOutcome::Success(success));
        }
        refuse_if_banned(login)?;
        check_from(login, &success.account)?;
        let later = requested_upgrades(login, success.mechanism);
        if !later.is_empty() {
            return self.request_next_upgrade(login, success, later);
        }
        self.record_client(login, success).await
    }

    /// Starts the next upgrade task, or returns success if none is left.
    fn request_next_upgrade(
        &self,
        login: &mut SaslLogin,
        mut success: SaslSuccess,
        mut later: Vec<ScramHash>,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        let Some(hash) = later.pop() else {
            return Ok(SaslStepOutcome::Success(success));
        };
        let salts = ScramSalts::random().map_err(|_| LoginFailure::internal())?;
        let data = success.data.take();
        login.set_tasks(PendingScramUpgrades {
            success,
            current: ScramUpgradeTask::new(hash, salts.sha256, self.inner.iterations),
            remaining: later,
            is_started: false,
        });
        let task = upgrade::name(hash);
        Ok(SaslStepOutcome::Task { data, task })
    }

    /// Stores the SCRAM keys from an upgrade task and continues the login (XEP-0480 §"Performing the upgrade").
    /// Discards the keys if the password has changed in the meantime.
    pub(crate) async fn store_upgraded_keys(
        &self,
        login: &mut SaslLogin,
        tasks: PendingScramUpgrades,
        keys: ScramKeys,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        let (store, account) = (&self.inner.store, &tasks.success.account);
        let failed = |_: StoreError| LoginFailure::temporary(LoginResult::StoreError);
        let before = store.credentials(account).await.map_err(failed)?;
        if let Some(before) = before
            && login.stored_key_info().salt.as_deref() == Some(before.salt())
        {
            let after = before.clone().with_keys(tasks.current.hash(), keys);
            let salt = after.salt().to_vec();
            let kept = store.replace_credentials(account, before, after).await;
            if kept.map_err(failed)? {
                // The upgraded keys have a new salt. Remember it, or the rest of the login would
                // mistake the new salt for a password change.
                login.update_salt(&salt);
            }
        }
        if tasks.remaining.is_empty() {
            return self.record_client(login, tasks.success).await;
        }
        self.request_next_upgrade(login, tasks.success, tasks.remaining)
    }

    /// Records an authenticated SASL2 client, and grants it a client id, a resource and any requested token.
    async fn record_client(
        &self,
        login: &mut SaslLogin,
        mut success: SaslSuccess,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        let Some(wishes) = login.sasl2_options() else {
            return Ok(SaslStepOutcome::Success(success));
        };
        // A FAST token would outlast the revocation of a login token or a certificate.
        let token = requested_token_mechanism(login).filter(|_| {
            !matches!(
                success.mechanism,
                SaslMechanism::XOAuth2 | SaslMechanism::External
            )
        });
        let arrival = LoginWithoutFastToken {
            account: &success.account,
            access: &login.claimed().status.access,
            salt: login.stored_key_info().salt.as_deref(),
            knows_password: success.mechanism.proves_password(),
            sasl2_options: wishes,
            token: token.as_deref(),
            tokens_expire: login.claimed().grants_until,
        };
        success.grants = self.inner.clients.record_login(arrival).await;
        Ok(SaslStepOutcome::Success(success))
    }
}

/// Checks that the account matches the `from` of the stream header (XEP-0388 §"Initiation"). A bare domain matches
/// any of its accounts.
fn check_from(login: &SaslLogin, account: &BareJid) -> Result<(), LoginFailure> {
    let from = login
        .sasl2_options()
        .and_then(|wishes| wishes.from.as_ref());
    let is_another = |from: &BareJid| {
        from != account
            && folded(from.clone()) != folded(account.clone())
            && (from.local().is_some() || from.domain() != account.domain())
    };
    if from.is_some_and(is_another) {
        return Err(SaslCondition::InvalidAuthzid.into());
    }
    Ok(())
}

/// Returns the SCRAM hashes to upgrade (XEP-0480): those whose stored keys are outdated and that
/// the client has offered to upgrade. The caller takes them from the end.
///
/// Empty unless the client logged in with its password: a FAST token must not be enough to set new keys.
fn requested_upgrades(login: &SaslLogin, mechanism: SaslMechanism) -> Vec<ScramHash> {
    let Some(wishes) = login
        .sasl2_options()
        .filter(|_| mechanism.proves_password())
    else {
        return Vec::new();
    };
    let is_wanted = |hash: &&ScramHash| {
        let name = upgrade::name(**hash);
        wishes.upgrades.iter().any(|wanted| wanted == name)
    };
    let outdated = login.stored_key_info().outdated.iter().filter(is_wanted);
    outdated.copied().collect()
}

/// Handles `<next/>`, with which the client starts the requested task.
pub(crate) fn begin_task(
    login: &mut SaslLogin,
    task: &str,
) -> Result<SaslStepOutcome, LoginFailure> {
    let tasks = login.take_tasks();
    let is_it = |tasks: &PendingScramUpgrades| {
        upgrade::name(tasks.current.hash()) == task && !tasks.is_started
    };
    let Some(mut tasks) = tasks.filter(is_it) else {
        return Err(SaslCondition::MalformedRequest.into());
    };
    tasks.is_started = true;
    let payload = tasks.current.salt_element();
    login.set_tasks(tasks);
    Ok(SaslStepOutcome::TaskData(payload))
}

/// Handles `<task-data/>`, with which the client completes the task.
pub(crate) fn finish_task(
    login: &mut SaslLogin,
    payload: Option<&Element>,
) -> Result<(PendingScramUpgrades, ScramKeys), LoginFailure> {
    let Some(tasks) = login.take_tasks().filter(|tasks| tasks.is_started) else {
        return Err(SaslCondition::MalformedRequest.into());
    };
    let keys = tasks.current.finish(payload)?;
    Ok((tasks, keys))
}

/// The SASL mechanism for which the client requests a FAST token, if the server offers it.
fn requested_token_mechanism(login: &SaslLogin) -> Option<String> {
    let wanted = login.sasl2_options()?.token.as_deref()?;
    let offered = login.offer().tokens().iter();
    let mut names = offered.map(|mechanism| mechanism.name());
    names.find(|name| *name == wanted).map(str::to_owned)
}
