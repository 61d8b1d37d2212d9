//! Adds and changes hosts while the server runs.

use rookery_delivery::HookEvent;

use super::host_policy::check_not_erasing;
use super::host_removal::HostRemoval;
use super::prelude::*;
use super::{host_erasure, host_remains, unserved_accounts};
use crate::error::ErrorCode;
use crate::hosts::{PemCertificate, PendingNodes};
use crate::values::{DomainName, Pem};

/// The services of a host that other servers connect to.
const FEDERATED_SERVICES: [&str; 2] = ["conference", "pubsub"];

/// The change is stored and in effect.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct HostChanged {
    /// Warnings, such as a node that has not confirmed the change, or an unusable certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}

impl HostChanged {
    pub(super) fn new(
        cx: &OperationContext<'_>,
        host: &str,
        pending: PendingNodes,
    ) -> AdminResult<Self> {
        let mut warnings = if cx.is_host(host) {
            host_warnings(cx, host)?
        } else {
            Vec::new()
        };
        warnings.extend(pending.into_iter().map(pending_warning));
        Ok(Self { warnings })
    }

    /// Reports a change of a policy or a token.
    pub(super) fn of_policy(pending: PendingNodes) -> Self {
        let warnings = pending.into_iter().map(pending_warning).collect();
        Self { warnings }
    }
}

pub(super) fn pending_warning(node: u64) -> String {
    format!("node {node} did not answer; it applies the change when it next reads the store")
}

/// Why clients or other servers cannot use a served host or its services.
fn host_warnings(cx: &OperationContext<'_>, host: &str) -> AdminResult<Vec<String>> {
    let control = cx.host_control()?;
    let problems = |domain: &str| control.certificate(domain).unwrap_or_default().problems;
    let mut warnings = problems(host);
    let checks_services =
        warnings.is_empty() && cx.node.as_ref().is_some_and(|it| it.streams.is_some());
    for service in FEDERATED_SERVICES.map(|prefix| format!("{prefix}.{host}")) {
        if cx.is_host(&service) {
            warnings.push(format!(
                "{service} is a host, so {host} does not get that service"
            ));
        } else if checks_services
            && cx.all_domains.contains(&service)
            && !problems(&service).is_empty()
        {
            warnings.push(format!(
                "no certificate names {service}, so servers that require one cannot reach it"
            ));
        }
    }
    Ok(warnings)
}

/// Serve a new host on all nodes, with its rooms, pubsub and uploads.
///
/// The host is kept in the store. Without a certificate, it uses the server's default one. A domain with data from
/// earlier is refused, unless you choose `keep` or `erase`.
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
    /// The certificate's private key, in PEM, unless it is part of `certificate`.
    key: Option<Pem>,
    /// Serve the domain's earlier data again, so that its former users can log in.
    #[serde(default)]
    keep: bool,
    /// Erase the domain's earlier data first, for a new customer. This cannot be undone.
    #[serde(default)]
    erase: bool,
    /// The value of `next` in the previous answer.
    after: Option<String>,
}

impl AddHost {
    /// Refuses or erases the domain's earlier data. The answer has `next` while some is left.
    async fn clear_domain(&self, cx: &OperationContext<'_>) -> AdminResult<HostRemoval> {
        let host = &self.host.0;
        if let Some(domain) = host_remains::repurposed_domain(cx, host).await? {
            return Err(ErrorCode::HostHasData.refuse(format!(
                "{domain} has the data of another host or its service: erase that host with `rookery host remove --erase`, or add --keep"
            )));
        }
        let is_erasing = cx.host_control()?.policy(host).is_erasing;
        match host_remains::describe_all(cx, host).await? {
            None if !is_erasing => Ok(HostRemoval::default()),
            // A late continuation must not erase the domain's next customer.
            _ if self.erase && (is_erasing || self.after.is_none()) => {
                host_erasure::erase_remains(cx, host).await
            }
            remains => Err(ErrorCode::HostHasData.refuse(format!(
                "{host} has {} from earlier: add --erase for a new customer, or --keep to serve them again",
                remains.as_deref().unwrap_or("data")
            ))),
        }
    }
}

impl Operation for AddHost {
    type Answer = HostRemoval;
    const SPEC: OperationSpec = OperationSpec::write("add_host", "done", ADMINS)
        .command("host", "add")
        .message("{host} added");

    async fn run(mut self, cx: &OperationContext<'_>) -> AdminResult<HostRemoval> {
        if self.keep && self.erase {
            return Err(AdminError::invalid("keep", "conflicts with erase"));
        }
        let certificate = pair(self.certificate.take(), self.key.take())?;
        let (control, host) = (cx.host_control()?, self.host.0.clone());
        control.reload().await?;
        if !self.erase || cx.is_host(&host) {
            check_not_erasing(cx, &host).await?;
        }
        // Nothing is erased for a request that would then be refused.
        (control.check_new(&host, &self.options, certificate.as_ref())).await?;
        let mut answer = HostRemoval::default();
        if !self.keep {
            answer = self.clear_domain(cx).await?;
            if answer.next.is_some() {
                return Ok(answer);
            }
        }
        let pending = control.add(&host, &self.options, certificate).await?;
        // The nodes may still hold the groups of an earlier host with this name, or lack those that it has left.
        cx.accounts.notifier().reload_groups(&host).await;
        cx.accounts
            .hooks()
            .report(HookEvent::HostAdded(host.clone()));
        let mut changed = HostChanged::new(cx, &host, pending)?;
        changed
            .warnings
            .extend(host_remains::administrators_warning(cx, &host));
        changed
            .warnings
            .extend(unserved_accounts::open_host(cx, &host).await);
        Ok(HostRemoval { changed, ..answer })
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
    /// The certificate's private key, in PEM, unless it is part of `certificate`.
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

fn pair(certificate: Option<Pem>, key: Option<Pem>) -> AdminResult<Option<PemCertificate>> {
    match (certificate, key) {
        (Some(Pem(chain)), Some(Pem(key))) => Ok(Some(PemCertificate {
            chain: chain.0,
            key,
        })),
        (None, None) => Ok(None),
        (Some(Pem(both)), None) => Ok(Some(PemCertificate {
            chain: both.0.clone(),
            key: both,
        })),
        (None, Some(_)) => Err(AdminError::invalid("certificate", "is required with a key")),
    }
}
