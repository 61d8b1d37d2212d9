//! Validates and stores changes to hosts, and has all nodes apply them.

use rookery_delivery::SenderLimit;
use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_admin::access::TokenEntry;
use rookery_admin::console::{ConsoleLogin, Logouts};
use rookery_admin::hosts::{
    CertificateSummary, HostControl, HostPolicy, HostSettings, PemCertificate, PendingNodes,
    PolicyChange, WebhookSettings,
};
use rookery_admin::{AdminError, AdminResult, ErrorCode};
use rookery_cluster::ClusterSessionTransfer;
use rookery_config::HostOptions;
use rookery_lifecycle::Clock;
use rookery_tls::{CertificateError, PemBlockKind, UploadedCertificate};

use super::catalog::{ADDRESS, HostChange};
use super::provider::{ProviderWrite, to_host_webhook};
use super::registry::{HostDefinition, HostRegistry};

/// Asks another node to reload the stored hosts. It answers with the same bytes when it has done so.
pub(crate) const RELOAD_REQUEST: &[u8] = b"reload_hosts";

/// No host is added beyond this number, because each change rebuilds the tables of all hosts.
const MAX_HOSTS: usize = 100_000;
/// Maximum total size of the option values in one request.
const MAX_OPTION_BYTES: usize = 8192;

/// Administration of hosts.
#[derive(Debug)]
pub(crate) struct HostAdmin {
    pub(crate) registry: Arc<HostRegistry>,
    /// The other nodes, in a running cluster.
    pub(crate) peers: Option<ClusterSessionTransfer>,
}

impl HostAdmin {
    async fn reload_peers(&self) -> PendingNodes {
        let Some(peers) = &self.peers else {
            return Vec::new();
        };
        let answers = peers
            .ask_all(Bytes::from_static(RELOAD_REQUEST))
            .await
            .into_iter();
        let pending = answers.filter(|(_, answer)| answer.as_deref() != Some(RELOAD_REQUEST));
        pending.map(|(node, _)| node.0).collect()
    }

    async fn commit(&self, host: &str, change: HostChange) -> AdminResult<PendingNodes> {
        self.registry.catalog.write(host, change).await?;
        let (reloaded, pending) = tokio::join!(self.registry.reload(), self.reload_peers());
        reloaded.map_err(|error| {
            AdminError::failed(format!(
                "the change is stored, and applies when the store can be read again: {error}"
            ))
        })?;
        Ok(pending)
    }
}

#[async_trait]
impl HostControl for HostAdmin {
    fn settings(&self, host: &str) -> AdminResult<HostSettings> {
        let (is_stored, section) = match self
            .registry
            .definition(host)
            .ok_or_else(|| unknown(host))?
        {
            HostDefinition::File(section) => (false, section),
            HostDefinition::Store(section) => (
                true,
                section.map_err(|problem| {
                    AdminError::refused(format!("{host} is stored but not served: {problem}"))
                })?,
            ),
        };
        let services = self
            .registry
            .served
            .table
            .get()
            .get(host)
            .map(|it| it.components.clone());
        Ok(HostSettings {
            is_stored,
            options: HostOptions::of(&section).0,
            services: services.unwrap_or_default(),
        })
    }

    fn certificate(&self, host: &str) -> Option<CertificateSummary> {
        let status = self.registry.certificates.as_ref()?.status(host);
        let expires = u64::try_from(status.not_after)
            .unwrap_or_default()
            .saturating_mul(1000);
        Some(CertificateSummary {
            names: status.names,
            expires,
            problems: status.problems,
        })
    }

    async fn check_is_stored(&self, host: &str) -> AdminResult<()> {
        self.registry.reload().await?;
        match self
            .registry
            .definition(host)
            .ok_or_else(|| unknown(host))?
        {
            HostDefinition::Store(_) => Ok(()),
            HostDefinition::File(_) => Err(in_file(host)),
        }
    }

