//! Exports traces to the collector. Ending a span never blocks: if the queue is full, the span is dropped and counted.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::tonic_types::metadata::MetadataMap;
use opentelemetry_otlp::tonic_types::transport::ClientTlsConfig;
use opentelemetry_otlp::{SpanExporter as Collector, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    Sampler, SdkTracerProvider, Span, SpanData, SpanExporter, SpanProcessor,
};
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_telemetry::{Counter, CounterFamily, MetricRegistry, Tracer, TracingConfig, label};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Capacity of the span queue.
const QUEUE_CAPACITY: usize = 4096;

/// Maximum spans per export request.
const MAX_BATCH_SPANS: usize = 512;

/// How long a batch waits for more spans.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// How long the collector may take to answer.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum time between warnings that the collector is unreachable.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

label! {
    /// The result of exporting a trace span.
    enum SpanExportResult("result") {
        /// The collector accepted the span.
        Exported = "exported",
        /// The collector was unreachable, or refused the span.
        Failed = "failed",
        /// The span was dropped because the export queue was full.
        Dropped = "dropped",
    }
}

/// The tracing configuration cannot be used. Holds the key and the reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TraceExporterError(String);

/// Queues finished spans.
#[derive(Debug)]
struct SpanQueue {
    spans: mpsc::Sender<SpanData>,
    dropped: Counter,
}

/// Sends queued spans to the collector in batches.
struct BatchSpanExporter<C> {
    collector: C,
    waiting: mpsc::Receiver<SpanData>,
    results: CounterFamily<SpanExportResult>,
    outages: OutageLogLimiter,
}

/// Rate-limits the log lines about collector outages.
#[derive(Default)]
struct OutageLogLimiter {
    /// When the last outage warning was logged.
    warned_at: Option<Instant>,
    /// Whether a collector outage has been logged, and the recovery from it not yet.
    is_outage_logged: bool,
}

/// Starts tracing, if enabled. Call it before any subsystem gets the tracer. `node` is this node's cluster address.
pub fn start(
    config: &TracingConfig,
    node: Option<String>,
    registry: &MetricRegistry,
    control: &Handle,
    scope: &TaskScope,
) -> Result<(), TaskSpawnError> {
    let results: CounterFamily<SpanExportResult> = registry.counters(
        "trace_spans_total",
        "Trace spans, by export result. `failed`: the collector was unreachable or refused \
             them. `dropped`: the export queue was full.",
    );
    if !config.enabled {
        return Ok(());
    }
    let collector = {
        // Enter the `control` runtime, which does background work, because a gRPC channel runs on
        // the runtime that creates it.
        let _entered = control.enter();
        collector(config)
    };
    let mut collector = match collector {
        Ok(collector) => collector,
        Err(error) => {
            tracing::warn!(%error, "tracing is disabled: cannot set up the exporter");
            return Ok(());
        }
    };
    let resource = resource(node);
    collector.set_resource(&resource);
    let (spans, waiting) = mpsc::channel(QUEUE_CAPACITY);
    let queue = SpanQueue {
        spans,
        dropped: results.of(SpanExportResult::Dropped).clone(),
    };
    let provider = SdkTracerProvider::builder()
        .with_span_processor(queue)
        .with_resource(resource)
        // Let the SDK record every span: Rookery's `Tracer` has already sampled before it creates one.
        .with_sampler(Sampler::AlwaysOn)
        .build();
    Tracer::new(&provider, config.one_in).install(registry);
    let export = BatchSpanExporter {
        collector,
        waiting,
        results,
        outages: OutageLogLimiter::default(),
    };
    scope.spawn("traces", export.run())
}

/// Checks that the collector's headers file can be read.
///
/// # Errors
/// When the headers file cannot be read, or has an invalid line.
pub fn check(config: &TracingConfig) -> Result<(), TraceExporterError> {
    let file = config.headers_file.as_deref();
    let file = file.filter(|_| config.enabled);
    file.map(headers).transpose().map(drop)
}

/// Creates the collector client, which connects lazily.
fn collector(config: &TracingConfig) -> Result<Collector, TraceExporterError> {
    let headers = config.headers_file.as_deref().map(headers).transpose()?;
    let builder = Collector::builder().with_tonic();
    let builder = if config.endpoint.starts_with("https:") {
        builder.with_tls_config(ClientTlsConfig::new().with_native_roots())
    } else {
        builder
    };
    let collector = builder
        .with_endpoint(&config.endpoint)
        .with_timeout(EXPORT_TIMEOUT)
        .with_metadata(headers.unwrap_or_default())
        .build();
    collector.map_err(|error| TraceExporterError(format!("endpoint: {error}")))
}

