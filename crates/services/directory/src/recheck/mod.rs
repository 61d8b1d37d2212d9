//! Periodically asks a directory about its accounts, and copies its groups.
//!
//! Each node checks its own sessions. The nodes divide the push registrations, and each host's groups and other accounts,
//! among them.

mod progress;
mod users;

use std::collections::HashMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use rookery_auth::directory::{Directory as _, SweepPosition};
use rookery_auth::groups::Groups;
use rookery_auth::{AccountError, AccountManager, HostAuthConfig, PushRegistration};
use rookery_delivery::{ClusterPeerRouting, SessionRegistry};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::BareJid;
use rookery_stanza::jid::enforce_localpart;
use rookery_storage::AccountDataStore;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::configured::ConfiguredDirectory;
use crate::metrics::Problem;
use crate::push_index;
use crate::recent::Recent;
use crate::source::failure;
pub(crate) use progress::Progress;
use users::{FEW, Logins, Report, Scope, UserCheck};

/// The next checks know an answer for twice this time, or for two periods if that is longer.
const MIN_MEMORY: Duration = Duration::from_secs(600);
const CONCURRENT_HOSTS: usize = 4;
/// The number of accounts without a session or push registration that one check visits, in all hosts together.
const SWEPT_ACCOUNTS: usize = 2000;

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
    users: UserCheck,
    /// The warnings that are in the log.
    warned: Recent,
}

/// The result of a host's check: whether revocations are held back.
type Outcome = Result<bool, AccountError>;