    async fn check_new(
        &self,
        host: &str,
        options: &[String],
        certificate: Option<&PemCertificate>,
    ) -> AdminResult<()> {
        if host == ADDRESS {
            return Err(ErrorCode::NameReserved.refuse(format!("{host} is reserved")));
        }
        parse_options(&self.registry, host, options)?;
        check_certificate(host, certificate)?;
        let served = &self.registry.served;
        if served.all_domains.contains(host) || self.registry.catalog.contains(host).await? {
            return Err(ErrorCode::HostExists.refuse(format!(
                "{host} is already a host or a service of this server"
            )));
        }
        if served.names.snapshot().len() >= MAX_HOSTS {
            return Err(
                ErrorCode::LimitReached.refuse(format!("a server has at most {MAX_HOSTS} hosts"))
            );
        }
        Ok(())
    }

    async fn add(
        &self,
        host: &str,
        options: &[String],
        certificate: Option<PemCertificate>,
    ) -> AdminResult<PendingNodes> {
        self.check_new(host, options, certificate.as_ref()).await?;
        let options = parse_options(&self.registry, host, options)?;
        // A node that cannot reload would get the host's accounts and rooms without knowing the host.
        if let Some(node) = self.reload_peers().await.first() {
            return Err(AdminError::node_missing(*node));
        }
        self.commit(host, HostChange::Add(options, certificate))
            .await
    }

    async fn configure(&self, host: &str, options: &[String]) -> AdminResult<PendingNodes> {
        self.check_is_stored(host).await?;
        self.commit(
            host,
            HostChange::SetOptions(parse_options(&self.registry, host, options)?),
        )
        .await
    }

    async fn set_certificate(
        &self,
        host: &str,
        certificate: Option<PemCertificate>,
    ) -> AdminResult<PendingNodes> {
        self.check_is_stored(host).await?;
        check_certificate(host, certificate.as_ref())?;
        self.commit(host, HostChange::SetCertificate(certificate))
            .await
    }

    async fn remove(&self, host: &str) -> AdminResult<PendingNodes> {
        if let Some(HostDefinition::File(_)) = self.registry.definition(host) {
            return Err(in_file(host));
        }
        self.commit(host, HostChange::Remove).await
    }

    async fn reload(&self) -> AdminResult<()> {
        Ok(self.registry.reload().await?)
    }

    fn is_reserved(&self, domain: &str) -> bool {
        domain == ADDRESS || self.registry.served.configured_services.contains(domain)
    }

    fn policies(&self) -> Arc<BTreeMap<String, HostPolicy>> {
        self.registry.served.policies.snapshot()
    }

    async fn change_policy(
        &self,
        host: &str,
        changes: Vec<PolicyChange>,
    ) -> AdminResult<PendingNodes> {
        let mut writes = Vec::new();
        for change in changes {
            if let PolicyChange::Webhook(Some(webhook)) = &change {
                check_webhook(webhook)?;
            }
            writes.push(ProviderWrite::policy(
                host,
                change,
                &self.registry.catalog.wrapping,
            )?);
        }
        self.commit(host, HostChange::Provider(writes)).await
    }

    fn sender_limits(&self) -> Vec<SenderLimit> {
        self.registry.sender_limits()
    }

    async fn change_sender_limits(
        &self,
        new: Option<SenderLimit>,
        removed: Vec<String>,
    ) -> AdminResult<PendingNodes> {
        let removals = removed.iter().map(|it| ProviderWrite::remove_limit(it));
        let writes = removals.chain(new.map(ProviderWrite::add_limit)).collect();
        self.commit(ADDRESS, HostChange::Provider(writes)).await
    }

    fn tokens(&self) -> Vec<TokenEntry> {
        self.registry.tokens()
    }

    async fn add_token(&self, token: TokenEntry) -> AdminResult<PendingNodes> {
        let writes = vec![ProviderWrite::add_token(token)];
        self.commit(ADDRESS, HostChange::Provider(writes)).await
    }

