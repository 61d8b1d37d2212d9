//! The configuration of all crates: a TOML file with environment overrides.
//!
//! [`RookeryConfig`] is the structure, and [`ConfigKeys`] lists its keys. [`load`] reads it and reports all problems at once.
//! [`compare()`] finds the changes that apply without a restart. [`mod@reference`] and [`mod@example`] document it.

mod aliases;
mod check;
mod compare;
mod directories;
mod environment;
pub mod example;
mod file;
mod hints;
mod host_options;
mod keys;
mod load;
mod paths;
mod problem;
pub mod reference;
mod sections;
pub mod text;

#[cfg(test)]
mod tests;

pub use check::MIN_SECRET_LENGTH;
pub use compare::{ConfigComparison, SettingChange, compare};
pub use host_options::HostOptions;
pub use keys::{ConfigKey, ConfigKeys, ConfigSection, ConfigValueKind};
pub use load::{ConfigSources, LoadedConfig, load, load_usable, parse, validate};
pub use problem::{ConfigProblem, ConfigProblems, SettingOrigin};
pub use sections::{
    BackupConfig, ComponentConfig, HostContactConfig, HostSection, ListenersConfig, RookeryConfig,
    RuntimeConfig, ShutdownConfig, StoreConfig, StoreKind,
};
