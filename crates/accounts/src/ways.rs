//! By which node the stanzas of this one go to each other server.
//!
//! That changes when nodes come and go. New stanzas then wait until the former node has settled the earlier ones, so that they do
//! not overtake these (RFC 6120 §10.1). The former node does the same with what others still send to it. Those stanzas have a way of
//! their own: one that comes back to its sender's node must not wait there for itself.

use std::collections::HashMap;

use parking_lot::Mutex;
use rookery_delivery::{ForService, InFlight, NodeId};
use rookery_stanza::BareJid;

use crate::held::{Kept, MOST};
use crate::outside::Origin;

/// For how many milliseconds a former node is waited for, whose stream may be stuck.
const PATIENCE: u64 = 10_000;

/// With fewer ways than this, those that are not in use are kept.
const FEW: usize = 1024;

/// The ways to all other servers.
#[derive(Debug, Default)]
pub(crate) struct Ways(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    by_domain: HashMap<(BareJid, Origin), Way>,
    /// How many were left when those were removed that are not in use.
    in_use: usize,
    /// How many stanzas wait in all.
    waiting: usize,
    /// Somebody has been asked to [release](Ways::release) them, and does until none waits.
    is_watched: bool,
}

/// The way to one server.
#[derive(Debug, Default)]
struct Way {
    /// The node that the last stanza went to; `None`: this one.
    node: Option<NodeId>,
    in_flight: InFlight,
    /// What waits for the next node, while the way changes.
    waiting: Option<Vec<ForService>>,
    /// When that was first looked at, in unix milliseconds.
    since: Option<u64>,
}

// === impl Ways ===

impl Ways {
    /// Keeps a stanza for a domain whose home is on `node` now, if earlier ones are still in flight by another node.
    pub(crate) fn keep(
        &self,
        domain: (BareJid, Origin),
        node: Option<NodeId>,
        outward: ForService,
    ) -> Kept {
        let state = &mut *self.0.lock();
        if state.by_domain.len() >= FEW.max(2 * state.in_use) {
            state.by_domain.retain(|_, way| way.is_in_use());
            state.in_use = state.by_domain.len();
        }
        let way = state.by_domain.entry(domain).or_default();
        if way.waiting.is_none() && way.is_free_for(node) {
            way.node = node;
            return Kept::Passes(way.send(outward));
        }
        if state.waiting >= MOST {
            return Kept::Refused(outward);
        }
        state.waiting += 1;
        way.waiting.get_or_insert_default().push(outward);
        Kept::Waits
    }

    /// Whether something waits and nobody was asked to release it. The caller does that now.
    pub(crate) fn needs_watching(&self) -> bool {
        let mut state = self.0.lock();
        state.waiting > 0 && !std::mem::replace(&mut state.is_watched, true)
    }

    /// Whether this has to be called again: something waits, or was released by the last call.
    pub(crate) fn is_watched(&self) -> bool {
        self.0.lock().is_watched
    }

    /// What may go on at `now`, in order. New stanzas wait behind it until the next call, by when it has to be on its way.
    pub(crate) fn release(
        &self,
        now: u64,
        home: impl Fn(&BareJid) -> Option<NodeId>,
    ) -> Vec<ForService> {
        let state = &mut *self.0.lock();
        let mut released = Vec::new();
        let changing = state.by_domain.iter_mut();
        for ((domain, _), way) in changing.filter(|(_, way)| way.waiting.is_some()) {
            let node = home(domain);
            let is_late = now.saturating_sub(*way.since.get_or_insert(now)) >= PATIENCE;
            if !way.is_free_for(node) && !is_late {
                continue;
            }
            if way.node != node {
                (way.node, way.in_flight) = (node, InFlight::default());
            }
            let waiting = way.waiting.take().unwrap_or_default();
            (way.waiting, way.since) = ((!waiting.is_empty()).then(Vec::new), None);
            released.extend(waiting.into_iter().map(|outward| way.send(outward)));
        }
        state.waiting -= released.len();
        state.is_watched = state.by_domain.values().any(|way| way.waiting.is_some());
        released
    }
}

