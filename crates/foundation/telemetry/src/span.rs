//! Trace spans, and propagation of the current span.

use std::fmt;
use std::sync::Arc;

use opentelemetry::propagation::{Injector, TextMapPropagator};
use opentelemetry::trace::{FutureExt, SpanBuilder, TraceContextExt, Tracer, WithContext};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;

use crate::tracer::TracerState;

/// Name of the header and gRPC metadata that carry the parent span (W3C Trace Context §3.2).
pub const TRACEPARENT: &str = "traceparent";

/// One operation in a trace. It ends when the last clone is dropped. Cheap to clone.
///
/// Its attributes are only numbers and hashed accounts, so no user text can get into a trace.
#[derive(Clone)]
pub struct TraceSpan(Arc<SpanState>);

struct SpanState {
    /// An OpenTelemetry context that holds only this span.
    context: Context,
    active: Arc<TracerState>,
}

/// Collects the outgoing `traceparent` header.
#[derive(Default)]
struct TraceparentInjector(String);

// === impl TraceSpan ===

impl TraceSpan {
    pub(crate) fn start(active: &Arc<TracerState>, name: &'static str, parent: &Context) -> Self {
        let builder = SpanBuilder::from_name(name);
        let span = active.tracer.build_with_context(builder, parent);
        Self(Arc::new(SpanState {
            context: Context::new().with_span(span),
            active: Arc::clone(active),
        }))
    }

    /// Starts a child span.
    pub fn child(&self, name: &'static str) -> Self {
        Self::start(&self.0.active, name, &self.0.context)
    }

    /// Adds a numeric attribute.
    #[must_use]
    pub fn with(self, key: &'static str, number: usize) -> Self {
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        let span = self.0.context.span();
        span.set_attribute(KeyValue::new(key, number));
        self
    }

    /// Adds a hash of the account's JID as an attribute of the span.
    pub fn set_account(&self, account: &str) {
        if let Some(hash) = self.0.active.hash(account) {
            let span = self.0.context.span();
            span.set_attribute(KeyValue::new("enduser.pseudo.id", hash));
        }
    }

    /// The `traceparent` value with which another node continues the trace.
    pub fn traceparent(&self) -> String {
        let mut written = TraceparentInjector::default();
        TraceContextPropagator::new().inject_context(&self.0.context, &mut written);
        written.0
    }
}

/// The current trace span, as set by [`in_span`] or [`instrument`].
pub fn current() -> Option<TraceSpan> {
    Context::map_current(|context| context.get::<TraceSpan>().cloned())
}

/// Starts a child of the current span.
pub fn child(name: &'static str) -> Option<TraceSpan> {
    Some(current()?.child(name))
}

/// Runs `call` with this span as the [current] one.
pub fn in_span<T>(span: Option<&TraceSpan>, call: impl FnOnce() -> T) -> T {
    let _attached = span.map(|span| context_with(span).attach());
    call()
}

/// Wraps a future so that this span is the [current] one whenever it is polled.
pub fn instrument<F: Future>(span: Option<&TraceSpan>, future: F) -> WithContext<F> {
    let context = span.map_or_else(Context::new, context_with);
    future.with_context(context)
}

fn context_with(span: &TraceSpan) -> Context {
    Context::new().with_value(span.clone())
}

impl fmt::Debug for TraceSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let span = self.0.context.span();
        f.debug_tuple("TraceSpan")
            .field(span.span_context())
            .finish()
    }
}

impl Injector for TraceparentInjector {
    fn set(&mut self, key: &str, value: String) {
        if key == TRACEPARENT {
            self.0 = value;
        }
    }
}
