//! The writer that every log line passes through: it escapes the line and limits the rate of each log statement.

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use crate::escape;

/// Maximum number of lines that one log statement may write between two calls of [`LogRateLimit::reset`].
const MAX_LINES: u64 = 100;
const MAX_BYTES: usize = 64 * 1024;

/// Log target prefix of the audit log. The audit log is exempt from the rate limit, because it must
/// be complete and only operators' requests write to it.
const AUDIT_TARGET: &str = "rookery_admin";

/// Counts the lines and bytes that each log statement has written, to limit its rate.
///
/// The map cannot grow beyond the number of log statements in the binary.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogRateLimit(Arc<Mutex<HashMap<&'static str, LogCallsiteCounters>>>);

#[derive(Debug, Default)]
struct LogCallsiteCounters {
    lines: u64,
    bytes: usize,
    suppressed: u64,
}

/// Wraps the log's destination, to escape and rate-limit each line.
pub(crate) struct RateLimitedLogWriter<M> {
    pub(crate) destination: M,
    pub(crate) limit: LogRateLimit,
    /// Whether this writer colours warnings and errors. The formatter cannot do that, because this writer would escape
    /// the formatter's colour codes.
    pub(crate) colour: bool,
}

/// Writes one log event. The formatter passes the whole line in one call.
pub(crate) struct LogLineWriter<'a, M> {
    log: &'a RateLimitedLogWriter<M>,
    level: Level,
    /// The log statement whose rate limit this line counts towards; `None` if the line is exempt.
    statement: Option<&'static str>,
}

// === impl LogRateLimit ===

impl LogRateLimit {
    fn admit(&self, statement: &'static str, bytes: usize) -> bool {
        let mut statements = self.0.lock();
        let usage = statements.entry(statement).or_default();
        if usage.lines >= MAX_LINES || usage.bytes >= MAX_BYTES {
            usage.suppressed += 1;
            return false;
        }
        usage.lines += 1;
        usage.bytes += bytes;
        true
    }

    /// Starts a new interval, and logs and returns the number of lines suppressed in the last one.
    pub(crate) fn reset(&self) -> u64 {
        let statements = std::mem::take(&mut *self.0.lock());
        let mut total = 0;
        for (statement, usage) in statements {
            if usage.suppressed > 0 {
                let statement = statement.trim_start_matches("event ");
                tracing::warn!(
                    statement,
                    lines = usage.suppressed,
                    "log lines suppressed: one log statement exceeded its rate limit in the last minute"
                );
                total += usage.suppressed;
            }
        }
        total
    }
}

// === impl RateLimitedLogWriter ===

impl<'a, M: MakeWriter<'a> + 'a> MakeWriter<'a> for RateLimitedLogWriter<M> {
    type Writer = LogLineWriter<'a, M>;

    fn make_writer(&'a self) -> Self::Writer {
        LogLineWriter {
            log: self,
            level: Level::INFO,
            statement: None,
        }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        let level = *event.level();
        // `debug` and `trace` lines are not rate-limited, because an operator who enables them
        // wants them all.
        let is_exempt = level > Level::INFO || event.target().starts_with(AUDIT_TARGET);
        LogLineWriter {
            log: self,
            level,
            statement: (!is_exempt).then(|| event.name()),
        }
    }
}

// === impl LogLineWriter ===

impl<'a, M: MakeWriter<'a>> Write for LogLineWriter<'a, M> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_suppressed = |statement| !self.log.limit.admit(statement, bytes.len());
        if self.statement.is_some_and(is_suppressed) {
            return Ok(bytes.len());
        }
        let line = String::from_utf8_lossy(bytes);
        let line = escape(line.strip_suffix('\n').unwrap_or(&line));
        let line = match self.level {
            Level::ERROR if self.log.colour => format!("\x1b[31m{line}\x1b[0m\n"),
            Level::WARN if self.log.colour => format!("\x1b[33m{line}\x1b[0m\n"),
            _ => format!("{line}\n"),
        };
        let mut destination = self.log.destination.make_writer();
        destination.write_all(line.as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;
    use crate::log::{LogFormat, layer};

    const FORGED: &str = "bye\n2026-01-01T00:00:00Z  INFO forged\u{9b}2J\u{202e}\u{2028}";

    #[derive(Clone, Default)]
    struct CapturedLogOutput(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedLogOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn capture(format: LogFormat, log: impl FnOnce(&LogRateLimit)) -> String {
        let (buffer, limit) = (CapturedLogOutput::default(), LogRateLimit::default());
        let destination = buffer.clone();
        let writer = RateLimitedLogWriter {
            destination: move || destination.clone(),
            limit: limit.clone(),
            colour: false,
        };
        let subscriber = tracing_subscriber::registry().with(layer(format, writer));
        tracing::subscriber::with_default(subscriber, || log(&limit));
        String::from_utf8(buffer.0.lock().clone()).unwrap()
    }

    fn log_forged_text(_: &LogRateLimit) {
        let _span = tracing::info_span!("stream", peer = %FORGED).entered();
        let error = io::Error::other(FORGED);
        let error: &(dyn std::error::Error + 'static) = &error;
        tracing::info!(display = %FORGED, debug = ?FORGED, text = FORGED, error, "{FORGED}");
    }

    #[test]
    fn no_field_message_or_span_can_forge_a_line() {
        for format in [LogFormat::Text, LogFormat::Json] {
            let log = capture(format, log_forged_text);
            let line = log.strip_suffix('\n').unwrap();
            assert!(line.bytes().all(|it| matches!(it, b' '..=b'~')), "{line}");
        }
    }

    #[test]
    fn escaping_keeps_the_values_of_a_json_line() {
        let log = capture(LogFormat::Json, log_forged_text);
        let line: serde_json::Value = serde_json::from_str(&log).unwrap();
        assert_eq!(line["display"], FORGED);
        assert_eq!(line["message"], FORGED);
    }

    #[test]
    fn a_flood_from_one_statement_is_summarised_and_silences_no_other() {
        let log = capture(LogFormat::Text, |limit| {
            let flood = || tracing::warn!("flood");
            (0..500).for_each(|_| flood());
            tracing::warn!("unrelated");
            assert_eq!(limit.reset(), 400);
            flood();
            assert_eq!(limit.reset(), 0);
        });
        assert_eq!(log.matches("flood").count(), 101);
        assert!(log.contains("unrelated") && log.contains("lines=400"));
    }

    #[test]
    fn long_lines_use_up_the_limit_sooner() {
        let text = "x".repeat(MAX_BYTES);
        let log = capture(LogFormat::Text, |_| {
            (0..5).for_each(|_| tracing::info!(text));
        });
        assert_eq!(log.lines().count(), 1);
    }

    #[test]
    fn audit_and_debug_lines_are_not_rate_limited() {
        let log = capture(LogFormat::Text, |_| {
            for _ in 0..200 {
                tracing::info!(target: "rookery_admin::operations", "administration");
                tracing::debug!("detail");
            }
        });
        assert_eq!(log.lines().count(), 400);
    }
}
