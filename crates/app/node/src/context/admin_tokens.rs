//! Sets up the administration API with its tokens, the admin socket, and the operations HTTP listener.

use super::NodeContext;
use crate::error::NodeError;
use crate::hosts::ServedHosts;
use rookery_admin::access::AdminTokenConfig;
use rookery_admin::{AdminTokenError, AdminTokens};
use rookery_stanza::BareJid;
use rookery_web::{AdminApi, AdminSocket, OpsListenerDependencies, OpsListenerError, OpsServer};

impl NodeContext {
    /// Creates the administration API. It executes no operations until `AdminApi::open` is called.
    pub(crate) fn administration(&self) -> Result<AdminApi, NodeError> {
        let tokens = usable_tokens(&self.hosts, self.config.admin.token.clone())?;
        let scope = self.scopes.admin.clone();
        let administration = AdminApi::new(tokens, scope, &self.registry)
            .with_ejabberd_api(&self.config.admin.ejabberd_api)
            .with_wait_status(self.health.wait_status().clone());
        Ok(administration)
    }

    pub(crate) fn start_ops_listener(
        &self,
        administration: AdminApi,
    ) -> Result<OpsServer, NodeError> {
        let sources = OpsListenerDependencies {
            registry: self.registry.clone(),
            health: self.health.clone(),
            clock: self.clock.clone(),
            administration,
        };
        let socket = AdminSocket::bind(&self.config.admin_socket())?;
        let config = &self.config.listener.ops;
        let listening = rookery_web::listen(config, socket, sources, &self.scopes.node);
        listening.map_err(|error| match error {
            OpsListenerError::Listen(error) => self.listen_error(error),
            other @ OpsListenerError::Socket(_) => other.into(),
        })
    }
}

/// Leaves out the tokens of hosts that are not served, or not active.
pub(super) fn usable_tokens(
    hosts: &ServedHosts,
    mut tokens: Vec<AdminTokenConfig>,
) -> Result<AdminTokens, AdminTokenError> {
    let is_active = |host: &str| {
        BareJid::parse(host).is_ok_and(|it| {
            hosts.all_domains.contains(it.as_str()) && !hosts.closed.contains(it.as_str())
        })
    };
    tokens.retain(|it| it.host.as_deref().is_none_or(is_active));
    AdminTokens::new(&tokens)
}
