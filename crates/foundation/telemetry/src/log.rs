//! Structured logs on standard error, as text for people or JSON for machines.
//!
//! Fields carry stream and session ids; message bodies and secrets never reach a log.

use std::sync::OnceLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::Subscriber;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};

use crate::log_writer::{LogRateLimit, RateLimitedLogWriter};

/// The level filter of the process-wide log.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// The rate limit of the process-wide log.
static RATE_LIMIT: OnceLock<LogRateLimit> = OnceLock::new();

/// `[log]`: level and format of the log on standard error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// The minimum level to log: `error`, `warn`, `info`, `debug` or `trace`. Also accepts a comma-separated list of
    /// `target=level`, such as `info,rookery_c2s=debug`.
    #[schemars(extend("x-reload" = true))]
    pub level: String,
    /// `text` for human-readable lines, or `json` for one JSON object per line.
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object a line.
    Json,
}

/// Why logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogSetupError {
    /// The level is unknown.
    #[error("log.level: \"{level}\" is not a level: use error, warn, info, debug or trace")]
    Level {
        /// The configured value.
        level: String,
    },
    /// The log level cannot be reloaded, because the `tracing` subscriber no longer exists.
    #[error(
        "bug: the new log.level was not applied, because the logger is no longer available: {0}"
    )]
    SubscriberGone(#[from] reload::Error),
    /// Logging was set up before.
    #[error("bug: logging is already set up")]
    AlreadyInitialized(#[from] TryInitError),
}

// === impl LogConfig ===

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            level: "info".to_owned(),
            format: LogFormat::Text,
        }
    }
}

impl LogConfig {
    /// Checks the level without setting anything up.
    pub fn validate(&self) -> Result<(), LogSetupError> {
        self.filter().map(drop)
    }

    fn filter(&self) -> Result<EnvFilter, LogSetupError> {
        let unknown = || LogSetupError::Level {
            level: self.level.clone(),
        };
        let is_level = |level: &str| level.parse::<tracing::level_filters::LevelFilter>().is_ok();
        let valid = self.level.split(',').all(|directive| {
            is_level(
                directive
                    .rsplit_once('=')
                    .map_or(directive, |(_, level)| level)
                    .trim(),
            )
        });
        if !valid {
            return Err(unknown());
        }
        // Silence libraries that log routine work at `info` or above. The cluster logs the relevant openraft events
        // itself. actix_http logs every malformed request as an error; the HTTP listener counts them instead.
        let quiet = "actix_server=warn,actix_http=off,openraft=off";
        // The SIP library `rsipstack` logs whole SIP messages, including their text. Keep its log
        // off, whatever `log.level` says.
        let is_allowed = |directive: &&str| !directive.trim().starts_with("rsipstack");
        let level: Vec<_> = self.level.split(',').filter(is_allowed).collect();
        let quiet = format!("{quiet},{},rsipstack=off", level.join(","));
        EnvFilter::try_new(quiet).map_err(|_| unknown())
    }
}

/// Sets up logging for the process; called once, by the binary.
pub fn init(config: &LogConfig) -> Result<(), LogSetupError> {
    let (filter, handle) = reload::Layer::new(config.filter()?);
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let writer = RateLimitedLogWriter {
        destination: std::io::stderr,
        limit: RATE_LIMIT.get_or_init(LogRateLimit::default).clone(),
        colour: is_terminal && config.format == LogFormat::Text,
    };
    let lines = layer(config.format, writer);
    let log = tracing_subscriber::registry().with(filter).with(lines);
    log.try_init()?;
    // `try_init` succeeds only once per process, so `FILTER` is still empty and takes this handle.
    FILTER.get_or_init(|| handle);
    Ok(())
}

/// The layer that formats events for `writer`.
pub(crate) fn layer<S, M>(
    format: LogFormat,
    writer: RateLimitedLogWriter<M>,
) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    M: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let lines = fmt::layer()
        .with_writer(writer)
        // Do not report failed log writes: the report would also go to standard error, and panic when that fails.
        .log_internal_errors(false)
        .with_ansi(false);
    match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    }
}

/// Starts a new interval of the log's rate limit, and returns the number of lines suppressed in the last one.
///
/// The binary calls this periodically. A log statement that has reached its limit is suppressed
/// until the next call.
pub fn reset_rate_limit() -> u64 {
    RATE_LIMIT.get().map_or(0, LogRateLimit::reset)
}

/// Changes the log level, if logging is set up. The format stays.
///
/// # Errors
/// When the level is unknown.
pub fn change_level(config: &LogConfig) -> Result<(), LogSetupError> {
    let filter = config.filter()?;
    match FILTER.get() {
        Some(handle) => Ok(handle.reload(filter)?),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_an_unknown_log_level() {
        let config = LogConfig {
            level: "loud".to_owned(),
            ..LogConfig::default()
        };
        assert!(
            config
                .validate()
                .unwrap_err()
                .to_string()
                .contains("\"loud\"")
        );
        let config = LogConfig {
            level: "info,rookery_c2s=debug".to_owned(),
            ..LogConfig::default()
        };
        config.validate().unwrap();
    }
}
