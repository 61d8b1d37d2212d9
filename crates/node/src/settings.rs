//! The running configuration, and its reload from the file.
//!
//! When the file changes, or on SIGHUP, it is read and validated as at start-up. Reloadable changes go to the
//! listeners that subsystems registered. An invalid file changes nothing.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use rookery_admin::{Configuration, Difference};
use rookery_lifecycle::{Clock, DrainSignal, ScopeClosed, Settings, TaskScope, watch_files};
use rookery_telemetry::{FileKind, Gauge, Registry, Reloads};
use zeroize::Zeroizing;

use crate::error::StartError;
use crate::{certificates, components};
use rookery_config::{self as config, Change, Comparison, Config, Host, Loaded, Problems, Sources};

/// A callback that applies a reloaded configuration to a subsystem.
type ReloadListener = Box<dyn Fn(&Config) + Send>;

/// The settings of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RunningSettings {
    inner: Arc<Inner>,
}

struct Inner {
    current: Settings<Config>,
    sources: Sources,
    clock: Clock,
    files: Reloads,
    /// Number of changed settings that need a restart.
    pending: Gauge,
    listeners: Mutex<Vec<ReloadListener>>,
    seen: Mutex<FileState>,
}

/// Hashes of the watched files' contents.
#[derive(Debug)]
struct FileState {
    /// The hash when the files were last applied or rejected.
    handled: u64,
    /// The hash at the last poll.
    last: u64,
    /// The rejection reason that was last logged.
    refusal: Option<String>,
}

