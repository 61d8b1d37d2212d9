//! Fault injection tests: killed process, power loss, full disk and read-only disk.
//!
//! Each test starts this binary as a child process (`child.rs`) that writes to a store
//! (`workload.rs`), injects its fault, and checks the store.

mod child;
mod disk;
mod kill;
mod message_log;
mod power_loss;
mod workload;
