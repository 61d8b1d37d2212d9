//! Sets up the SIP gateway.

use std::sync::Arc;

use rookery_config::RookeryConfig;
use rookery_homes::ServiceActorDeps;
use rookery_sip::SipGatewayDependencies;
use rookery_tls::{CertificateStore, S2sTls};

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::hosts::default_host;

/// Starts the gateway, if `[sip]` has a domain.
pub(crate) fn open(
    context: &NodeContext,
    certificates: &Arc<CertificateStore>,
    actors: ServiceActorDeps,
) -> Result<(), NodeError> {
    let config = &context.config.sip;
    if !config.is_enabled() {
        return Ok(());
    }
    let tls = config
        .uses_tls()
        .then(|| S2sTls::new(certificates, config.authorities.as_deref()));
    let dependencies = SipGatewayDependencies {
        hosts: context.hosts.names.clone(),
        default_host: default_host(&context.config),
        actors,
        tls: tls.transpose()?,
        runtime: context.control_runtime.clone(),
    };
    let opened = context.built_in.sip.open(config, dependencies);
    opened.map_err(|error| context.listen_error(error))?;
    tracing::info!(addresses = ?config.address, tls_addresses = ?config.tls_address, "listening for SIP");
    Ok(())
}

/// Test-loads the file named in `[sip]`.
///
/// # Errors
/// The file cannot be loaded.
pub fn check_files(config: &RookeryConfig) -> Result<(), NodeError> {
    if config.sip.uses_tls() {
        S2sTls::check_authorities(config.sip.authorities.as_deref())?;
    }
    Ok(())
}