/// Why a changed file is rejected.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error("the configuration is empty")]
    Empty,
    #[error(
        "host: {0} is still served, but no longer named in the file; restart the server to remove it"
    )]
    HostGone(String),
    #[error(transparent)]
    Settings(#[from] Problems),
    #[error(transparent)]
    Files(#[from] StartError),
}

// === impl RunningSettings ===

impl RunningSettings {
    pub(crate) fn new(loaded: &Loaded, clock: &Clock, registry: &Registry) -> Self {
        let seen = contents(&loaded.sources, &loaded.config);
        let inner = Inner {
            current: Settings::new(loaded.config.clone()),
            sources: loaded.sources.clone(),
            clock: clock.clone(),
            files: Reloads::of(registry),
            pending: registry.gauge(
                "config_settings_pending_restart",
                "Changed settings in the file that take effect only after a restart.",
            ),
            listeners: Mutex::new(vec![Box::new(change_log)]),
            seen: Mutex::new(FileState {
                handled: seen,
                last: seen,
                refusal: None,
            }),
        };
        inner.all_good();
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The current configuration.
    pub(crate) fn get(&self) -> Arc<Config> {
        self.inner.current.keep()
    }

    /// Registers a callback for configuration reloads.
    pub(crate) fn on_change(&self, part: impl Fn(&Config) + Send + 'static) {
        self.inner.listeners.lock().push(Box::new(part));
    }

    /// Starts watching the files. Without a configuration file, one created later applies only at the next start.
    pub(crate) fn watch(&self, scope: &TaskScope, drain: DrainSignal) -> Result<(), ScopeClosed> {
        if self.inner.sources.file().is_none() {
            return Ok(());
        }
        let inner = Arc::clone(&self.inner);
        watch_files("settings_watch", scope, drain, move || inner.look())
    }

    /// Reloads the configuration now, whether or not the files have changed. Does blocking file I/O.
    pub(crate) fn read_again(&self) {
        let inner = &self.inner;
        let mut seen = inner.seen.lock();
        seen.handled = contents(&inner.sources, &inner.current.get());
        // Forget the last rejection, so that an explicit reload logs it again.
        seen.refusal = None;
        inner.read_again(&mut seen);
    }
}

// === impl Inner ===

impl Inner {
    /// Reloads the files if they have changed and were stable since the last poll. Rejected files are
    /// retried on each poll, since a file that they refer to may have appeared.
    fn look(&self) {
        let mut seen = self.seen.lock();
        let now = contents(&self.sources, &self.current.get());
        let is_new = now != seen.handled || seen.refusal.is_some();
        if is_new && now == seen.last {
            seen.handled = now;
            self.read_again(&mut seen);
        }
        seen.last = now;
    }

    fn read_again(&self, seen: &mut FileState) {
        match self.changed() {
            Ok(Comparison { config, changes }) => {
                for listener in self.listeners.lock().iter() {
                    listener(&config);
                }
                self.current.set(config);
                self.all_good();
                self.report(&changes);
                seen.refusal = None;
            }
            Err(refusal) => {
                self.files.something_bad(FileKind::Settings);
                let text = Some(refusal.to_string());
                if seen.refusal != text {
                    refusal.report();
                    seen.refusal = text;
                }
            }
        }
    }

    /// Loads and validates the file, and compares it with the running configuration.
    fn changed(&self) -> Result<Comparison, ReloadError> {
        let (current, file) = (self.current.get(), config::load(&self.sources)?);
        let comparison = config::compare(&current, &file.config)?;
        // A file truncated by a full disk or a slow copy can be valid, and would reset the rest to the defaults.
        if file.is_empty && !comparison.changes.is_empty() {
            return Err(ReloadError::Empty);
        }
        let is_named = |host: &&Host| file.config.host.iter().any(|it| it.name == host.name);
        if let Some(host) = current.host.iter().find(|host| !is_named(host)) {
            return Err(ReloadError::HostGone(host.name.clone()));
        }
        let config = &comparison.config;
        // Settings that need a restart keep their old values, so the combination must be validated too.
        config::validate(config)?;
        components::check(config)?;
        if certificates::differ(&current, config) {
            certificates::load_all(config)?;
        }
        Ok(comparison)
    }

    fn compare(&self) -> Result<Comparison, Problems> {
        let file = config::load(&self.sources)?.config;
        config::compare(&self.current.get(), &file)
    }

    fn all_good(&self) {
        self.files
            .all_good(FileKind::Settings, self.clock.unix_seconds());
    }

    fn report(&self, changes: &[Change]) {
        let keys = |reload| {
            let keys = changes.iter().filter(move |change| change.reload == reload);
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

/// Applies a reloaded log level. It is always registered, because logging starts before all other subsystems.
fn change_log(config: &Config) {
    if let Err(error) = rookery_telemetry::change_level(&config.log) {
        tracing::error!(%error, "cannot change the log level");
    }
}

/// A hash of the configuration file and the components' secret files.
fn contents(sources: &Sources, config: &Config) -> u64 {
    let secrets = config.component.iter();
    let secrets = secrets.filter_map(|component| component.secret_file.clone());
    let mut hash = DefaultHasher::new();
    for path in sources.file().into_iter().chain(secrets) {
        let contents = std::fs::read(&path).map(Zeroizing::new);
        (path, contents.as_deref().ok()).hash(&mut hash);
    }
    hash.finish()
}

#[async_trait]
impl Configuration for RunningSettings {
    async fn differences(&self) -> Result<Vec<Difference>, String> {
        let inner = Arc::clone(&self.inner);
        let compared = tokio::task::spawn_blocking(move || inner.compare()).await;
        let compared = compared.map_err(|error| error.to_string())?;
        let Comparison { changes, .. } = compared.map_err(|problems| problems.to_string())?;
        let difference = |change: Change| Difference {
            key: change.key,
            running: change.running,
            file: change.file,
            needs_restart: !change.reload,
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

// === impl ReloadError ===

impl ReloadError {
    /// Logs the rejection, one line per key.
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
        let sources = Sources {
            file,
            ..Sources::default()
        };
        let loaded = config::load(&sources).unwrap();
        RunningSettings::new(&loaded, &Clock::system(), &Registry::new())
    }

    #[test]
    fn a_file_that_is_gone_empty_or_cut_short_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("rookery.toml");
        let settings = running(&file, USUAL);
        let read = || {
            settings.read_again();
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
        settings.read_again();
        assert_eq!(settings.inner.seen.lock().refusal, None);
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
            settings.inner.look();
            settings.get().component[0].secret_file.clone()
        };
        assert_eq!([look(), look(), look()], [None, None, None]);
        fs::write(&secret, "new-secret").unwrap();
        assert_eq!(look(), Some(secret));
    }
}
