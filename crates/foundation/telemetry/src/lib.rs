//! Observability: the metric registry with typed labels, structured logging, and tracing.
//!
//! Every crate declares its metrics in its own `metrics.rs`, as a struct of handles created from a [`MetricRegistry`]. A
//! label is an enum ([`label!`]) or a configured name ([`CardinalityLimitedMetric`]), never an untrusted string. So the number of series
//! is known at start-up, and each series exists at zero. Only hosts and the peers of a cluster are added at run time
//! ([`DynamicLabelMetric`]), up to a limit.
//!
//! A trace follows one login, or the stanzas of one socket read, through all nodes. [`Tracer`] makes the sampling
//! decision, and a [`TraceSpan`] is one operation in the trace. Exporting spans is outside this crate.
//!
//! [`ServiceHealth`] has the state of each service that users notice.

mod aliases;
mod dynamic_labels;
mod escape;
mod family;
mod labels;
mod log;
mod log_writer;
mod max_gauge;
mod measure;
mod registry;
mod reloads;
mod service_health;
pub mod span;
mod trace_config;
mod tracer;

pub use dynamic_labels::DynamicLabelMetric;
pub use escape::escape;
pub use family::{
    CardinalityLimitedMetric, CounterFamily, CounterFamily2, CounterFamily3, CounterFamily4,
    DurationGaugeFamily, GaugeFamily, GaugeFamily3, HistogramFamily, HistogramFamily2,
    LabeledMetric,
};
pub use labels::{MetricLabel, MetricLabelSet};
pub use log::{
    LogConfig, LogFormat, LogSetupError, change_level, init as init_log,
    reset_rate_limit as reset_log_rate_limit,
};
pub use max_gauge::MaxGauge;
pub use measure::{
    CountHistogram, Counter, DurationGauge, Gauge, Histogram, MetricHandle, SizeHistogram,
};
pub use registry::{MetricDescription, MetricKind, MetricRegistry};
pub use reloads::{ReloadMetrics, ReloadedFileKind};
pub use service_health::{Degradation, Fault, FaultMonitor, Service, ServiceHealth};
pub use span::TraceSpan;
pub use trace_config::{TracingConfig, TracingConfigError};
pub use tracer::Tracer;
