//! Build information: version, revision and compiler.

use rookery_telemetry::MetricRegistry;

/// The version of Rookery.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The revision of the source, or `unknown`.
pub const REVISION: &str = env!("BUILD_REVISION");
/// The version of the Rust compiler that built this binary.
pub const COMPILER: &str = env!("BUILD_RUSTC_VERSION");

/// The line that `rookery version` prints.
pub fn version_line() -> String {
    format!("rookery {VERSION} (revision {REVISION}, {COMPILER})")
}

/// Registers the `build_info` metric.
pub(crate) fn register(registry: &MetricRegistry) {
    let labels = [
        ("version", VERSION),
        ("revision", REVISION),
        ("rustc", COMPILER),
    ];
    registry.info(
        "build_info",
        "Version, revision and compiler of the running binary.",
        &labels,
    );
}