    async fn revoke_tokens(&self, tokens: Vec<TokenEntry>) -> AdminResult<PendingNodes> {
        let writes = tokens
            .into_iter()
            .map(ProviderWrite::revoke_token)
            .collect();
        self.commit(ADDRESS, HostChange::Provider(writes)).await
    }

    fn logouts(&self) -> Arc<Logouts> {
        self.registry.logouts.snapshot()
    }

    async fn add_logout(
        &self,
        login: ConsoleLogin,
        obsolete: Vec<ConsoleLogin>,
    ) -> AdminResult<PendingNodes> {
        let removals = obsolete.iter().map(|it| ProviderWrite::logout(it, false));
        let writes = removals
            .chain([ProviderWrite::logout(&login, true)])
            .collect();
        self.commit(ADDRESS, HostChange::Provider(writes)).await
    }
}

fn unknown(host: &str) -> AdminError {
    ErrorCode::HostNotFound.refuse(format!("there is no host {host}"))
}

fn in_file(host: &str) -> AdminError {
    ErrorCode::HostInConfiguration.refuse(format!(
        "{host} is in the configuration file: change it there"
    ))
}

fn check_webhook(webhook: &WebhookSettings) -> AdminResult<()> {
    let requests_url = webhook
        .requests_url
        .clone()
        .map(|it| it.0)
        .unwrap_or_default();
    for (field, text) in [
        ("url", &webhook.url.0),
        ("secret", &webhook.secret.0),
        ("events", &webhook.events.concat()),
        ("requests_url", &requests_url),
        ("namespaces", &webhook.namespaces.concat()),
        ("commands", &webhook.commands.concat()),
    ] {
        if text.len() > MAX_OPTION_BYTES {
            return Err(AdminError::invalid(
                field,
                format!("must have at most {MAX_OPTION_BYTES} bytes"),
            ));
        }
    }
    let checked = to_host_webhook(webhook).validate();
    checked.map_err(|error| {
        let field = error.key().replace("requests.url", "requests_url");
        AdminError::invalid(field.trim_start_matches("requests."), error.problem())
    })
}

fn parse_options(
    registry: &HostRegistry,
    host: &str,
    assignments: &[String],
) -> AdminResult<HostOptions> {
    let mut options = HostOptions::default();
    let invalid = |problem| AdminError::invalid("options", problem);
    assignments
        .iter()
        .try_for_each(|it| options.set(it))
        .map_err(invalid)?;
    if options.0.values().map(String::len).sum::<usize>() > MAX_OPTION_BYTES {
        return Err(invalid(format!(
            "must have at most {MAX_OPTION_BYTES} bytes in all"
        )));
    }
    options.to_section(host).map_err(invalid)?;
    registry.check_directory(host, &options).map_err(invalid)?;
    Ok(options)
}

/// Refuses a certificate that the host's clients would refuse.
fn check_certificate(host: &str, pem: Option<&PemCertificate>) -> AdminResult<()> {
    let Some(pem) = pem else { return Ok(()) };
    let certificate =
        UploadedCertificate::parse(host, &pem.chain, &pem.key.0).map_err(|error| match error {
            CertificateError::KeyMismatch { .. } => {
                AdminError::invalid("key", "does not belong to the certificate")
            }
            CertificateError::UnknownKey { .. }
            | CertificateError::Unusable {
                wanted: PemBlockKind::Key,
                ..
            } => AdminError::invalid(
                "key",
                "must be an unencrypted key in PEM: RSA with 2048 bits or more, ECDSA or Ed25519",
            ),
            _ => AdminError::invalid("certificate", "must be a certificate chain in PEM"),
        })?;
    match certificate
        .status(Clock::system().unix_seconds())
        .problems
        .first()
    {
        Some(problem) => Err(AdminError::invalid("certificate", problem)),
        None => Ok(()),
    }
}
