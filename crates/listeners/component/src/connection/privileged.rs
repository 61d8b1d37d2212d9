//! Does for privileged stanzas (XEP-0356) what a session does for its client's: the provider's check, and pacing.
//!
//! Both pause reading, so the component's later stanzas wait in its socket and keep their order.

use std::sync::Arc;
use std::task::Waker;

use rookery_delivery::{
    FlowControlPermit, SenderCredit, ServiceStanzaSink, StanzaAndByteCount, StanzaOrigin,
    StanzaVerdict,
};
use rookery_extension::{address_to_home, unwrap_privileged, wrap_privileged};
use rookery_stanza::{Condition, IqType, Stanza, StanzaType, ns};

use crate::listener_context::ComponentListenerContext;

/// Reading pauses at this many unanswered changes to accounts. An account stores them one at a time, so with a slow
/// store, a queue of `in_flight_stanzas` would time out, and hold up the account's messages.
const MAX_ACCOUNT_WRITES: usize = 32;

/// The checks and account changes that one connection has in flight.
#[derive(Debug)]
pub(super) struct PrivilegedGate {
    checks: Arc<SenderCredit>,
    writes: Arc<SenderCredit>,
}

/// A component's stanzas, each with the stanza that it wraps, if that is a valid privileged one.
#[derive(Clone)]
struct UnwrappedBatch {
    stanzas: Vec<(Stanza, Option<Stanza>)>,
    permit: FlowControlPermit,
}

impl PrivilegedGate {
    pub(super) fn new() -> Self {
        let credit = |stanzas| {
            SenderCredit::new(StanzaAndByteCount {
                stanzas,
                bytes: usize::MAX,
            })
        };
        Self {
            checks: credit(1),
            writes: credit(MAX_ACCOUNT_WRITES),
        }
    }

    /// Whether the connection may read. If not, `waker` is woken later.
    pub(super) fn is_open(&self, waker: &Waker) -> bool {
        self.checks.has_room(waker) && self.writes.has_room(waker)
    }

    /// Routes a component's stanzas, after a check if they need one.
    pub(super) fn submit(
        &self,
        stanzas: Vec<Stanza>,
        mut permit: FlowControlPermit,
        listener: &ComponentListenerContext,
    ) {
        let (hosts, since) = (listener.hosts.get(), permit.since());
        let load = |stanzas| StanzaAndByteCount { stanzas, bytes: 0 };
        let unwrap = |stanza| {
            let inner = unwrap_privileged(&stanza, &hosts).and_then(Result::ok);
            (stanza, inner)
        };
        let stanzas: Vec<_> = stanzas.into_iter().map(unwrap).collect();
        let writes = stanzas
            .iter()
            .filter(|(it, inner)| is_account_write(it, inner.as_ref()))
            .count();
        if writes > 0 {
            let both = vec![self.writes.take(load(writes), since), permit.clone()];
            permit = FlowControlPermit::merge(both).unwrap_or(permit);
        }
        let inner: Vec<_> = stanzas.iter().filter_map(|(_, it)| it.clone()).collect();
        let batch = UnwrappedBatch { stanzas, permit };
        if !listener.hooks.needs_check(&inner) {
            return batch.route([], &*listener.inlet);
        }
        // The check is a task of its own, so that its stanzas outlive the connection.
        let (turn, check) = (
            self.checks.take(load(1), since),
            (listener.hooks).check_stanzas_from(inner, StanzaOrigin::default()),
        );
        let (checked, inlet) = (batch.clone(), Arc::clone(&listener.inlet));
        let task = async move {
            checked.route(check.await, &*inlet);
            drop(turn);
        };
        if listener.scope.spawn("component-check", task).is_err() {
            let refusal = Err(Box::new(Condition::ResourceConstraint.into()));
            batch.route(std::iter::repeat(refusal), &*listener.inlet);
        }
    }
}

impl UnwrappedBatch {
    /// Routes the stanzas, or the errors of the refused ones. `verdicts` has one entry for each wrapper, or none.
    fn route(
        self,
        verdicts: impl IntoIterator<Item = StanzaVerdict>,
        inlet: &dyn ServiceStanzaSink,
    ) {
        let mut verdicts = verdicts.into_iter();
        let routed = self.stanzas.into_iter().filter_map(|(mut stanza, inner)| {
            let Some(inner) = inner else {
                return Some(stanza);
            };
            match verdicts.next() {
                Some(Err(error)) => return stanza.error_reply(&error),
                Some(Ok(Some(rewritten))) => {
                    stanza.retain(|_| false);
                    stanza.append(wrap_privileged(&rewritten));
                }
                Some(Ok(None)) | None => {}
            }
            // On a detour through the host, the component's next message to the account would overtake this one.
            if !stanza.is_request() {
                address_to_home(&mut stanza, &inner);
            }
            Some(stanza)
        });
        inlet.submit(routed.map(|it| (it, None)).collect(), self.permit);
    }
}

fn is_account_write(stanza: &Stanza, inner: Option<&Stanza>) -> bool {
    stanza.kind == StanzaType::Iq(IqType::Set)
        && (stanza.has("query", ns::ROSTER) || inner.is_some_and(|it| it.to == it.from))
}
