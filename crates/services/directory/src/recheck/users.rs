//! Asks a directory about a list of accounts, and logs out the users who have left.
//!
//! An answer counts only if a later check repeats it, and if it is plausible beside the other answers.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, future, stream};
use rookery_auth::AccountError;
use rookery_auth::directory::{Directory as _, Purpose, Refusal, RevocationCause, Steps, Verdict};
use rookery_stanza::BareJid;
use tokio::time::Instant;

use super::{Outcome, RecheckContext};
use crate::configured::ConfiguredDirectory;
use crate::recent::Recent;
use crate::source::failure;

/// This many accounts may always be logged out together.
pub(super) const FEW: usize = 10;
/// If the directory knows none of at least this many users, it has probably lost them.
const MIN_SAMPLE: usize = 3;
const CONCURRENT_REVOCATIONS: usize = 8;
/// An unchanged answer is compared with the store again after this time, or at the account's next login.
const SETTLED_MEMORY: Duration = Duration::from_secs(3600);

/// The accounts with a session or a push registration, each with the time of its last login on this node.
pub(super) type Logins = HashMap<BareJid, u64>;

/// An account, the directory's answer, and why that would log it out.
type Finding = (BareJid, Verdict, Option<RevocationCause>);

pub(super) struct UserCheck {
    directory: Arc<ConfiguredDirectory>,
    context: Arc<RecheckContext>,
    /// The answers that the store is known to agree with, each with the time of the account's last login here.
    settled: Recent,
}

/// Which accounts a check is about.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    Active(&'a Logins),
    /// Other accounts, as many as there is time for.
    Idle,
}

/// The result of a check.
#[derive(Default)]
pub(super) struct Report {
    /// The number of accounts, from the start of the list, that the directory was asked about.
    pub(super) asked: usize,
    /// Whether an answer waits for its repetition.
    pub(super) has_doubts: bool,
    pub(super) is_held: bool,
    error: Option<AccountError>,
    checked: usize,
    findings: HashMap<RevocationCause, Vec<(BareJid, Verdict)>>,
}

impl Report {
    fn add(&mut self, answer: Result<Option<Finding>, AccountError>) {
        match answer {
            Ok(Some((account, verdict, cause))) => {
                self.checked += 1;
                if let Some(cause) = cause {
                    self.findings
                        .entry(cause)
                        .or_default()
                        .push((account, verdict));
                }
            }
            Ok(None) => {}
            Err(error) => self.error = Some(error),
        }
    }

    pub(super) fn into_outcome(self) -> Outcome {
        self.error
            .filter(|_| !self.is_held)
            .map_or(Ok(self.is_held), Err)
    }
}

impl UserCheck {
    pub(super) fn new(directory: Arc<ConfiguredDirectory>, context: Arc<RecheckContext>) -> Self {
        Self {
            directory,
            context,
            settled: Recent::new(SETTLED_MEMORY),
        }
    }

    pub(super) async fn run(
        &self,
        host: &BareJid,
        accounts: &[BareJid],
        scope: Scope<'_>,
    ) -> Report {
        let mut report = self.ask(accounts, scope).await;
        if report.asked < accounts.len() && matches!(scope, Scope::Active(_)) {
            report.error = report.error.or(Some(
                failure("no time is left for the accounts whose last lookup has timed out").into(),
            ));
        }
        for (cause, affected) in std::mem::take(&mut report.findings) {
            match self
                .is_implausible(host, cause, &affected, report.checked)
                .await
            {
                Ok(false) => self.revoke_repeated(cause, affected, &mut report).await,
                Ok(true) => {
                    tracing::error!(directory = self.directory.name(), %host, ?cause, count = affected.len(), checked = report.checked, "the directory would log out too many users, so none of them is; if it is right, set max_revoked_percent = 100");
                    report.is_held = true;
                }
                Err(error) => report.error = Some(error),
            }
        }
        report
    }

