//! Fuzz targets: properties that must hold for arbitrary input, each with a corpus.
//!
//! Each module is one target. Its `check` takes arbitrary bytes and panics if a property is violated. Beyond the
//! absence of crashes, the targets check that accepted input keeps its meaning when it is written and parsed again.
//! `fuzz/run` drives a target with coverage-guided libFuzzer; `cargo test -p rookery-fuzz` runs the corpus, which
//! keeps every finding.

#[cfg(feature = "configuration")]
pub mod configuration;
pub mod cpim;
pub mod data_form;
#[cfg(feature = "import")]
pub mod import;
pub mod jid;
pub mod negotiation;
pub mod proxy_header;
pub mod records;
mod reference;
pub mod sasl;
pub mod scanner;
pub mod stanza;
pub mod stream_management;
