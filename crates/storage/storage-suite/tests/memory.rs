//! Runs the suite on the in-memory adapter, alone and behind the metrics wrapper.

use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_storage_suite::backup::BackupStoreUnderTest;

rookery_storage_suite::store_suite!(async || Box::new(MemoryStore::new()));
rookery_storage_suite::store_suite! { @ #[cfg(test)] async || Box::new(MemoryStore::new()), claims:
    the_first_claim_wins
    a_released_claim_is_free
    an_announcement_holds_until_it_is_replaced_or_expires
}

/// An in-memory store and its message log.
#[derive(Default)]
struct StoreWithLog(MemoryStore, MemoryMessageLog);

impl StoreWithLog {
    fn ports(&self) -> BackupStoreUnderTest<'_> {
        BackupStoreUnderTest {
            store: &self.0,
            log: &self.1,
            export: (&self.0, &self.1),
            import: (&self.0, &self.1),
        }
    }
}

rookery_storage_suite::backup_suite!(async || StoreWithLog::default());

rookery_storage_suite::message_log_suite!(async || Box::new(MemoryMessageLog::new()));

mod measured {
    use std::sync::Arc;
    use std::time::Duration;

    use rookery_storage::MeteredStore;
    use rookery_storage::message_log::MemoryMessageLog;
    use rookery_telemetry::{MetricRegistry, label};

    label! {
        /// The adapter's name in metrics.
        enum Backend("backend") {
            /// The in-memory adapter.
            Memory = "memory",
        }
    }

    rookery_storage_suite::message_log_suite!(async || {
        let log = Arc::new(MemoryMessageLog::new());
        Box::new(MeteredStore::new(
            log,
            Backend::Memory,
            Duration::MAX,
            &MetricRegistry::new(),
        ))
    });
}
