//! The directories of a node, as its settings and their files change.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_auth::directory::{Directories, Directory};
use rookery_lifecycle::{Clock, TaskScope};
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use zeroize::Zeroizing;

use crate::config::{DirectoryConfig, DirectoryConfigError};
use crate::configured::{Adapters, ConfiguredDirectory};
use crate::files;
use crate::gate::Gate;
use crate::metrics::{DirectoryMetrics, Problem};
use crate::recheck::{self, RecheckContext};

const FILE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Each directory's own limits are lower.
const MAX_REQUESTS: usize = 65_536;

/// Builds the configured directories, and runs their periodic checks.
pub struct DirectorySet {
    published: Directories,
    running: Mutex<BTreeMap<String, Running>>,
    changed: Notify,
    scope: TaskScope,
    metrics: DirectoryMetrics,
    clock: Clock,
}

struct Running {
    directory: Arc<ConfiguredDirectory>,
    files: Zeroizing<Vec<Vec<u8>>>,
}

/// Checks that the files of these directories can be used.
pub fn check_files(configs: &[DirectoryConfig]) -> Result<(), DirectoryConfigError> {
    configs
        .iter()
        .try_for_each(|it| Adapters::new(it, &Clock::system()).map(drop))
}

impl DirectorySet {
    /// Creates an empty set that keeps `published` up to date. Requests run on `runtime`.
    pub fn new(
        published: Directories,
        runtime: Handle,
        clock: Clock,
        registry: &MetricRegistry,
    ) -> Self {
        Self {
            published,
            running: Mutex::default(),
            changed: Notify::new(),
            scope: TaskScope::new("directories", runtime, MAX_REQUESTS),
            metrics: DirectoryMetrics::new(registry),
            clock,
        }
    }

    /// Replaces the directories whose settings or files have changed. One that fails stays as it was. Blocks on I/O.
    pub fn configure(&self, configs: &[DirectoryConfig]) -> Result<(), DirectoryConfigError> {
        let result = self.update(&mut self.running.lock(), configs);
        self.changed.notify_one();
        result
    }

    fn update(
        &self,
        running: &mut BTreeMap<String, Running>,
        configs: &[DirectoryConfig],
    ) -> Result<(), DirectoryConfigError> {
        let mut result = Ok(());
        running.retain(|name, _| configs.iter().any(|it| it.name == *name));
        for config in configs {
            let files = files::contents(config);
            if running
                .get(&config.name)
                .is_some_and(|it| it.directory.config == *config && it.files == files)
            {
                continue;
            }
            match ConfiguredDirectory::new(
                config,
                Gate::new(config, self.scope.clone(), self.metrics.clone()),
                &self.clock,
                running.get(&config.name).map(|it| &*it.directory),
            ) {
                Ok(directory) => drop(running.insert(
                    config.name.clone(),
                    Running {
                        directory: Arc::new(directory),
                        files,
                    },
                )),
                Err(error) => result = Err(error),
            }
        }
        let published = running
            .iter()
            .map(|(name, it)| -> (_, Arc<dyn Directory>) { (name.clone(), it.directory.clone()) });
        self.published.set(published.collect());
        result
    }

    /// Watches the files, and runs each directory's periodic check in a task of its own.
    pub async fn run(self: Arc<Self>, context: RecheckContext) -> ! {
        let (context, mut tasks) = (Arc::new(context), JoinSet::new());
        // Dropping a sender stops its check.
        let mut checks = Vec::<(Arc<ConfiguredDirectory>, oneshot::Sender<()>)>::new();
        loop {
            let current: Vec<_> = self
                .running
                .lock()
                .values()
                .map(|it| Arc::clone(&it.directory))
                .collect();
            while tasks.try_join_next().is_some() {}
            checks.retain(|(checked, stop)| {
                !stop.is_closed() && current.iter().any(|it| Arc::ptr_eq(it, checked))
            });
            let is_new = |it: &Arc<_>| !checks.iter().any(|(checked, _)| Arc::ptr_eq(checked, it));
            for directory in current.into_iter().filter(is_new).collect::<Vec<_>>() {
                let (stop, stopped) = oneshot::channel();
                checks.push((Arc::clone(&directory), stop));
                tasks.spawn(recheck::run(directory, Arc::clone(&context), stopped));
            }
            let is_missing = self.has_missing_directory(&context);
            self.metrics
                .monitor
                .set(is_missing.then_some("a host names a directory that is not configured"));
            let _missing = is_missing.then(|| self.metrics.raise(Problem::Unavailable));
            if tokio::time::timeout(FILE_POLL_INTERVAL, self.changed.notified())
                .await
                .is_err()
                && !checks.is_empty()
            {
                let set = Arc::clone(&self);
                drop(tokio::task::spawn_blocking(move || set.read_files()).await);
            }
        }
    }

    /// Whether a stored host names a directory that this node's file lacks.
    fn has_missing_directory(&self, context: &RecheckContext) -> bool {
        let (hosts, known) = (context.hosts.snapshot(), self.published.snapshot());
        let missing = hosts.iter().find(|(_, it)| {
            it.directory
                .as_ref()
                .is_some_and(|name| !known.contains_key(name))
        });
        missing
            .inspect(|(host, it)| {
                tracing::error!(
                    host,
                    directory = it.directory,
                    "a host's directory is not configured on this node, so its logins fail"
                );
            })
            .is_some()
    }

    fn read_files(&self) {
        let mut running = self.running.lock();
        let configs: Vec<_> = running
            .values()
            .map(|it| it.directory.config.clone())
            .collect();
        if let Err(error) = self.update(&mut running, &configs) {
            tracing::error!(%error, "cannot use a changed file of a directory; keeping its earlier content");
        }
    }
}

impl fmt::Debug for DirectorySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DirectorySet")
            .field(&self.published)
            .finish()
    }
}
