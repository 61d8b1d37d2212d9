//! The store's health: what the monitor has found, and what the statements report to it.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_stanza::BareJid;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;

/// Appends are stalled once they have hung or failed for this long.
const STALL_TIME: Duration = Duration::from_secs(5);
/// How often a stalled append is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// For how long a report counts. It outlasts the time until the next append can be found stalled.
const REPORT_LIFETIME: Duration = Duration::from_secs(7);
/// Minimum time between log lines about failed statements: with another error, and with the same.
const LOG_INTERVALS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];

/// What the monitor knows, shared with the connection pools.
#[derive(Debug, Default)]
pub(crate) struct PrimaryStatus {
    pub(crate) primary: Mutex<Option<Primary>>,
    pub(crate) fault: Mutex<Option<String>>,
    /// The fault, if its cause is a setting of the server. Writes are refused meanwhile.
    pub(crate) unsafe_setting: Mutex<Option<&'static str>>,
    pub(crate) check_requested: Notify,
    stalls: Mutex<Stalls>,
    refusals: Mutex<Option<Refusals>>,
    last_logged: Mutex<Option<(Instant, Failure)>>,
}

/// The host to which statements go.
#[derive(Clone, Debug)]
pub(crate) struct Primary {
    /// Position among the URL's hosts.
    pub(crate) index: usize,
    /// Whether new sessions have the isolation level that the statements are written for.
    pub(crate) reads_committed: bool,
    /// Cancelled when the host is given up, which closes all connections to it.
    pub(crate) lost: CancellationToken,
}

/// The appends that have stalled since a message was last stored in time.
#[derive(Debug, Default)]
struct Stalls {
    /// How many are still running.
    running: usize,
    /// When one was last reported, and its last error.
    last: Option<(Instant, Option<Failure>)>,
}

/// The appends that were refused since a message was last stored.
#[derive(Debug)]
struct Refusals {
    first: Instant,
    last: Instant,
    first_account: BareJid,
    has_other_accounts: bool,
    cause: Failure,
}

impl PrimaryStatus {
    /// The current primary, or why there is none.
    pub(crate) fn primary(&self) -> Result<Primary, Failure> {
        let primary = self.primary.lock().clone();
        let fault = || self.fault().unwrap_or_else(|| "no primary".to_owned());
        primary.ok_or_else(|| Failure::Temporary(fault()))
    }

    /// Why the store is unusable, and what to do.
    pub(crate) fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    /// Brings the next health check forward.
    pub(crate) fn request_check(&self) {
        self.check_requested.notify_one();
    }

    /// Runs an append, and reports it with its `last_failure` for as long as it is stalled. Not cancel-safe.
    pub(crate) async fn watch_for_stall<T>(
        &self,
        append: impl Future<Output = T>,
        last_failure: impl Fn() -> Option<Failure>,
    ) -> T {
        let mut append = pin!(append);
        if let Ok(result) = timeout(STALL_TIME, &mut append).await {
            return result;
        }
        self.stalls.lock().running += 1;
        loop {
            self.stalls.lock().last = Some((Instant::now(), last_failure()));
            if let Ok(result) = timeout(REPORT_INTERVAL, &mut append).await {
                self.stalls.lock().running -= 1;
                return result;
            }
        }
    }

    /// Reports that the database has refused an account's messages.
    pub(crate) fn report_refusal(&self, account: &BareJid, cause: &Failure) {
        let (mut refusals, now) = (self.refusals.lock(), Instant::now());
        let refusals = refusals.get_or_insert_with(|| Refusals {
            first: now,
            last: now,
            first_account: account.clone(),
            has_other_accounts: false,
            cause: cause.clone(),
        });
        refusals.last = now;
        refusals.has_other_accounts |= refusals.first_account != *account;
    }

    /// Reports that the database has stored messages. That ends a stall, unless this append or another is stalled.
    pub(crate) fn report_stored(&self) {
        *self.refusals.lock() = None;
        let mut stalls = self.stalls.lock();
        if stalls.running == 0 {
            stalls.last = None;
        }
    }

    /// The fault of a primary that passes its checks, but stores no messages.
    pub(crate) fn append_fault(&self) -> Option<String> {
        if let Some(refusals) = &*self.refusals.lock()
            && refusals.has_other_accounts
            && refusals.first.elapsed() >= STALL_TIME
            && refusals.last.elapsed() < REPORT_LIFETIME
        {
            return Some(format!(
                "PostgreSQL refuses all messages: {}",
                refusals.cause
            ));
        }
        let stall = self.stalls.lock().last.clone();
        let (_, cause) = stall.filter(|(at, _)| at.elapsed() < REPORT_LIFETIME)?;
        let cause = cause.map_or_else(
            || "look in pg_stat_activity for locks and for waits for the standby".to_owned(),
            |failure| failure.to_string(),
        );
        let seconds = STALL_TIME.as_secs();
        Some(format!(
            "storing messages takes more than {seconds} seconds: {cause}"
        ))
    }

    /// Logs why a statement was given up. An outage fails many, so the lines are rate-limited.
    pub(crate) fn log_failure(&self, error: &Failure) {
        let ([other, same], mut logged) = (LOG_INTERVALS, self.last_logged.lock());
        if let Some((at, last)) = &*logged
            && at.elapsed() < if last == error { same } else { other }
        {
            return;
        }
        *logged = Some((Instant::now(), error.clone()));
        drop(logged);
        if matches!(error, Failure::Permanent(_)) {
            tracing::error!(%error, "PostgreSQL refused a statement");
        } else {
            tracing::warn!(%error, "a PostgreSQL statement failed until its retry timeout");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const QUICK: Duration = Duration::from_millis(10);
    const SLOW: Duration = Duration::from_secs(10);

    async fn store(status: &PrimaryStatus, duration: Duration) {
        let append = async {
            sleep(duration).await;
            status.report_stored();
        };
        status.watch_for_stall(append, || None).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_ends_when_a_message_is_stored_in_time() {
        let status = PrimaryStatus::default();
        store(&status, SLOW).await;
        assert!(status.append_fault().is_some());
        store(&status, QUICK).await;
        assert_eq!(status.append_fault(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_expires_without_further_appends() {
        let status = PrimaryStatus::default();
        store(&status, SLOW).await;
        sleep(REPORT_LIFETIME).await;
        assert_eq!(status.append_fault(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_series_of_slow_appends_is_one_fault() {
        let status = PrimaryStatus::default();
        store(&status, SLOW).await;
        let check = async {
            while status.append_fault().is_some() {
                sleep(QUICK).await;
            }
        };
        tokio::select! {
            () = check => panic!("the fault ended"),
            () = async { for _ in 0..3 { store(&status, SLOW).await } } => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quick_appends_do_not_hide_a_stalled_one() {
        let status = PrimaryStatus::default();
        let other_connection = async {
            sleep(STALL_TIME).await;
            for _ in 0..200 {
                store(&status, QUICK).await;
                assert!(status.append_fault().is_some());
            }
        };
        tokio::join!(store(&status, SLOW), other_connection);
    }
}
