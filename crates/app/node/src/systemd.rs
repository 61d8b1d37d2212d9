//! Notifications for a systemd service with `Type=notify`: slow waits, readiness, watchdog, reload and shutdown.

use std::time::Duration;

use rookery_lifecycle::StartupOrShutdownWait;
use sd_notify::NotifyState;
use tokio::time::sleep;

use crate::context::NodeContext;

/// How far each report of a slow step extends systemd's timeout. Reports are sent every second.
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(30);

/// Shows a slow start-up or shutdown step in `systemctl status`, and extends systemd's timeout for it.
pub(crate) fn waiting(wait: &StartupOrShutdownWait) {
    // Replace control characters: in the notify protocol, a line break would start another variable assignment.
    let status = wait.to_string().replace(char::is_control, " ");
    send(&[NotifyState::Status(&status), extension(TIMEOUT_EXTENSION)]);
}

/// Clears the status line that `systemctl status` shows.
pub(crate) fn not_waiting() {
    send(&[NotifyState::Status("")]);
}

fn extension(time: Duration) -> NotifyState<'static> {
    NotifyState::ExtendTimeoutUsec(u32::try_from(time.as_micros()).unwrap_or(u32::MAX))
}

/// Reports readiness. If `WatchdogSec=` is set, also sends watchdog pings while all threads are healthy.
pub(crate) fn ready(context: &NodeContext) {
    send(&[NotifyState::Ready]);
    let Some(timeout) = sd_notify::watchdog_enabled() else {
        return;
    };
    let (health, clock) = (context.health.clone(), context.clock.clone());
    let watched = context.scopes.node.spawn("watchdog", async move {
        loop {
            if health.failure().is_none() && health.blocked_threads(clock.now()).is_empty() {
                send(&[NotifyState::Watchdog]);
            }
            sleep(timeout / 2).await;
        }
    });
    if let Err(error) = watched {
        tracing::error!(%error, "cannot start sending watchdog pings; systemd will treat the server as hung after WatchdogSec");
    }
}

/// Reports that a reload has begun; `reloaded` ends it.
pub(crate) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        // `Type=notify-reload` needs the timestamp to tell reloads apart.
        Ok(now) => send(&[NotifyState::Reloading, now]),
        Err(error) => {
            tracing::warn!(%error, "cannot notify systemd of the reload; `systemctl reload` may time out");
        }
    }
}

/// Reports that the reload has finished.
pub(crate) fn reloaded() {
    send(&[NotifyState::Ready]);
}

/// Reports that shutdown has begun, and may take up to `within`.
pub(crate) fn stopping(within: Duration) {
    send(&[NotifyState::Stopping]);
    send(&[extension(within.saturating_add(TIMEOUT_EXTENSION))]);
}

/// Sends a notification to systemd. Does nothing if the server does not run under systemd.
fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify systemd of the server's state; systemd may time out waiting for it");
    }
}
