//! The rookery binary: configuration, wiring, life cycle.
//!
//! * [`config`]: the combined settings of all crates;
//! * [`cli`]: the command `rookery` and its subcommands;
//! * [`run`]: starts, runs and stops a node.

pub mod cli;
pub mod config;
pub mod run;

mod build;
mod text;
