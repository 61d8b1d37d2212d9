//! The running configuration, and its reload from the file.
//!
//! When the file changes, or on SIGHUP, it is read and validated as at start-up. Changes that need no restart are
//! passed to the callbacks that subsystems have registered. An invalid file changes nothing.

use std::collections::HashSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use rookery_admin::{Difference, SettingsComparer};
use rookery_lifecycle::{
    Clock, DrainSignal, ReloadableSettings, TaskScope, TaskSpawnError, watch_files,
};
use rookery_telemetry::{Gauge, MetricRegistry, ReloadMetrics, ReloadedFileKind};
use zeroize::Zeroizing;

use crate::error::NodeError;
use crate::{certificates, components};
use rookery_config::{
    self as config, ConfigComparison, ConfigProblems, ConfigSources, LoadedConfig, RookeryConfig,
    SettingChange,
};

/// A callback that applies a reloaded configuration to a subsystem.
type ConfigReloadCallback = Box<dyn Fn(&RookeryConfig) + Send>;

/// The settings of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RunningSettings {
    inner: Arc<RunningSettingsInner>,
}

struct RunningSettingsInner {
    current: ReloadableSettings<RookeryConfig>,
    sources: ConfigSources,
    clock: Clock,
    reload_metrics: ReloadMetrics,
    /// Number of changed settings that need a restart.
    pending: Gauge,
    listeners: Mutex<Vec<ConfigReloadCallback>>,
    file_hashes: Mutex<WatchedFileHashes>,
}

/// Hashes of the watched files' contents.
#[derive(Debug)]
struct WatchedFileHashes {
    /// The hash of the configuration files at the last reload attempt, successful or not.
    handled: u64,
    /// The hash of the configuration files when they were last polled for changes.
    last: u64,
    /// The rejection reason that was last logged.
    rejection: Option<String>,
}

