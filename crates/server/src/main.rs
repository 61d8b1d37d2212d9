//! The rookery binary.

use std::process::ExitCode;

/// jemalloc, chosen by measurement: it frees memory from another thread cheaply, and returns the
/// memory of ended sessions to the OS after the delay set in `malloc_conf.c`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    rookery_cli::run().into()
}
