//! Chooses the names of the ACME certificate, and starts its renewal.

use std::sync::Arc;

use rookery_acme::Renewal;
use rookery_config::Config;
use rookery_lifecycle::ScopeClosed;
use rookery_tls::{CertificateStore, ascii};

use crate::accounts;
use crate::context::NodeContext;

/// The domain names to order the ACME certificate for, in ASCII. Empty if every host has a configured certificate.
pub(crate) fn names(config: &Config) -> Vec<String> {
    let hosts = accounts::prepared(config).filter(|(_, host)| host.tls.certificate.is_none());
    let hosts: Vec<String> = hosts.map(|(jid, _)| jid.domain().to_owned()).collect();
    let mut names = Vec::new();
    if config.tls.certificate.is_none() && !hosts.is_empty() {
        for name in hosts.iter().chain(&config.acme.names).map(|it| ascii(it)) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
    }
    names
}

/// The warning for a configuration in which ACME is enabled and has no effect.
pub fn warning(config: &Config) -> Option<&'static str> {
    (config.acme.enabled && names(config).is_empty()).then_some(
        "acme.enabled has no effect: every host has a configured certificate, so none is ordered, not even for \
         acme.names",
    )
}

/// Builds the task that orders and renews the ACME certificate.
pub(crate) fn renewal(context: &NodeContext, certificates: &Arc<CertificateStore>) -> Renewal {
    Renewal::new(
        context.config.acme.clone(),
        context.directory.tls(),
        Arc::clone(certificates),
        context.clock.clone(),
        &context.registry,
    )
}

/// Starts the renewal task, if ACME is enabled.
pub(crate) fn start(context: &NodeContext, renewal: Renewal) -> Result<(), ScopeClosed> {
    if !context.config.acme.enabled {
        return Ok(());
    }
    if let Some(warning) = warning(&context.config) {
        tracing::warn!("{warning}");
    }
    let settings = context.settings.clone();
    let renewing = async move { renewal.run(move || names(&settings.get())).await };
    context.scopes.own.spawn("acme", renewing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_config::Host;

    fn config(hosts: &[&str], extra: &[&str]) -> Config {
        let host = |name: &&str| Host {
            name: (*name).to_owned(),
            ..Host::default()
        };
        let mut config = Config {
            host: hosts.iter().map(host).collect(),
            ..Config::default()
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
        assert_eq!(names(&config), expected);
        assert_eq!(warning(&config), None);
    }

    #[test]
    fn no_certificate_is_ordered_that_no_host_would_present() {
        let mut own = config(&["a.example"], &["conference.a.example"]);
        let mut shared = own.clone();
        own.host[0].tls.certificate = Some("a.pem".into());
        shared.tls.certificate = Some("all.pem".into());
        for config in [own, shared] {
            assert!(names(&config).is_empty() && warning(&config).is_some());
        }
    }
}