// === impl Way ===

impl Way {
    fn is_in_use(&self) -> bool {
        self.waiting.is_some() || !self.in_flight.is_over()
    }

    fn is_free_for(&self, node: Option<NodeId>) -> bool {
        self.node == node || self.in_flight.is_over()
    }

    /// Counts the stanza as in flight until it is settled. A stanza without a permit cannot be tracked.
    fn send(&self, mut outward: ForService) -> ForService {
        outward.permit = outward.permit.map(|permit| permit.by(&self.in_flight));
        outward
    }
}

#[cfg(test)]
mod tests {
    use rookery_delivery::{Credit, Load};
    use rookery_stanza::{MessageType, Stanza};
    use tokio::time::Instant;

    use super::*;

    const FORMER: Option<NodeId> = Some(NodeId(1));
    const NEXT: Option<NodeId> = None;

    /// Sends a message; gives it back if it does not wait.
    fn send(ways: &Ways, domain: &str, node: Option<NodeId>, id: &str) -> Option<ForService> {
        let load = Load {
            stanzas: 1,
            bytes: 1,
        };
        let outward = ForService {
            stanza: Stanza::message(MessageType::Chat).with_id(id),
            permit: Some(Credit::new(load).take(load, Instant::now().into_std())),
            ingress: None,
        };
        match ways.keep(
            (BareJid::parse(domain).unwrap(), Origin::Here),
            node,
            outward,
        ) {
            Kept::Passes(outward) => Some(outward),
            Kept::Waits | Kept::Refused(_) => None,
        }
    }

    fn release(ways: &Ways, now: u64) -> Vec<String> {
        let released = ways.release(now, |_| NEXT).into_iter();
        released
            .map(|it| it.stanza.id.unwrap().to_string())
            .collect()
    }

    #[test]
    fn nothing_goes_by_the_next_node_before_the_former_one_has_settled_all_rfc6120_s10_1() {
        let ways = Ways::default();
        let first = send(&ways, "a.example", FORMER, "1").unwrap();
        assert!(!ways.needs_watching());
        assert!(send(&ways, "a.example", NEXT, "2").is_none());
        assert!(send(&ways, "b.example", NEXT, "other").is_some());
        assert!(ways.needs_watching() && !ways.needs_watching());
        assert!(release(&ways, 0).is_empty());
        drop(first);
        assert!(send(&ways, "a.example", NEXT, "3").is_none());
        assert_eq!(release(&ways, 10), ["2", "3"]);
        assert!(
            send(&ways, "a.example", NEXT, "4").is_none(),
            "3 may not be on its way"
        );
        assert_eq!(release(&ways, 20), ["4"]);
        assert!(release(&ways, 30).is_empty() && !ways.is_watched());
        assert!(send(&ways, "a.example", NEXT, "5").is_some());
    }

    #[test]
    fn a_node_that_settles_nothing_is_not_waited_for_for_ever() {
        let ways = Ways::default();
        let _stuck = send(&ways, "a.example", FORMER, "1");
        send(&ways, "a.example", NEXT, "2");
        assert!(release(&ways, 5).is_empty() && release(&ways, PATIENCE).is_empty());
        assert_eq!(release(&ways, PATIENCE + 5), ["2"]);
    }

    #[test]
    fn ways_that_are_not_in_use_are_forgotten() {
        let ways = Ways::default();
        let _first = send(&ways, "a.example", FORMER, "1");
        for number in 0..5 * FEW {
            send(&ways, &format!("d{number}.example"), FORMER, "x");
        }
        assert!(ways.0.lock().by_domain.len() <= FEW);
        assert!(send(&ways, "a.example", NEXT, "2").is_none());
    }
}
