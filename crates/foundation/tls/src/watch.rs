//! Reloads certificates when their files change.

use std::sync::Arc;

use rookery_lifecycle::{DrainSignal, TaskScope, TaskSpawnError, watch_files};

use crate::store::CertificateStore;

/// Starts a task that reloads changed certificate files, until the node begins to shut down or `scope` closes.
pub fn watch(
    store: Arc<CertificateStore>,
    scope: &TaskScope,
    drain: DrainSignal,
) -> Result<(), TaskSpawnError> {
    watch_files("certificate_watch", scope, drain, move || {
        store.reload();
    })
}
