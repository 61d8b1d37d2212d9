//! Sets up the administration API with its tokens, the admin socket, and the operations HTTP listener.

use super::NodeContext;
use crate::error::NodeError;
use rookery_admin::AdminTokens;
use rookery_web::{AdminApi, AdminSocket, OpsListenerDependencies, OpsListenerError, OpsServer};

impl NodeContext {
    /// Creates the administration API. It executes no operations until `AdminApi::open` is called.
    pub(crate) fn administration(&self) -> Result<AdminApi, NodeError> {
        let tokens = AdminTokens::new(&self.config.admin.token)?;
        let scope = self.scopes.admin.clone();
        let administration = AdminApi::new(tokens, scope, &self.registry)
            .with_wait_status(self.health.wait_status().clone());
        let changed = administration.clone();
        self.settings
            .on_change(move |config| match AdminTokens::new(&config.admin.token) {
                Ok(tokens) => changed.set_tokens(tokens),
                Err(error) => tracing::error!(%error, "cannot reload the admin tokens; keeping the current ones"),
            });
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
