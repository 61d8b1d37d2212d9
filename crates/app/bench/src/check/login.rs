//! The login check.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::{CheckTlsOptions, LoginCheckCredentials};
use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::session::BenchSession;

/// Details of a successful login.
#[derive(Clone, Copy, Debug)]
pub struct LoginCheckResult {
    /// The address at which the login succeeded.
    pub server: SocketAddr,
    /// The negotiated TLS version.
    pub tls: &'static str,
    /// The SASL mechanism that was used.
    pub mechanism: &'static str,
    /// The time from connecting until stream management was enabled.
    pub duration: Duration,
}

/// Logs in at the first reachable address, with verified TLS, SCRAM, resource binding and stream management.
///
/// # Errors
/// The error names the login step that failed.
pub async fn login(
    account: &LoginCheckCredentials,
    security: &CheckTlsOptions,
    servers: &[SocketAddr],
) -> Result<LoginCheckResult, BenchError> {
    let harness = account.harness(security)?;
    let (session, result) = at_first(&harness, servers).await?;
    session.close(harness.options()).await?;
    Ok(result)
}

pub(super) async fn at_first(
    harness: &BenchHarness,
    servers: &[SocketAddr],
) -> Result<(BenchSession, LoginCheckResult), BenchError> {
    let mut failure = BenchError::Options("there is no address to connect to");
    for &server in servers {
        let begun = Instant::now();
        match harness.login.log_in_at(server, 0).await {
            Ok(session) => {
                let logged_in = LoginCheckResult {
                    server,
                    tls: session.tls_version().unwrap_or("no TLS"),
                    mechanism: session.mechanism,
                    duration: begun.elapsed(),
                };

                return Ok((session, logged_in));
            }
            // Try the next address.
            Err(error @ BenchError::Connection(_)) => failure = error,
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}