/// Reads headers, one `name: value` a line.
fn headers(path: &Path) -> Result<MetadataMap, TraceExporterError> {
    let unusable =
        |what: String| TraceExporterError(format!("headers_file: {} {what}", path.display()));
    let text =
        fs::read_to_string(path).map_err(|error| unusable(format!("cannot be read: {error}")))?;
    let header = |(index, line): (usize, &str)| -> Result<(String, String), TraceExporterError> {
        // Report only the line number, because the line may hold a secret.
        let wrong = || unusable(format!("has no \"name: value\" in line {}", index + 1));
        let (name, value) = line.split_once(':').ok_or_else(wrong)?;
        Ok((name.trim().to_lowercase(), value.trim().to_owned()))
    };
    let lines = text.lines().enumerate();
    let lines = lines.filter(|(_, line)| !line.trim().is_empty());
    let headers = lines.map(header).collect::<Result<HashMap<_, _>, _>>()?;
    let headers = (&headers).try_into();
    let headers = headers.map_err(|_| unusable("has a header that HTTP does not allow".to_owned()));
    Ok(MetadataMap::from_headers(headers?))
}

/// The OpenTelemetry resource of this node. `OTEL_RESOURCE_ATTRIBUTES` can add attributes.
fn resource(node: Option<String>) -> Resource {
    let node = node.map(|node| KeyValue::new("service.instance.id", node));
    Resource::builder()
        .with_service_name("rookery")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attributes(node)
        .build()
}

// === impl SpanQueue ===

impl SpanProcessor for SpanQueue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if self.spans.try_send(span).is_err() {
            self.dropped.increment();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

// === impl BatchSpanExporter ===

impl<C: SpanExporter> BatchSpanExporter<C> {
    async fn run(mut self) {
        let mut batch = Vec::with_capacity(MAX_BATCH_SPANS);
        while self.waiting.recv_many(&mut batch, MAX_BATCH_SPANS).await > 0 {
            let until = Instant::now() + BATCH_DELAY;
            loop {
                let room = MAX_BATCH_SPANS - batch.len();
                let more = self.waiting.recv_many(&mut batch, room);
                if !matches!(timeout_at(until, more).await, Ok(1..)) {
                    break;
                }
            }
            let count = batch.len() as u64;
            let sent = self.collector.export(std::mem::take(&mut batch)).await;
            let result = if sent.is_ok() {
                SpanExportResult::Exported
            } else {
                SpanExportResult::Failed
            };
            self.results.of(result).add(count);
            self.log_result(sent);
        }
    }

    /// Logs an outage or a recovery, subject to the rate limit.
    fn log_result(&mut self, sent: OTelSdkResult) {
        if !self.outages.should_log(sent.is_ok(), Instant::now()) {
            return;
        }
        match sent {
            Ok(()) => tracing::info!("trace export works again"),
            Err(error) => {
                tracing::warn!(%error, "trace export failed: spans are dropped, and nothing else is affected");
            }
        }
    }
}

// === impl OutageLogLimiter ===

impl OutageLogLimiter {
    /// Whether to log this export result. An outage is logged at most once per interval, and a
    /// recovery only if its outage was logged.
    fn should_log(&mut self, is_sent: bool, now: Instant) -> bool {
        if is_sent {
            return std::mem::take(&mut self.is_outage_logged);
        }
        let should_log = self.warned_at.is_none_or(|at| now - at >= WARNING_INTERVAL);
        if should_log {
            self.warned_at = Some(now);
            self.is_outage_logged = true;
        }
        should_log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_that_fails_on_and_off_does_not_fill_the_log() {
        let (mut outages, start) = (OutageLogLimiter::default(), Instant::now());
        let mut should_log = |seconds, is_sent| {
            let now = start + Duration::from_secs(seconds);
            outages.should_log(is_sent, now)
        };
        assert!(!should_log(0, true));
        assert!(should_log(1, false));
        assert!(should_log(2, true));
        for second in 3..301 {
            assert!(!should_log(second, second % 2 == 0));
        }
        assert!(should_log(301, false));
        assert!(!should_log(302, false));
        assert!(should_log(303, true));
    }
}
