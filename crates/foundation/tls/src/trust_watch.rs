//! Signals when the certificate of an open connection must be verified again (RFC 6120 §13.7.2.3).

use std::future::pending;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Timers do not follow the wall clock when it is set, so no wait is longer than this.
const MAX_WAIT_SECONDS: u64 = 3600;

/// Watches the trusted CAs, and the expiry of a peer's certificates.
#[derive(Debug)]
pub struct TrustWatch {
    changes: watch::Receiver<()>,
    /// In Unix seconds.
    expiries: Vec<u64>,
    due: Instant,
}

impl TrustWatch {
    pub(crate) fn new(changes: &watch::Sender<()>, chain: &[CertificateDer<'_>]) -> Self {
        let expiry = |der: &CertificateDer<'_>| {
            let (_, certificate) = X509Certificate::from_der(der).ok()?;
            u64::try_from(certificate.validity().not_after.timestamp()).ok()
        };
        Self {
            changes: changes.subscribe(),
            expiries: chain.iter().filter_map(expiry).collect(),
            due: Instant::now(),
        }
    }

    /// Waits until the certificate may have become invalid. The first call does not wait, because the CAs may have changed
    /// during the handshake. Cancel safe.
    pub async fn changed(&mut self) {
        let changed = async {
            if self.changes.changed().await.is_err() {
                pending::<()>().await;
            }
        };
        timeout_at(self.due, changed).await.ok();
        let now = UnixTime::now().as_secs();
        let left = self.expiries.iter().filter_map(|it| it.checked_sub(now));
        self.due = Instant::now() + Duration::from_secs(left.fold(MAX_WAIT_SECONDS, u64::min) + 1);
    }

    /// Waits until `verify` fails, and returns its error.
    pub(crate) async fn until_refused<E>(mut self, verify: impl Fn() -> Result<(), E>) -> E {
        loop {
            self.changed().await;
            if let Err(error) = verify() {
                return error;
            }
        }
    }
}
