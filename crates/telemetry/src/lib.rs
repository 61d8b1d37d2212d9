//! Seeing inside: the metric registry with typed labels, the set-up of structured logs, and traces.
//!
//! Every crate declares its metrics in its own `metrics.rs` as a struct of handles that is made from a
//! [`Registry`]. A label is an enum ([`label!`]) or a name from the configuration ([`ByName`]), never a
//! string from outside, so that the number of series is known at the start and each series exists, at zero. Only the
//! other nodes of a cluster come with time ([`Growing`]), up to a bound.
//!
//! A trace follows one login, or one read of stanzas, through all nodes: [`Tracer`] decides whether there is one, and a
//! [`Span`] is a stretch of it. Who exports them is not known here.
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
pub use growing::Growing;
pub use highest::Highest;
pub use labels::{Label, Labels};
pub use log::{
    Config as LogConfig, Format as LogFormat, LogError, change_level, init as init_log,
    reset_rate_limit as reset_log_rate_limit,
};
pub use measure::{Counter, Gauge, Histogram, Measure, Numbers, Seconds, Sizes};
pub use registry::{Description, Kind, Registry};
pub use reloads::{FileKind, Reloads};
pub use span::Span;
pub use trace_config::{TracingConfig, TracingConfigError};
pub use tracer::Tracer;
