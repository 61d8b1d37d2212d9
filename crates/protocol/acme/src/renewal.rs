//! Orders, renews and stores ACME certificates. A new one is loaded like any changed certificate file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rookery_lifecycle::Clock;
use rookery_telemetry::{CounterFamily, MetricRegistry, label};
use rookery_tls::{CertificateError, CertificateStore, DevelopmentCertificateFiles};
use tokio::time::sleep;

use crate::schedule::{NextRenewalAction, RenewalSchedule};
use crate::{AcmeChallenges, AcmeClient, AcmeConfig, AcmeError, IssuedCertificate, write_private};

/// The longest time that the renewal task sleeps, so that it notices changed host names or a changed clock.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

label! {
    /// How an ACME certificate order ended.
    enum AcmeOrderOutcome("outcome") {
        /// The certificate was issued and stored.
        Issued = "issued",
        /// The ACME CA refused the order or did not answer, or a file could not be written.
        Failed = "failed",
    }
}

/// The task that orders and renews the certificate.
#[derive(Debug)]
pub struct CertificateRenewalTask {
    config: AcmeConfig,
    directory: PathBuf,
    /// The DNS names of the certificate that this task is scheduled to renew.
    names: Vec<String>,
    schedule: RenewalSchedule,
    challenges: AcmeChallenges,
    certificates: Arc<CertificateStore>,
    clock: Clock,
    orders: CounterFamily<AcmeOrderOutcome>,
}

/// The path of the file that holds both the ACME certificate and its key.
pub fn certificate_path(directory: &Path) -> PathBuf {
    directory.join("acme.pem")
}

/// Installs the development certificate as a placeholder until the ACME CA has issued a real one.
pub fn install_placeholder(
    directory: &Path,
    made: &DevelopmentCertificateFiles,
) -> Result<(), CertificateError> {
    let path = certificate_path(directory);
    if path.exists() {
        return Ok(());
    }
    // Delete the saved renewal time of the previous certificate, so that the placeholder is
    // replaced at once.
    match std::fs::remove_file(renewal_path(directory)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            let path = renewal_path(directory);
            return Err(CertificateError::Unwritable {
                path,
                source: error,
            });
        }
        _ => {}
    }
    let read = |path: &Path| std::fs::read(path);
    let text = read(&made.key).and_then(|key| Ok([key, read(&made.certificate)?].concat()));
    let written = text.and_then(|text| write_private(&path, &text));
    written.map_err(|source| CertificateError::Unwritable { path, source })
}

// === impl CertificateRenewalTask ===

impl CertificateRenewalTask {
    /// A task that keeps its certificate and account key in `directory`. Registers its metric.
    pub fn new(
        config: AcmeConfig,
        directory: PathBuf,
        certificates: Arc<CertificateStore>,
        clock: Clock,
        registry: &MetricRegistry,
    ) -> Self {
        Self {
            config,
            directory,
            names: Vec::new(),
            schedule: RenewalSchedule::default(),
            challenges: AcmeChallenges::default(),
            certificates,
            clock,
            orders: registry.counters(
                "acme_orders_total",
                "Certificate orders placed with the ACME CA, by outcome.",
            ),
        }
    }

    /// The pending challenges, which the HTTP listener must answer.
    pub fn challenges(&self) -> AcmeChallenges {
        self.challenges.clone()
    }

    /// Runs the certificate renewal loop forever. Calls `names` in each iteration to get the DNS names that the
    /// certificate must cover.
    pub async fn run(mut self, names: impl Fn() -> Vec<String>) -> ! {
        loop {
            self.step(names()).await;
        }
    }

    async fn step(&mut self, names: Vec<String>) {
        if names != self.names {
            self.names = names;
            self.schedule.set_due(self.stored_due_time());
        }
        match self.schedule.next(self.now()) {
            _ if self.names.is_empty() => sleep(POLL_INTERVAL).await,
            NextRenewalAction::Wait { seconds } => {
                sleep(Duration::from_secs(seconds).min(POLL_INTERVAL)).await;
            }
            NextRenewalAction::FetchInfo => self.fetch_info().await,
            NextRenewalAction::Order => self.renew().await,
        }
    }

