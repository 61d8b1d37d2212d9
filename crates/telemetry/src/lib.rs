//! Observability: the metric registry with typed labels, structured logging, and tracing.
//!
//! Every crate declares its metrics in its own `metrics.rs`, as a struct of handles created from a [`Registry`]. A
//! label is an enum ([`label!`]) or a configured name ([`ByName`]), never an untrusted string. So the number of series
//! is known at start-up, and each series exists at zero. Only the peers of a cluster are added at run time
//! ([`DynamicFamily`]), up to a limit.
//!
//! A trace follows one login, or one read of stanzas, through all nodes. [`Tracer`] makes the sampling decision, and a
//! [`Span`] is one operation in the trace. Exporting spans is outside this crate.
//!
//! This crate does not know what is measured.

mod escape;
mod family;
mod growing;
mod highest;
mod labels;
mod log;
mod log_writer;
mod measure;
mod registry;
mod reloads;
pub mod span;
mod trace_config;
mod tracer;

pub use escape::escape;
pub use family::{
    ByName, CounterFamily, CounterFamily2, CounterFamily3, CounterFamily4, Family, GaugeFamily,
    GaugeFamily3, HistogramFamily, HistogramFamily2, SecondsFamily,
};
pub use growing::DynamicFamily;
pub use highest::MaxGauge;
pub use labels::{Label, Labels};
pub use log::{
    Config as LogConfig, Format as LogFormat, LogError, change_level, init as init_log,
    reset_rate_limit as reset_log_rate_limit,
};
pub use measure::{CountHistogram, Counter, Gauge, Histogram, Measure, Seconds, SizeHistogram};
pub use registry::{Description, Kind, Registry};
pub use reloads::{FileKind, Reloads};
pub use span::Span;
pub use trace_config::{TracingConfig, TracingConfigError};
pub use tracer::Tracer;
