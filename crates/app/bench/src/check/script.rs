//! Sends prepared stanzas as a user.

use std::net::SocketAddr;

use tokio::time::timeout;

use super::{CheckTlsOptions, LoginCheckCredentials};
use crate::error::BenchError;

/// Logs in, sends the stanzas in order, and logs out. Returns the error responses. Each IQ must have `id='script'`; the
/// client waits for its response before sending the next stanza.
///
/// # Errors
/// When the login or the connection fails, or the server does not answer.
pub async fn run_script(
    account: &LoginCheckCredentials,
    security: &CheckTlsOptions,
    server: SocketAddr,
    stanzas: &[String],
) -> Result<Vec<String>, BenchError> {
    let harness = account.harness(security)?;
    let mut session = harness.login.log_in_at(server, 0).await?;
    let mut errors = Vec::new();
    for stanza in stanzas {
        if !stanza.starts_with("<iq") {
            session.send(stanza).await?;
            continue;
        }
        let response = timeout(
            harness.options().timeout(),
            session.send_iq("script", stanza),
        );
        let response = response.await.map_err(|_| BenchError::Timeout)??;
        if response.contains("<error") {
            errors.push(response);
        }
    }
    session.close(harness.options()).await?;
    Ok(errors)
}
