//! What systemd is told of a service with `Type=notify`: what it waits for, that it is ready, that it lives, and that it ends.

use std::time::Duration;

use rookery_lifecycle::Wait;
use sd_notify::NotifyState;
use tokio::time::sleep;

use super::context::NodeContext;

/// How much more time each report of a wait asks for. Reports come every second.
const EXTENSION: Duration = Duration::from_secs(30);

/// Shows a slow wait in `systemctl status`, and keeps systemd from killing the server for it.
pub(super) fn waiting(wait: &Wait) {
    // A line break would begin another assignment.
    let status = wait.to_string().replace(char::is_control, " ");
    tell(&[NotifyState::Status(&status), extension(EXTENSION)]);
}

/// Clears the status.
pub(super) fn not_waiting() {
    tell(&[NotifyState::Status("")]);
}

fn extension(time: Duration) -> NotifyState<'static> {
    NotifyState::ExtendTimeoutUsec(u32::try_from(time.as_micros()).unwrap_or(u32::MAX))
}

/// Says that the server is ready, and from then on that it lives, if `WatchdogSec=` is set and its threads work.
pub(super) fn ready(context: &NodeContext) {
    tell(&[NotifyState::Ready]);
    let Some(patience) = sd_notify::watchdog_enabled() else {
        return;
    };
    let (health, clock) = (context.health.clone(), context.clock.clone());
    let watched = context.scopes.own.spawn("watchdog", async move {
        loop {
            if health.failure().is_none() && health.late(clock.now()).is_empty() {
                tell(&[NotifyState::Watchdog]);
            }
            sleep(patience / 2).await;
        }
    });
    if let Err(error) = watched {
        tracing::error!(%error, "systemd is not told that the server lives");
    }
}

/// Says that the server reads its configuration again, until `done`.
pub(super) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        // Whoever reloads with `Type=notify-reload` wants to know the time as well, to tell two reloads apart.
        Ok(now) => tell(&[NotifyState::Reloading, now]),
        Err(error) => tracing::warn!(%error, "systemd is not told that the server reloads"),
    }
}

/// Says that it has done so, and goes on.
pub(super) fn reloaded() {
    tell(&[NotifyState::Ready]);
}

/// Says that the server ends, which may take this long.
pub(super) fn ending(within: Duration) {
    tell(&[NotifyState::Stopping]);
    tell(&[extension(within.saturating_add(EXTENSION))]);
}

/// Does nothing where there is no systemd.
fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "systemd cannot be told how the server is");
    }
}
