//! Settings that may change while the server runs.

use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwap;

/// Reloadable settings. Cheap to clone, and every clone sees each change. Reading is lock-free, so it may be done for
/// each stanza.
#[derive(Debug, Default)]
pub struct ReloadableSettings<T>(Arc<ArcSwap<T>>);

// === impl ReloadableSettings ===

impl<T> ReloadableSettings<T> {
    /// Wraps the initial settings.
    pub fn new(settings: T) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(settings)))
    }

    /// The current settings, for a brief read. Call it again for each use.
    pub fn get(&self) -> impl Deref<Target = Arc<T>> + use<T> {
        self.0.load()
    }

    /// A snapshot of the current settings that later reloads do not change, for a long-lived user such as a connection.
    pub fn snapshot(&self) -> Arc<T> {
        self.0.load_full()
    }

    /// Replaces the settings.
    pub fn set(&self, settings: T) {
        self.0.store(Arc::new(settings));
    }
}

impl<T> Clone for ReloadableSettings<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_see_an_update_but_snapshots_do_not() {
        let settings = ReloadableSettings::new(1);
        let (other, kept) = (settings.clone(), settings.snapshot());
        settings.set(2);
        assert_eq!((**other.get(), *kept), (2, 1));
    }
}
