//! Adds, changes and removes hosts while the server runs.

use std::time::Duration;

use rookery_delivery::SessionCloseReason;

use super::prelude::*;
use crate::hosts::{PemCertificate, PendingNodes};
use crate::values::{DomainName, Pem};

/// How long a removal waits for the host's sessions to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The change is stored and in effect.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct HostChanged {
    /// What still needs attention: nodes that have not confirmed the change, and problems of the host's certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl HostChanged {
    fn new(cx: &OperationContext<'_>, host: &str, pending: PendingNodes) -> AdminResult<Self> {
        let certificate = cx
            .host_control()?
            .certificate(host)
            .filter(|_| cx.is_host(host));
        let mut warnings = certificate.unwrap_or_default().problems;
        warnings.extend(pending.iter().map(|node| {
            format!(
                "node {node} did not answer; it applies the change when it next reads the store"
            )
        }));
        Ok(Self { warnings })
    }
}

/// Serve a new host on all nodes, with its rooms, pubsub and uploads.
///
/// The host is kept in the store. Without a certificate, it uses the server's default one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AddHost {
    /// The host's domain.
    host: DomainName,
    /// Settings of a host in the configuration file, each as OPTION=VALUE, such as `registration=true`.
    #[serde(default)]
    options: Vec<String>,
    /// The certificate chain, in PEM.
    certificate: Option<Pem>,
    /// The certificate's private key, in PEM.
    key: Option<Pem>,
}

impl Operation for AddHost {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("add_host", "done", ADMINS)
        .command("host", "add")
        .message("{host} added");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let certificate = pair(self.certificate, self.key)?;
        let pending = cx
            .host_control()?
            .add(&self.host.0, &self.options, certificate)
            .await?;
        HostChanged::new(cx, &self.host.0, pending)
    }
}

/// Change options of a host that is not in the configuration file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigureHost {
    /// The host's domain.
    host: DomainName,
    /// Each as OPTION=VALUE, such as `auth.plain=false`. Commas separate the items of a list, and an empty value
    /// restores the default.
    options: Vec<String>,
}

impl Operation for ConfigureHost {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("configure_host", "done", ADMINS)
        .command("host", "configure")
        .message("{host} configured");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let pending = cx
            .host_control()?
            .configure(&self.host.0, &self.options)
            .await?;
        HostChanged::new(cx, &self.host.0, pending)
    }
}

/// Replace the certificate of a host that is not in the configuration file.
///
/// Open connections are not affected.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetHostCertificate {
    /// The host's domain.
    host: DomainName,
    /// The certificate chain, in PEM.
    certificate: Option<Pem>,
    /// The certificate's private key, in PEM.
    key: Option<Pem>,
    /// Delete the host's certificate, and use the server's default one.
    #[serde(default)]
    default: bool,
}

impl Operation for SetHostCertificate {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("set_host_certificate", "done", ADMINS)
        .command("host", "certificate")
        .message("certificate of {host} replaced");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let certificate = pair(self.certificate, self.key)?;
        if certificate.is_some() == self.default {
            return Err(AdminError::invalid(
                "certificate",
                "give either certificate and key, or default",
            ));
        }
        let pending = cx
            .host_control()?
            .set_certificate(&self.host.0, certificate)
            .await?;
        HostChanged::new(cx, &self.host.0, pending)
    }
}

/// Stop serving a host that is not in the configuration file, and end its sessions.
///
/// Its options and certificate are deleted. Its accounts and rooms stay in the store, and return if it is added again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveHost {
    /// The host's domain.
    host: DomainName,
    /// Remove the host although it has accounts.
    #[serde(default)]
    confirmed: bool,
}

impl Operation for RemoveHost {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("remove_host", "done", ADMINS)
        .command("host", "remove")
        .message("{host} removed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let (control, host) = (cx.host_control()?, self.host.0);
        control.check_is_stored(&host).await?;
        if !self.confirmed && !cx.accounts.list(&host, Some(""), 1).await?.is_empty() {
            let consequence = format!(
                "{host} has accounts: their sessions end, and their data stays in the store"
            );
            return Err(AdminError::Unconfirmed { consequence });
        }
        // End the sessions while the host is still served, so that other servers accept their unavailable presence.
        // Each node ends the remaining ones when it applies the removal.
        let closing = async {
            while cx
                .on_all_nodes(CloseHostSessions(host.clone()))
                .await
                .is_ok_and(|open| open.rows.contains(&true))
            {
                tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_err() {
            tracing::debug!(host, "removing a host that may still have sessions");
        }
        HostChanged::new(cx, &host, control.remove(&host).await?)
    }
}

/// Ends the sessions of a host. The row says whether the node had any.
#[derive(Serialize, Deserialize)]
pub(super) struct CloseHostSessions(String);

impl NodeQuery for CloseHostSessions {
    type Row = bool;
    const NAME: &'static str = "close_host_sessions";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<bool> {
        let sessions = node
            .sessions
            .list("", None, usize::MAX, |jid| jid.domain() == self.0);
        for session in &sessions {
            session.port.close(SessionCloseReason::HostGone);
        }
        vec![!sessions.is_empty()]
    }
}

fn pair(certificate: Option<Pem>, key: Option<Pem>) -> AdminResult<Option<PemCertificate>> {
    match (certificate, key) {
        (Some(Pem(chain)), Some(Pem(key))) => Ok(Some(PemCertificate {
            chain: chain.0,
            key,
        })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(AdminError::invalid("key", "is required with a certificate")),
        (None, Some(_)) => Err(AdminError::invalid("certificate", "is required with a key")),
    }
}