/// Checks the directory's hosts again and again, until `stop` ends.
pub(crate) async fn run(
    directory: Arc<ConfiguredDirectory>,
    context: Arc<RecheckContext>,
    stop: impl Future,
) {
    let checker = Checker {
        users: UserCheck::new(Arc::clone(&directory), Arc::clone(&context)),
        warned: Recent::new(Recent::DAY),
        directory,
        context,
    };
    // Separately, so that a long list of groups delays no revocation.
    tokio::select! {
        never = checker.repeat(|it, host| it.check_users(host).boxed(), true) => never,
        never = checker.repeat(|it, host| it.maintain(host).boxed(), false) => never,
        _idle = stop.then(|_| checker.directory.progress.revoking.write()) => {}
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
        let mut is_complete = true;
        loop {
            let start = Instant::now();
            if refreshes_keys {
                self.directory
                    .progress
                    .prune(&self.hosts(), period.max(MIN_MEMORY) * 2);
                self.directory.gate.forget_outage(period);
                self.directory.refresh_keys().await;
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
            let was_complete =
                std::mem::replace(&mut is_complete, outcomes.iter().all(Result::is_ok));
            if is_complete {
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
            // A user is logged out by the second of two checks, which fit into the period with one early retry.
            let tenths = if was_complete && !is_complete { 1 } else { 4 };
            sleep_until(start + period * tenths / 10).await;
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
        if self.directory.lookup_source().is_none() {
            return copied;
        }
        push_index::complete(&*self.context.store, &host).await?;
        let is_held = self.sweep(&host).await?;
        if is_held { Ok(true) } else { copied }
    }

    async fn copy_groups(&self, host: &BareJid) -> Outcome {
        let (accounts, mut listed) = (
            &self.context.accounts,
            self.directory.groups(host.domain()).await?,
        );
        self.remove_invalid_members(&mut listed).await?;
        let records = accounts.host_records(host.domain());
        let members = |groups: &Groups| {
            groups
                .values()
                .filter(|it| it.options.is_from_directory)
                .map(|it| it.members.len())
                .sum::<usize>()
        };
        let is_guarded = self.directory.config.max_revoked_percent < 100;
        let emptied = "the directory shows no members of groups at all; if that is right, set max_revoked_percent = 100";
        let copy = records.edit_groups(|groups| {
            if is_guarded && members(&listed) == 0 && members(groups) > FEW {
                return Err(failure(emptied).into());
            }
            groups.retain(|_, it| !it.options.is_from_directory);
            for (name, mut group) in listed {
                group
                    .members
                    .retain(|it, _| accounts.directory_name(it).is_some());
                match groups.entry(name) {
                    Entry::Vacant(entry) => drop(entry.insert(group)),
                    Entry::Occupied(entry) => self.warn_of_taken_name(host, entry.key()),
                }
            }
            Ok::<_, AccountError>(())
        });
        if self.maintains(host) && copy.await? {
            accounts.notifier().reload_groups(host.domain()).await;
        }
        Ok(false)
    }

    /// Removes the members that have no account, and whose names can get none (RFC 7622 §3.3).
    async fn remove_invalid_members(&self, groups: &mut Groups) -> Result<(), AccountError> {
        for group in groups.values_mut() {
            let is_invalid =
                |it: &&BareJid| it.local().is_some_and(|it| enforce_localpart(it).is_err());
            for member in group
                .members
                .keys()
                .filter(is_invalid)
                .cloned()
                .collect::<Vec<_>>()
            {
                if self.context.store.account_exists(&member).await? {
                    continue;
                }
                group.members.remove(&member);
                if self.warned.insert(&member) {
                    tracing::warn!(%member, "a directory's user is left out of the shared groups, because the name can get no account");
                }
            }
        }
        Ok(())
    }

    fn warn_of_taken_name(&self, host: &BareJid, group: &str) {
        if self.warned.insert((host, group)) {
            tracing::warn!(%host, group, "a directory's group is not copied, because the host has its own group of that name; delete that one");
        }
    }

    async fn candidates(&self, host: &BareJid) -> Result<Logins, AccountError> {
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
        if self.directory.lookup_source().is_none() {
            return Ok(false);
        }
        let logins = Arc::new(self.candidates(&host).await?);
        let mut accounts: Vec<_> = logins.keys().cloned().collect();
        // The same order gives each account the same time between two checks. Those that have timed out take turns at the end.
        let timed_out = self.directory.progress.timed_out.lock().clone();
        accounts.sort_by_cached_key(|it| (timed_out.get(it).copied(), it.clone()));
        if accounts.is_empty() && self.directory.gate.is_failing() {
            // Notices the end of an outage while nobody logs in.
            accounts.push(BareJid::from_prepared(&format!("rookery-probe@{host}")));
        }
        let report = self
            .users
            .run(&host, &accounts, Scope::Active(&logins))
            .await;
        self.directory
            .progress
            .sweeps
            .lock()
            .entry(host)
            .or_default()
            .active = Some(logins).filter(|_| !report.is_held);
        report.into_outcome()
    }

    /// Checks the next page of a host's accounts without a session or push registration, so that their leavers are found.
    async fn sweep(&self, host: &BareJid) -> Outcome {
        let (records, sweeps) = (
            self.context.accounts.host_records(host.domain()),
            &self.directory.progress.sweeps,
        );
        let Some(sweep) = sweeps.lock().get(host).cloned() else {
            return Ok(false);
        };
        let before = records.sweep_position().await?;
        let mut position = SweepPosition {
            is_held: true,
            ..before.clone()
        };
        let mut outcome = Ok(false);
        if let Some(active) = &sweep.active {
            let (report, next) = self.check_page(host, &before.after, active).await?;
            let is_repeated = report.has_doubts && !sweep.is_repeated;
            sweeps.lock().entry(host.clone()).or_default().is_repeated = is_repeated;
            if !is_repeated && !report.is_held {
                position.after = next;
            }
            position.is_held = report.is_held;
            outcome = report.into_outcome();
        }
        if position != before && self.maintains(host) {
            records.set_sweep_position(&position).await?;
        }
        outcome
    }

    /// Checks the idle accounts of one page. Also returns the localpart after which the next page starts.
    async fn check_page(
        &self,
        host: &BareJid,
        after: &str,
        active: &Logins,
    ) -> Result<(Report, String), AccountError> {
        let (accounts, progress) = (&self.context.accounts, &self.directory.progress);
        let size = (SWEPT_ACCOUNTS / progress.sweeps.lock().len().max(1)).max(FEW);
        let page = accounts.list(host.domain(), Some(after), size).await?;
        let end = page.last().filter(|_| page.len() == size).cloned();
        let (mut page, local): (Vec<_>, Vec<_>) = page
            .into_iter()
            .partition(|it| accounts.directory_name(it).is_some());
        for account in &local {
            self.users.release(account).await?;
        }
        let period = self.directory.config.recheck();
        let is_resting = |it: &BareJid| {
            (progress.timed_out.lock().get(it)).is_some_and(|at| at.elapsed() < period)
        };
        page.retain(|it| !active.contains_key(it) && !is_resting(it));
        let report = self.users.run(host, &page, Scope::Idle).await;
        let last = match page.split_at_checked(report.asked) {
            Some((asked, [_, ..])) => asked.last(),
            _ => end.as_ref(),
        };
        Ok((
            report,
            last.and_then(BareJid::local).unwrap_or_default().to_owned(),
        ))
    }
}
