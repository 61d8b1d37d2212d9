//! Chooses the names of the ACME certificate, and starts its renewal.

use std::sync::Arc;

use rookery_acme::CertificateRenewalTask;
use rookery_config::RookeryConfig;
use rookery_lifecycle::TaskSpawnError;
use rookery_tls::{CertificateStore, to_ascii_host};

use crate::context::NodeContext;
use crate::hosts::normalized_hosts;

/// The domain names to order the ACME certificate for, in ASCII. Empty if every host has a configured certificate.
pub(crate) fn certificate_names(config: &RookeryConfig) -> Vec<String> {
    let hosts = normalized_hosts(config).filter(|(_, host)| host.tls.certificate.is_none());
    let hosts: Vec<String> = hosts.map(|(jid, _)| jid.domain().to_owned()).collect();
    let mut names = Vec::new();
    if config.tls.certificate.is_none() && !hosts.is_empty() {
        for name in hosts
            .iter()
            .chain(&config.acme.names)
            .map(|it| to_ascii_host(it))
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
    }
    names
}

/// Returns a warning if ACME is enabled but has no domain to order a certificate for.
pub fn warning(config: &RookeryConfig) -> Option<&'static str> {
    (config.acme.enabled && certificate_names(config).is_empty()).then_some(
        "acme.enabled has no effect: every host has a configured certificate, so none is ordered, not even for \
         acme.names",
    )
}

/// Builds the task that orders and renews the ACME certificate.
pub(crate) fn renewal(
    context: &NodeContext,
    certificates: &Arc<CertificateStore>,
) -> CertificateRenewalTask {
    CertificateRenewalTask::new(
        context.config.acme.clone(),
        context.directory.tls(),
        Arc::clone(certificates),
        context.clock.clone(),
        &context.registry,
    )
}

/// Starts the renewal task, if ACME is enabled.
pub(crate) fn start(
    context: &NodeContext,
    renewal: CertificateRenewalTask,
) -> Result<(), TaskSpawnError> {
    if !context.config.acme.enabled {
        return Ok(());
    }
    if let Some(warning) = warning(&context.config) {
        tracing::warn!("{warning}");
    }
    let settings = context.settings.clone();
    let renewing = async move {
        renewal
            .run(move || certificate_names(&settings.get()))
            .await;
    };
    context.scopes.node.spawn("acme", renewing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_config::HostSection;

    fn config(hosts: &[&str], extra: &[&str]) -> RookeryConfig {
        let host = |name: &&str| HostSection {
            name: (*name).to_owned(),
            ..HostSection::default()
        };
        let mut config = RookeryConfig {
            host: hosts.iter().map(host).collect(),
            ..RookeryConfig::default()
        };
        config.acme.enabled = true;
        config.acme.names = extra.iter().map(ToString::to_string).collect();
        config
    }

    #[test]
    fn names_are_ordered_in_ascii_and_once() {
        let config = config(
            &["xn--mller-kva.example", "a.example"],
            &["Räume.example", "A.example"],
        );
        let expected = ["xn--mller-kva.example", "a.example", "xn--rume-loa.example"];
        assert_eq!(certificate_names(&config), expected);
        assert_eq!(warning(&config), None);
    }

    #[test]
    fn no_certificate_is_ordered_that_no_host_would_present() {
        let mut own = config(&["a.example"], &["conference.a.example"]);
        let mut shared = own.clone();
        own.host[0].tls.certificate = Some("a.pem".into());
        shared.tls.certificate = Some("all.pem".into());
        for config in [own, shared] {
            assert!(certificate_names(&config).is_empty() && warning(&config).is_some());
        }
    }
}
