//! Logs and counts panics.

use std::panic::{self, PanicHookInfo};

use rookery_telemetry::{Counter, MetricRegistry};

/// Registers the counter of panics.
pub(crate) fn describe(registry: &MetricRegistry) -> Counter {
    registry.counter("panics_total", "Panics in the process. Each one is a bug.")
}

/// Installs a panic hook that logs each panic with its location, and counts it.
pub(crate) fn install(registry: &MetricRegistry) {
    let panics = describe(registry);
    panic::set_hook(Box::new(move |info: &PanicHookInfo<'_>| {
        let place = info.location().map(ToString::to_string).unwrap_or_default();
        let text = info.payload().downcast_ref::<&str>().copied();
        let what = text.or_else(|| info.payload().downcast_ref::<String>().map(String::as_str));
        let what = what.unwrap_or("(no text)");
        let thread = std::thread::current();
        let thread = thread.name().unwrap_or("(no name)");
        tracing::error!(
            place,
            what,
            thread,
            "a part of the server panicked; this is a bug"
        );
        panics.increment();
    }));
}
