//! Periodically asks a directory about the accounts that have a session or a push registration, and copies its groups.
//!
//! Each node checks its own sessions. The nodes divide the push registrations and the hosts' groups among them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use rookery_auth::directory::{Directory as _, Purpose, RevocationCause, Steps, Verdict};
use rookery_auth::groups::Groups;
use rookery_auth::{AccountError, AccountManager, HostAuthConfig, PushRegistration};
use rookery_delivery::{ClusterPeerRouting, SessionRegistry};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::BareJid;
use rookery_storage::AccountDataStore;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::configured::ConfiguredDirectory;
use crate::metrics::Problem;
use crate::push_index;
use crate::recent::Recent;
use crate::source::failure;

/// This many accounts may always be logged out together.
const FEW: usize = 10;
/// If the directory knows none of at least this many users, it has probably lost them.
const MIN_SAMPLE: usize = 3;
const CONCURRENT_HOSTS: usize = 4;
const CONCURRENT_REVOCATIONS: usize = 8;
/// An unchanged answer is compared with the store again after this time, or at the account's next login.
const SETTLED_MEMORY: Duration = Duration::from_secs(3600);

/// Dependencies of the periodic checks.
#[derive(Debug)]
pub struct RecheckContext {
    /// The accounts.
    pub accounts: AccountManager,
    /// The store.
    pub store: Arc<dyn AccountDataStore>,
    /// The hosts with their choice of a directory.
    pub hosts: ReloadableSettings<HashMap<String, HostAuthConfig>>,
    /// The sessions of this node.
    pub sessions: SessionRegistry,
    /// The cluster, if there is one.
    pub nodes: Option<Arc<dyn ClusterPeerRouting>>,
}

struct Checker {
    directory: Arc<ConfiguredDirectory>,
    context: Arc<RecheckContext>,
    /// The answers that the store is known to agree with, each with the time of the account's last login here.
    settled: Recent,
}

/// The result of a host's check: whether revocations are held back.
type Outcome = Result<bool, AccountError>;

/// Checks the directory's hosts again and again.
pub(crate) async fn run(directory: Arc<ConfiguredDirectory>, context: Arc<RecheckContext>) -> ! {
    let checker = Checker {
        directory,
        context,
        settled: Recent::new(SETTLED_MEMORY),
    };
    // Separately, so that a long list of groups delays no revocation.
    tokio::select! {
        never = checker.repeat(|it, host| it.check_users(host).boxed(), true) => never,
        never = checker.repeat(|it, host| it.maintain(host).boxed(), false) => never,
    }
}

impl Checker {
    async fn repeat(
        &self,
        check: fn(&Self, BareJid) -> BoxFuture<'_, Outcome>,
        refreshes_keys: bool,
    ) -> ! {
        let (period, metrics) = (
            self.directory.config.recheck(),
            &self.directory.gate.metrics,
        );
        let (mut deadline, mut problems) = (Instant::now() + period, Vec::new());
        loop {
            let start = Instant::now();
            if refreshes_keys {
                self.directory.gate.forget_outage(period);
                // The gate reports a failure.
                drop(self.directory.refresh_keys().await);
            }
            let checks = stream::iter(self.hosts())
                .map(|host| check(self, host.clone()).inspect(move |it| self.report(&host, it)));
            let mut checks = checks
                .buffer_unordered(CONCURRENT_HOSTS)
                .collect::<Vec<_>>()
                .boxed();
            let outcomes = if let Ok(outcomes) = timeout_at(deadline, &mut checks).await {
                outcomes
            } else {
                let _overdue = metrics.raise(Problem::Overdue);
                checks.await
            };
            if outcomes.iter().all(Result::is_ok) {
                deadline = start + period;
            }
            problems.clear();
            problems.extend((Instant::now() > deadline).then(|| metrics.raise(Problem::Overdue)));
            problems.extend(
                outcomes
                    .iter()
                    .any(|it| matches!(it, Ok(true)))
                    .then(|| metrics.raise(Problem::Held)),
            );
            // Two checks fit into the period, so one may fail.
            sleep_until(start + period * 2 / 5).await;
        }
    }

    fn hosts(&self) -> Vec<BareJid> {
        let hosts = self.context.hosts.snapshot();
        let own = hosts
            .iter()
            .filter(|(_, it)| it.directory.as_deref() == Some(self.directory.name()));
        own.map(|(host, _)| BareJid::from_prepared(host)).collect()
    }

