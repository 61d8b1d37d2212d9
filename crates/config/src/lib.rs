//! The configuration of all crates: a TOML file with environment overrides.
//!
//! [`Config`] is the structure, and [`Keys`] lists its keys. [`load`] reads it and reports all problems at once.
//! [`compare()`] finds the changes that apply without a restart. [`mod@reference`] and [`mod@example`] document it.

mod check;
mod compare;
mod environment;
pub mod example;
mod file;
mod hints;
mod keys;
mod load;
mod problem;
pub mod reference;
mod sections;
pub mod text;

#[cfg(test)]
mod tests;

pub use check::MIN_SECRET_LENGTH;
pub use compare::{Change, Comparison, compare};
pub use keys::{Key, Keys, Kind, Section};
pub use load::{Loaded, Sources, load, parse, validate};
pub use problem::{Origin, Problem, Problems};
pub use sections::{
    Component, Config, Contact, Host, Listeners, Runtime, Shutdown, Store, StoreKind,
};