    /// Logs the directory's user out of an account that `auth.local_accounts` has taken over.
    pub(super) async fn release(&self, account: &BareJid) -> Result<(), AccountError> {
        let accounts = &self.context.accounts;
        let status = accounts.status(account).await?;
        if status.link.as_ref().is_some_and(|it| !it.is_disabled) {
            accounts
                .apply_verdict(
                    self.directory.name(),
                    account,
                    &status,
                    &Err(Refusal::Unknown),
                )
                .await?;
        }
        Ok(())
    }

    async fn ask(&self, accounts: &[BareJid], scope: Scope<'_>) -> Report {
        let size = self
            .directory
            .lookup_source()
            .map_or(1, |it| it.batch_size());
        let (config, timed_out) = (&self.directory.config, &self.directory.progress.timed_out);
        let (concurrency, budget) = match scope {
            Scope::Active(_) => (
                config.concurrent_requests.div_ceil(2),
                config.recheck() / 10,
            ),
            Scope::Idle => (config.concurrent_requests.div_ceil(8), config.recheck() / 5),
        };
        // Idle accounts, and those that have timed out, are asked about only for a part of the period.
        let mut until = None;
        let is_due = move |batch: &Vec<BareJid>| {
            let is_optional = matches!(scope, Scope::Idle)
                || batch.iter().all(|it| timed_out.lock().contains_key(it));
            future::ready(
                !is_optional || Instant::now() < *until.get_or_insert(Instant::now() + budget),
            )
        };
        let batches: Vec<_> = accounts.chunks(size).map(<[_]>::to_vec).collect();
        let mut batches = stream::iter(batches)
            .take_while(is_due)
            .map(|it| self.ask_batch(it, scope))
            .buffer_unordered(concurrency);
        let mut report = Report::default();
        while let Some(answers) = batches.next().await {
            report.asked += answers.len();
            for answer in answers {
                report.add(answer);
            }
        }
        report
    }

    /// Returns a result for each account, so that one failure does not shield the others.
    async fn ask_batch(
        &self,
        accounts: Vec<BareJid>,
        scope: Scope<'_>,
    ) -> Vec<Result<Option<Finding>, AccountError>> {
        let (steps, start) = (Steps::default(), Instant::now());
        let answers = self
            .directory
            .look_up_all(&accounts, Purpose::Recheck, &steps)
            .await;
        let is_timeout = answers.is_err() && start.elapsed() >= self.directory.config.timeout();
        self.directory.progress.note_lookup(&accounts, is_timeout);
        let answers = answers.unwrap_or_else(|error| vec![Err(error); accounts.len()]);
        let mut findings = Vec::new();
        for (account, answer) in accounts.into_iter().zip(answers) {
            findings.push(match answer {
                Ok(verdict) => self.compare(account, verdict, scope).await,
                Err(error) => Err(error.into()),
            });
        }
        findings
    }

    /// Stores an answer that revokes nothing. Leaves out anonymous sessions and the accounts that are already out.
    async fn compare(
        &self,
        account: BareJid,
        verdict: Verdict,
        scope: Scope<'_>,
    ) -> Result<Option<Finding>, AccountError> {
        let (manager, name) = (&self.context.accounts, self.directory.name());
        let login = match scope {
            Scope::Active(logins) => logins.get(&account),
            Scope::Idle => None,
        };
        let (answer, is_idle) = ((&verdict, login), matches!(scope, Scope::Idle));
        let mut cause = None;
        if is_idle || !self.settled.contains(answer) {
            let status = manager.status(&account).await?;
            if status.link.is_none() && !self.context.store.account_exists(&account).await? {
                return Ok(None);
            }
            cause = status.revocation_cause(name, verdict.as_ref());
            let is_out = status.is_disabled() && cause.is_some();
            let needs_write = match (&status.link, cause) {
                // Only a login or a revocation links an idle account.
                (link, None) => link.is_some() || !is_idle,
                // An earlier revocation has not reached all grants, or release 0.2.0 has not made the account findable.
                (Some(link), Some(cause)) if is_out => {
                    !is_idle || cause == RevocationCause::NewPassword || link.left_at.is_none()
                }
                (_, Some(_)) => false,
            };
            if needs_write {
                manager
                    .apply_verdict(name, &account, &status, &verdict)
                    .await?;
            }
            if is_out {
                return Ok(None);
            }
            self.settled
                .set(answer, !is_idle && verdict.is_ok() && cause.is_none());
        }
        if cause.is_none() {
            self.directory.progress.doubts.lock().remove(&account);
            if verdict.is_ok() && !is_idle {
                self.directory.mark_confirmed(&account);
            }
        }
        // An idle account's next FAST login notices a new password.
        cause.take_if(|it| is_idle && *it == RevocationCause::NewPassword);
        Ok(Some((account, verdict, cause)))
    }