/// Why a changed file is rejected.
#[derive(Debug, thiserror::Error)]
enum ConfigReloadError {
    #[error("the configuration is empty: the file may be truncated")]
    Empty,
    #[error(
        "host: {0} is still served, but no longer in the configuration file; restart the server to remove it"
    )]
    HostRemoved(String),
    #[error(transparent)]
    Settings(#[from] ConfigProblems),
    #[error(transparent)]
    Files(#[from] NodeError),
}

// === impl RunningSettings ===

impl RunningSettings {
    pub(crate) fn new(loaded: &LoadedConfig, clock: &Clock, registry: &MetricRegistry) -> Self {
        let seen = hash_watched_files(&loaded.sources, &loaded.config);
        let inner = RunningSettingsInner {
            current: ReloadableSettings::new(loaded.config.clone()),
            sources: loaded.sources.clone(),
            clock: clock.clone(),
            reload_metrics: ReloadMetrics::of(registry),
            pending: registry.gauge(
                "config_settings_pending_restart",
                "Changed settings in the file that take effect only after a restart.",
            ),
            listeners: Mutex::new(vec![Box::new(apply_log_level)]),
            file_hashes: Mutex::new(WatchedFileHashes {
                handled: seen,
                last: seen,
                rejection: None,
            }),
        };
        inner.record_success();
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The current configuration.
    pub(crate) fn get(&self) -> Arc<RookeryConfig> {
        self.inner.current.snapshot()
    }

    /// Registers a callback for configuration reloads.
    pub(crate) fn on_change(&self, part: impl Fn(&RookeryConfig) + Send + 'static) {
        self.inner.listeners.lock().push(Box::new(part));
    }

    /// Starts watching the configuration file for changes.
    ///
    /// Does nothing if the node started without a file. A file that is created later is read only after a restart.
    pub(crate) fn watch(
        &self,
        scope: &TaskScope,
        drain: DrainSignal,
    ) -> Result<(), TaskSpawnError> {
        if self.inner.sources.file().is_none() {
            return Ok(());
        }
        let inner = Arc::clone(&self.inner);
        watch_files("settings_watch", scope, drain, move || inner.poll_files())
    }

    /// Reloads the configuration now, whether or not the files have changed. Does blocking file I/O.
    pub(crate) fn reload(&self) {
        let inner = &self.inner;
        let mut seen = inner.file_hashes.lock();
        seen.handled = hash_watched_files(&inner.sources, &inner.current.get());
        // Forget the last rejection, so that an explicit reload logs it again.
        seen.rejection = None;
        inner.reload(&mut seen);
    }
}

// === impl RunningSettingsInner ===

impl RunningSettingsInner {
    /// Reloads the configuration files if they have changed. To avoid reading a half-written file,
    /// it waits until two polls in a row see the same content.
    ///
    /// A rejected configuration is retried on each poll, because a missing file that it names may
    /// have appeared.
    fn poll_files(&self) {
        let mut seen = self.file_hashes.lock();
        let now = hash_watched_files(&self.sources, &self.current.get());
        let is_new = now != seen.handled || seen.rejection.is_some();
        if is_new && now == seen.last {
            seen.handled = now;
            self.reload(&mut seen);
        }
        seen.last = now;
    }

    fn reload(&self, seen: &mut WatchedFileHashes) {
        match self.load_changes() {
            Ok(ConfigComparison { config, changes }) => {
                for listener in self.listeners.lock().iter() {
                    listener(&config);
                }
                self.current.set(config);
                self.record_success();
                self.report(&changes);
                seen.rejection = None;
            }
            Err(refusal) => {
                self.reload_metrics
                    .record_failure(ReloadedFileKind::Settings);
                let text = Some(refusal.to_string());
                if seen.rejection != text {
                    refusal.report();
                    seen.rejection = text;
                }
            }
        }
    }

    /// Loads and validates the file, and compares it with the running configuration.
    fn load_changes(&self) -> Result<ConfigComparison, ConfigReloadError> {
        let (current, file) = (self.current.get(), config::load(&self.sources)?);
        let comparison = config::compare(&current, &file.config)?;
        // An empty file is valid, but would reset all settings. A full disk or a slow copy may have truncated it.
        if file.is_empty && !comparison.changes.is_empty() {
            return Err(ConfigReloadError::Empty);
        }
        let names: HashSet<_> = file.config.host.iter().map(|it| &it.name).collect();
        if let Some(host) = current.host.iter().find(|host| !names.contains(&host.name)) {
            return Err(ConfigReloadError::HostRemoved(host.name.clone()));
        }
        let config = &comparison.config;
        // Validate the configuration that will actually run: the new values, except for settings
        // that need a restart, which keep their old ones.
        config::validate(config)?;
        components::check(config)?;
        crate::webhooks::check_files(config)?;
        crate::directories::check_files(config)?;
        if certificates::differ(&current, config) {
            certificates::load_all(config)?;
        }
        Ok(comparison)
    }

    fn compare(&self) -> Result<ConfigComparison, ConfigProblems> {
        let file = config::load(&self.sources)?.config;
        config::compare(&self.current.get(), &file)
    }

    fn record_success(&self) {
        self.reload_metrics
            .record_success(ReloadedFileKind::Settings, self.clock.unix_seconds());
    }

    fn report(&self, changes: &[SettingChange]) {
        let keys = |reload| {
            let keys = changes
                .iter()
                .filter(move |change| change.is_reloadable == reload);
            let keys: Vec<&str> = keys.map(|change| change.key.as_str()).collect();
            keys
        };
        let (changed, pending) = (keys(true), keys(false));
        self.pending
            .set(i64::try_from(pending.len()).unwrap_or(i64::MAX));
        tracing::info!(changed = changed.join(", "), "configuration reloaded");
        if !pending.is_empty() {
            let keys = pending.join(", ");
            tracing::warn!(
                keys,
                "these changed settings take effect only after a restart"
            );
        }
    }
}

/// Applies a reloaded log level. Logging starts before all other subsystems, so this callback is always registered.
fn apply_log_level(config: &RookeryConfig) {
    if let Err(error) = rookery_telemetry::change_level(&config.log) {
        tracing::error!(%error, "cannot apply the reloaded log.level; the previous level stays in use");
    }
}

/// A hash of the configuration file and the components' secret files.
fn hash_watched_files(sources: &ConfigSources, config: &RookeryConfig) -> u64 {
    let secrets = config.component.iter();
    let secrets = secrets.filter_map(|component| component.secret_file.clone());
    let secrets = secrets.chain(config.webhooks.files());
    let mut hash = DefaultHasher::new();
    for path in sources.file().into_iter().chain(secrets) {
        let contents = std::fs::read(&path).map(Zeroizing::new);
        (path, contents.as_deref().ok()).hash(&mut hash);
    }
    hash.finish()
}

#[async_trait]
impl SettingsComparer for RunningSettings {
    async fn differences(&self) -> Result<Vec<Difference>, String> {
        let inner = Arc::clone(&self.inner);
        let compared = tokio::task::spawn_blocking(move || inner.compare()).await;
        let compared = compared.map_err(|error| error.to_string())?;
        let ConfigComparison { changes, .. } = compared.map_err(|problems| problems.to_string())?;
        let difference = |change: SettingChange| Difference {
            key: change.key,
            running: change.running,
            file: change.file,
            needs_restart: !change.is_reloadable,
        };
        Ok(changes.into_iter().map(difference).collect())
    }
}

impl fmt::Debug for RunningSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunningSettings")
            .field("sources", &self.inner.sources)
            .finish_non_exhaustive()
    }
}