    async fn renew(&mut self) {
        let (names, directory) = (self.names.join(","), self.config.directory.clone());
        tracing::info!(names, directory, "ordering a certificate from the ACME CA");
        let (result, retry_after) = match self.client() {
            Ok(client) => (self.order(&client).await, client.retry_after()),
            Err(error) => (Err(error), None),
        };
        match result {
            Ok(IssuedCertificate { lifetime, .. }) => {
                self.certificates.reload();
                self.schedule.record_issued(self.now(), lifetime.as_secs());
                if let Err(error) = self.store_due_time() {
                    tracing::error!(%error, "cannot save the renewal time of the new ACME certificate; after a restart, the server will order another certificate");
                }
                self.orders.of(AcmeOrderOutcome::Issued).increment();
                let days = lifetime.as_secs() / 86_400;
                tracing::info!(names, directory, days, "new certificate issued");
            }
            Err(error) => {
                let retry_after = retry_after.map(|delay| delay.as_secs());
                let retry_in_seconds = self.schedule.record_failure(self.now(), retry_after);
                self.orders.of(AcmeOrderOutcome::Failed).increment();
                tracing::error!(%error, names, directory, retry_in_seconds, "certificate order failed");
            }
        }
    }

    async fn order(&self, client: &AcmeClient) -> Result<IssuedCertificate, AcmeError> {
        // Save the renewal time before ordering, for two reasons.
        //
        // An unwritable directory is detected before an order counts against the CA's rate limit.
        //
        // After a switch to another CA, the old account file is the only sign that the certificate
        // must be replaced, and ordering overwrites that file. With the time saved, the replacement
        // stays due even if the order fails.
        self.store_due_time()?;
        let current = self.current();
        let pem = client.order(&self.names, current.as_ref(), &self.challenges);
        let pem = pem.await?;
        let issued =
            IssuedCertificate::read(pem.as_bytes()).ok_or(AcmeError::Invalid("certificate"))?;
        let path = certificate_path(&self.directory);
        write_private(&path, pem.as_bytes()).map_err(|error| AcmeError::File(path, error))?;
        Ok(issued)
    }

    async fn fetch_info(&mut self) {
        let window = match (self.client(), self.current()) {
            (Ok(client), Some(current)) => client.renewal_window(&current).await,
            (client, _) => client.map(|_| None),
        };
        let window = window.unwrap_or_else(|error| {
            let directory = &self.config.directory;
            tracing::warn!(%error, directory, "cannot fetch the suggested renewal time from the ACME CA; keeping the current renewal schedule");
            None
        });
        tracing::debug!(?window, "the ACME CA suggested a renewal time");
        let random = getrandom::u64().unwrap_or_default();
        self.schedule.apply_renewal_info(self.now(), window, random);
    }

    fn now(&self) -> u64 {
        self.clock.unix_millis() / 1000
    }

    fn account_file(&self) -> PathBuf {
        self.directory.join("acme-account.json")
    }

    fn client(&self) -> Result<AcmeClient, AcmeError> {
        AcmeClient::new(&self.config, self.account_file(), self.clock.clone())
    }

    /// The stored certificate, if it is for the current DNS names and from the configured CA.
    fn current(&self) -> Option<IssuedCertificate> {
        let pem = std::fs::read(certificate_path(&self.directory)).ok()?;
        IssuedCertificate::read(&pem).filter(|_| self.schedule.renew_at() > 0)
    }

    /// When the stored certificate is due for renewal; 0 if it is for other names or from another CA.
    fn stored_due_time(&self) -> u64 {
        let stored = std::fs::read_to_string(renewal_path(&self.directory)).unwrap_or_default();
        let (seconds, names) = stored.split_once(' ').unwrap_or_default();
        if names != self.names.join(",") || self.config.is_foreign_account(&self.account_file()) {
            return 0;
        }
        seconds.parse().unwrap_or_default()
    }

    fn store_due_time(&self) -> Result<(), AcmeError> {
        let path = renewal_path(&self.directory);
        let note = format!("{} {}", self.schedule.renew_at(), self.names.join(","));
        write_private(&path, note.as_bytes()).map_err(|error| AcmeError::File(path, error))
    }
}

/// The path of the file that stores the certificate's renewal time and names.
fn renewal_path(directory: &Path) -> PathBuf {
    directory.join("acme-renewal")
}
