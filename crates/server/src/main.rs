//! The rookery binary.

use std::process::ExitCode;

/// Chosen by measurement: freeing messages on another thread is cheap, and the memory of ended sessions
/// returns to the OS. `malloc_conf.c` sets when.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    rookery_cli::run().into()
}