    fn report(&self, host: &BareJid, outcome: &Outcome) {
        let error = match outcome {
            Ok(_) => return,
            Err(AccountError::Directory(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::warn!(directory = self.directory.name(), %host, error, "the periodic check of users and groups is incomplete; the unchecked ones stay as they are");
    }

    /// Whether this node does a part of a host's work.
    fn is_own(&self, host: &BareJid, part: u8) -> bool {
        let key = BareJid::from_prepared(&format!("{part}@{host}.invalid"));
        self.context
            .nodes
            .as_ref()
            .is_none_or(|it| it.epoch(&key).is_some())
    }

    /// Whether this node keeps a host's records up to date. A host that is being erased must get no new ones.
    fn maintains(&self, host: &BareJid) -> bool {
        self.is_own(host, 0)
            && self
                .context
                .hosts
                .get()
                .get(host.domain())
                .is_some_and(|it| !it.is_suspended)
    }

    async fn maintain(&self, host: BareJid) -> Outcome {
        if !self.maintains(&host) {
            return Ok(false);
        }
        let copied = if self.directory.has_groups() {
            self.copy_groups(&host).await
        } else {
            Ok(false)
        };
        if self.directory.lookup_source().is_some() {
            push_index::complete(&*self.context.store, &host).await?;
        }
        copied
    }

    async fn copy_groups(&self, host: &BareJid) -> Outcome {
        let (accounts, listed) = (
            &self.context.accounts,
            self.directory.groups(host.domain()).await?,
        );
        let records = accounts.host_records(host.domain());
        let members = |groups: &Groups| {
            groups
                .values()
                .filter(|it| it.options.is_from_directory)
                .map(|it| it.members.len())
                .sum::<usize>()
        };
        let copy = records.edit_groups(|groups| {
if members(&listed) == 0 && members(groups) > FEW && self.directory.config.max_revoked_percent < 100 {
return Err(failure("the directory shows no members of groups at all; if that is right, set max_revoked_percent = 100").into());
}
            groups.retain(|_, it| !it.options.is_from_directory);
            for (name, mut group) in listed {
                group
                    .members
                    .retain(|it, _| accounts.directory_name(it).is_some());
                groups.entry(name).or_insert(group);
            }
            Ok::<_, AccountError>(())
        });
        if self.maintains(host) && copy.await? {
            accounts.notifier().reload_groups(host.domain()).await;
        }
        Ok(false)
    }

    /// The accounts to check, each with the time of its last login on this node.
    async fn candidates(&self, host: &BareJid) -> Result<HashMap<BareJid, u64>, AccountError> {
        let mut accounts = HashMap::new();
        for session in self
            .context
            .sessions
            .list("", None, usize::MAX, |it| it.domain() == host.domain())
        {
            let since: &mut u64 = accounts.entry(session.jid.bare()).or_default();
            *since = session.connection.map_or(0, |it| it.since).max(*since);
        }
        for part in (0..PushRegistration::PARTS).filter(|it| self.is_own(host, *it)) {
            let found = self.context.store.find_data(
                host.domain(),
                PushRegistration::KIND,
                vec![PushRegistration::search_term(part)],
                usize::MAX,
            );
            for (account, _) in found.await? {
                accounts.entry(account).or_default();
            }
        }
        accounts.retain(|it, _| self.context.accounts.directory_name(it).is_some());
        Ok(accounts)
    }

    async fn check_users(&self, host: BareJid) -> Outcome {
        let Some(source) = self.directory.lookup_source() else {
            return Ok(false);
        };
        let logins = self.candidates(&host).await?;
        let mut accounts: Vec<_> = logins.keys().cloned().collect();
        if accounts.is_empty() && self.directory.gate.is_failing() {
            // Notices the end of an outage while nobody logs in.
            accounts.push(BareJid::from_prepared(&format!("rookery-probe@{host}")));
        }
        let batches: Vec<_> = accounts
            .chunks(source.batch_size())
            .map(<[_]>::to_vec)
            .collect();
        let batches = stream::iter(batches).map(|it| self.check_batch(it, &logins));
        let mut batches =
            batches.buffer_unordered(self.directory.config.concurrent_requests.div_ceil(2));
        let (mut by_cause, mut checked, mut error) = (HashMap::<_, Vec<_>>::new(), 0, None);
        while let Some(batch) = batches.next().await {
            for (account, verdict, cause) in
                batch.map_err(|it| error = Some(it)).unwrap_or_default()
            {
                checked += 1;
                if let Some(cause) = cause {
                    by_cause.entry(cause).or_default().push((account, verdict));
                }
            }
        }
        let mut is_held = false;
        for (cause, affected) in by_cause {
            let judged = self.is_implausible(&host, cause, &affected, checked).await;
            let Ok(is_implausible) = judged.map_err(|it| error = Some(it)) else {
                continue;
            };
            if is_implausible {
                tracing::error!(directory = self.directory.name(), %host, ?cause, count = affected.len(), checked, "the directory would log out too many users, so none of them is; if it is right, set max_revoked_percent = 100");
                is_held = true;
                continue;
            }
            let revocations = stream::iter(affected)
                .map(|(account, verdict)| self.revoke(account, verdict, cause));
            let results: Vec<_> = revocations
                .buffer_unordered(CONCURRENT_REVOCATIONS)
                .collect()
                .await;
            error = results.into_iter().find_map(Result::err).or(error);
        }
        error.filter(|_| !is_held).map_or(Ok(is_held), Err)
    }

    /// Stores the answers that revoke nothing. Leaves out anonymous sessions and the accounts that are already out.
    async fn check_batch(
        &self,
        accounts: Vec<BareJid>,
        logins: &HashMap<BareJid, u64>,
    ) -> Result<Vec<(BareJid, Verdict, Option<RevocationCause>)>, AccountError> {
        let (manager, name, mut findings) =
            (&self.context.accounts, self.directory.name(), Vec::new());
        let verdicts = self
            .directory
            .look_up_all(&accounts, Purpose::Recheck, &Steps::default())
            .await?;
        for (account, verdict) in accounts.into_iter().zip(verdicts) {
            let (answer, mut cause) = ((&verdict, logins.get(&account)), None);
            if !self.settled.contains(answer) {
                let status = manager.status(&account).await?;
                if status.link.is_none() && !self.context.store.account_exists(&account).await? {
                    continue;
                }
                cause = status.revocation_cause(name, verdict.as_ref());
                if cause.is_none() {
                    manager
                        .apply_verdict(name, &account, &status, &verdict)
                        .await?;
                } else if status.is_disabled() {
                    // An earlier revocation has not reached all grants.
                    manager
                        .apply_verdict(name, &account, &status, &verdict)
                        .await?;
                    continue;
                }
                self.settled.set(answer, verdict.is_ok() && cause.is_none());
            }
            if verdict.is_ok() && cause.is_none() {
                self.directory.mark_confirmed(&account);
            }
            findings.push((account, verdict, cause));
        }
        Ok(findings)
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
        Ok(())
    }
}
