//! Signal handling: SIGTERM and SIGINT shut down, SIGHUP reloads.

use std::io;

use tokio::signal::unix::{self, SignalKind, signal};

/// The action that a signal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignalAction {
    /// Shut down.
    Shutdown,
    /// Reload the configuration and certificates.
    Reload,
}

/// Receives SIGTERM, SIGINT and SIGHUP.
#[derive(Debug)]
pub(crate) struct SignalListener {
    terminate: unix::Signal,
    interrupt: unix::Signal,
    hangup: unix::Signal,
}

// === impl SignalListener ===

impl SignalListener {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    pub(crate) async fn next(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.terminate.recv() => SignalAction::Shutdown,
            _ = self.interrupt.recv() => SignalAction::Shutdown,
            _ = self.hangup.recv() => SignalAction::Reload,
        }
    }

    /// Waits for a shutdown signal.
    pub(crate) async fn wait_for_shutdown(&mut self) {
        while self.next().await != SignalAction::Shutdown {}
    }
}