// === impl ConfigReloadError ===

impl ConfigReloadError {
    /// Logs why the changed configuration was rejected, with one line per invalid setting.
    fn report(&self) {
        const REJECTED: &str =
            "the changed configuration is rejected; keeping the current settings";
        match self {
            Self::Settings(problems) => {
                for problem in &problems.0 {
                    let key = Some(&problem.key).filter(|key| !key.is_empty());
                    tracing::error!(key, %problem, "{REJECTED}");
                }
            }
            other => tracing::error!(error = %other, "{REJECTED}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    const USUAL: &str = "[[host]]\nname = 'a.example'\n[archive]\nmax_age_days = 0\n";

    fn running(file: &Path, text: &str) -> RunningSettings {
        fs::write(file, text).unwrap();
        let file = Some(file.to_owned());
        let sources = ConfigSources {
            file,
            ..ConfigSources::default()
        };
        let loaded = config::load(&sources).unwrap();
        RunningSettings::new(&loaded, &Clock::system(), &MetricRegistry::new())
    }

    #[test]
    fn a_file_that_is_gone_empty_or_cut_short_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("rookery.toml");
        let settings = running(&file, USUAL);
        let read = || {
            settings.reload();
            settings.get().archive.max_age_days
        };
        fs::remove_file(&file).unwrap();
        assert_eq!(read(), 0);
        for text in ["", "\n", "[archive]\nmax_age_days = 7\n"] {
            fs::write(&file, text).unwrap();
            assert_eq!(read(), 0, "{text:?}");
        }
        fs::write(&file, USUAL.replace('0', "7")).unwrap();
        assert_eq!(read(), 7);
    }

    #[test]
    fn a_file_that_was_empty_at_the_start_may_stay_so() {
        let directory = tempfile::tempdir().unwrap();
        let settings = running(&directory.path().join("rookery.toml"), "");
        settings.reload();
        assert_eq!(settings.inner.file_hashes.lock().rejection, None);
    }

    #[test]
    fn what_was_refused_is_used_as_soon_as_a_missing_file_is_there() {
        let directory = tempfile::tempdir().unwrap();
        let [file, secret] = ["rookery.toml", "secret"].map(|name| directory.path().join(name));
        let component = "[[component]]\nname = 'irc.example'\nsecret = 'old-secret'\n";
        let settings = running(&file, component);
        let secret_file = format!("secret_file = '{}'", secret.display());
        fs::write(
            &file,
            component.replace("secret = 'old-secret'", &secret_file),
        )
        .unwrap();
        let look = || {
            settings.inner.poll_files();
            settings.get().component[0].secret_file.clone()
        };
        assert_eq!([look(), look(), look()], [None, None, None]);
        fs::write(&secret, "new-secret").unwrap();
        assert_eq!(look(), Some(secret));
    }
}