    /// Revokes the accounts for which an earlier check has given the same answer, and remembers the others.
    async fn revoke_repeated(
        &self,
        cause: RevocationCause,
        mut affected: Vec<(BareJid, Verdict)>,
        report: &mut Report,
    ) {
        let (min_age, count) = (self.directory.config.recheck() / 5, affected.len());
        affected.retain(|(account, _)| {
            let mut doubts = self.directory.progress.doubts.lock();
            let earlier = doubts.remove(account).filter(|it| it.0 == cause);
            let since = earlier.map_or_else(Instant::now, |it| it.1);
            doubts.insert(account.clone(), (cause, since));
            since.elapsed() >= min_age
        });
        report.has_doubts |= affected.len() < count;
        let mut results = stream::iter(affected)
            .map(|(account, verdict)| self.revoke(account, verdict, cause))
            .buffer_unordered(CONCURRENT_REVOCATIONS);
        while let Some(result) = results.next().await {
            report.error = result.err().or(report.error.take());
        }
    }

    /// Whether a fault of the directory explains these answers better than a change of its users.
    async fn is_implausible(
        &self,
        host: &BareJid,
        cause: RevocationCause,
        affected: &[(BareJid, Verdict)],
        checked: usize,
    ) -> Outcome {
        let percent = usize::from(self.directory.config.max_revoked_percent);
        if affected.len() > FEW.max(checked * percent / 100) {
            return Ok(true);
        }
        if cause != RevocationCause::Unknown || affected.len() < checked || percent == 100 {
            return Ok(false);
        }
        let (accounts, mut unknown) = (
            &self.context.accounts,
            affected
                .iter()
                .map(|(it, _)| it.clone())
                .collect::<BTreeSet<_>>(),
        );
        for other in accounts.list(host.domain(), None, 10 * FEW).await? {
            if accounts.directory_name(&other).is_none()
                || accounts.status(&other).await?.is_disabled()
                || !unknown.insert(other.clone())
            {
                continue;
            }
            if let Some(Ok(_)) = self
                .directory
                .look_up(&other, Purpose::Recheck, &Steps::default())
                .await?
            {
                return Ok(false);
            }
        }
        Ok(unknown.len() >= MIN_SAMPLE)
    }

    async fn revoke(
        &self,
        account: BareJid,
        verdict: Verdict,
        cause: RevocationCause,
    ) -> Result<(), AccountError> {
        let (accounts, directory) = (&self.context.accounts, self.directory.name());
        let _revoking = self.directory.progress.revoking.read().await;
        // A login or another node may have applied the answer meanwhile.
        let status = accounts.status(&account).await?;
        if status.revocation_cause(directory, verdict.as_ref()) == Some(cause)
            && !status.is_disabled()
        {
            accounts
                .apply_verdict(directory, &account, &status, &verdict)
                .await?;
            self.directory
                .gate
                .metrics
                .revocations
                .of(cause)
                .increment();
            tracing::info!(directory, %account, ?cause, "an account is logged out because of its directory's answer");
        }
        self.directory.progress.doubts.lock().remove(&account);
        Ok(())
    }
}
