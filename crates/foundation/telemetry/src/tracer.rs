//! Starts traces. A trace follows one login, or the stanzas of one socket read, across all nodes.
//!
//! Sampling is decided where a trace begins. Unsampled work has no [`TraceSpan`] and no further cost.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use hmac::{Hmac, KeyInit, Mac};
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{TraceContextExt, TracerProvider};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use sha2::Sha256;

use crate::registry::MetricRegistry;
use crate::span::{TRACEPARENT, TraceSpan};

/// Samples and starts traces. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tracer(Option<Arc<TracerState>>);

/// The state of an enabled tracer, shared by all spans of a node.
#[derive(Debug)]
pub(crate) struct TracerState {
    pub(crate) tracer: SdkTracer,
    /// One in this many operations is traced.
    one_in: u64,
    operations: AtomicU64,
    /// The secret key with which account JIDs are hashed for span attributes. Until it is set,
    /// spans omit the account.
    secret: OnceLock<[u8; 32]>,
}

/// An incoming `traceparent` header.
struct TraceparentExtractor<'a>(&'a str);

// === impl Tracer ===

impl Tracer {
    /// Creates a tracer that samples one in `one_in` operations and sends the spans to `provider`. An operation is a
    /// login, or the batch of stanzas from one socket read.
    pub fn new(provider: &SdkTracerProvider, one_in: u64) -> Self {
        Self(Some(Arc::new(TracerState {
            tracer: provider.tracer("rookery"),
            one_in: one_in.max(1),
            operations: AtomicU64::new(0),
            secret: OnceLock::new(),
        })))
    }

    /// Returns the tracer that was [installed](Self::install) in `registry`, or else one that traces nothing.
    pub fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|_| Self::default())
    }

    /// Makes this the node's tracer. Call it before any subsystem gets the tracer from the registry.
    pub fn install(self, registry: &MetricRegistry) {
        registry.shared(|_| self);
    }

    /// Sets the cluster-wide secret that accounts are hashed with.
    pub fn set_hash_secret(&self, secret: [u8; 32]) {
        if let Some(active) = &self.0 {
            active.secret.get_or_init(|| secret);
        }
    }

    /// Starts a trace for a login or a batch of received stanzas. `None` if sampling skips it.
    pub fn begin(&self, name: &'static str) -> Option<TraceSpan> {
        let active = self.0.as_ref()?;
        let number = active.operations.fetch_add(1, Ordering::Relaxed);
        number
            .is_multiple_of(active.one_in)
            .then(|| TraceSpan::start(active, name, &Context::new()))
    }

    /// Continues another node's trace from its `traceparent` (W3C Trace Context); `None` if that node did not sample
    /// it.
    pub fn continue_trace(&self, traceparent: &str, name: &'static str) -> Option<TraceSpan> {
        let active = self.0.as_ref().filter(|_| !traceparent.is_empty())?;
        let received = TraceparentExtractor(traceparent);
        let context =
            TraceContextPropagator::new().extract_with_context(&Context::new(), &received);
        let is_sampled = context.span().span_context().is_sampled();
        is_sampled.then(|| TraceSpan::start(active, name, &context))
    }
}

// === impl TracerState ===

impl TracerState {
    /// An account's pseudonym, the same in all traces of a cluster. It cannot be linked to the account without the
    /// secret.
    pub(crate) fn hash(&self, account: &str) -> Option<String> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.secret.get()?).ok()?;
        mac.update(b"rookery trace ");
        mac.update(account.as_bytes());
        let hash = mac.finalize().into_bytes();
        let short = u64::from_be_bytes(*hash.first_chunk()?);
        Some(format!("{short:016x}"))
    }
}

impl Extractor for TraceparentExtractor<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        (key == TRACEPARENT).then_some(self.0)
    }

    fn keys(&self) -> Vec<&str> {
        vec![TRACEPARENT]
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_sdk::trace::{InMemorySpanExporter, SpanData};

    use super::*;
    use crate::span;

    /// A tracer, and a function that returns its finished spans.
    fn tracer(one_in: u64) -> (Tracer, impl Fn() -> Vec<SpanData>) {
        let ended = InMemorySpanExporter::default();
        let provider = SdkTracerProvider::builder()
            .with_simple_exporter(ended.clone())
            .build();
        let tracer = Tracer::new(&provider, one_in);
        (tracer, move || ended.get_finished_spans().unwrap())
    }

    fn value(span: &SpanData, key: &str) -> Option<String> {
        let mut attributes = span.attributes.iter();
        let found = attributes.find(|attribute| attribute.key.as_str() == key)?;
        Some(found.value.to_string())
    }

    #[test]
    fn one_in_n_is_sampled_and_nothing_without_a_tracer() {
        let (tracer, ended) = tracer(10);
        let traced = (0..100).filter_map(|_| tracer.begin("xmpp.route")).count();
        assert_eq!((traced, ended().len()), (10, 10));
        let registry = MetricRegistry::new();
        assert!(Tracer::of(&registry).begin("xmpp.route").is_none());
        let registry = MetricRegistry::new();
        tracer.install(&registry);
        let traced = (0..10).filter_map(|_| Tracer::of(&registry).begin("xmpp.route"));
        assert_eq!(traced.count(), 1);
    }

    #[test]
    fn trace_continues_on_another_node() {
        let (here, ended_here) = tracer(1);
        let (there, ended_there) = tracer(1_000_000);
        let root = here.begin("xmpp.route").unwrap();
        let traceparent = root.traceparent();
        let far = there.continue_trace(&traceparent, "xmpp.route").unwrap();
        drop((far.child("store.write"), far, root));
        let (here, there) = (ended_here(), ended_there());
        let [root] = &here[..] else {
            panic!("{here:?}")
        };
        let [write, far] = &there[..] else {
            panic!("{there:?}")
        };
        for span in [write, far] {
            assert_eq!(span.span_context.trace_id(), root.span_context.trace_id());
        }
        assert_eq!(far.parent_span_id, root.span_context.span_id());
        assert_eq!(write.parent_span_id, far.span_context.span_id());
    }

    #[test]
    fn unsampled_or_malformed_traceparent_starts_no_span() {
        let (tracer, _) = tracer(1);
        let unsampled = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";
        for traceparent in ["", "nonsense", unsampled, "00-0-0-01"] {
            assert!(
                tracer.continue_trace(traceparent, "xmpp.route").is_none(),
                "{traceparent}"
            );
        }
    }

    #[test]
    fn accounts_are_hashed_with_the_secret_of_the_cluster() {
        let hashed = |secret: Option<[u8; 32]>, account| {
            let (tracer, ended) = tracer(1);
            if let Some(secret) = secret {
                tracer.set_hash_secret(secret);
            }
            tracer.begin("xmpp.login").unwrap().set_account(account);
            value(&ended()[0], "enduser.pseudo.id")
        };
        let juliet = hashed(Some([7; 32]), "juliet@capulet.example");
        assert_eq!(juliet.as_ref().map(String::len), Some(16));
        assert_eq!(hashed(Some([7; 32]), "juliet@capulet.example"), juliet);
        assert_ne!(hashed(Some([8; 32]), "juliet@capulet.example"), juliet);
        assert_ne!(hashed(Some([7; 32]), "romeo@montague.example"), juliet);
        assert_eq!(hashed(None, "juliet@capulet.example"), None);
    }

    #[test]
    fn code_run_under_a_span_can_create_child_spans() {
        let (tracer, ended) = tracer(1);
        let root = tracer.begin("xmpp.login");
        assert!(span::current().is_none());
        let inner = span::in_span(root.as_ref(), || span::child("raft.propose"));
        assert!(inner.is_some() && span::current().is_none());
        drop((inner, root));
        let names: Vec<_> = ended().into_iter().map(|span| span.name).collect();
        assert_eq!(names, ["raft.propose", "xmpp.login"]);
    }
}
