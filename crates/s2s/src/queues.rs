//! The outbound queues of all remote servers, and their limits.

use std::collections::HashMap;

use rookery_delivery::{RejectedStanza, RemoteOccupants, ServiceStanza, Unreachable};
use tokio::time::Instant;

use crate::config::Federation;
use crate::link::Link;
use crate::pair::{Pair, Route};

/// The outbound queues of all remote domains that are in use or were used recently.
#[derive(Default)]
pub(crate) struct Queues {
    links: HashMap<Route, Link>,
    /// Total bytes in all outbound queues.
    bytes: usize,
    /// Set at shutdown, after which no more stanzas are accepted.
    is_closed: bool,
    pub(crate) occupants: RemoteOccupants,
}

// === impl Queues ===

impl Queues {
    /// The key of the queue for a domain pair. All local domains share one queue per remote domain, except those that
    /// the peer refuses on the shared stream.
    pub(crate) fn route(&self, Pair { local, remote }: Pair) -> Route {
        let only = Some(local);
        let mut route = Route { remote, only };
        if !self.links.contains_key(&route) {
            route.only = None;
        }
        route
    }

    /// Moves the queued stanzas of `local` to their own route. Returns it and whether it is new; `None` without
    /// stanzas.
    pub(crate) fn move_to_own_route(
        &mut self,
        route: &Route,
        local: &str,
        now: Instant,
    ) -> Option<(Route, bool)> {
        let taken = self.links.get_mut(route)?.take_of(local);
        if taken.is_empty() {
            return None;
        }
        let own = Route {
            remote: route.remote.clone(),
            only: Some(local.to_owned()),
        };
        let is_new = !self.links.contains_key(&own);
        let link = self.links.entry(own.clone());
        let link = link.or_insert_with(|| Link::new(now));
        for outward in taken {
            link.push(outward, now);
        }
        Some((own, is_new))
    }

    /// Queues a stanza. Returns whether the route is new.
    pub(crate) fn push(
        &mut self,
        route: &Route,
        outward: ServiceStanza,
        limits: &Federation,
        now: Instant,
    ) -> Result<bool, Box<RejectedStanza>> {
        let refused = |outward, why| Err(Box::new(RejectedStanza { outward, why }));
        let is_new = !self.links.contains_key(route);
        if self.is_closed {
            return refused(outward, Unreachable::NoAnswer);
        }
        if is_new && self.links.len() >= limits.servers && !self.make_room() {
            return refused(outward, Unreachable::Full);
        }
        let size = outward.stanza.size();
        let all = self.bytes.saturating_add(size);
        let link = self.links.get(route);
        if let Some(why) = link.and_then(|link| link.refused) {
            return refused(outward, why);
        }
        let (stanzas, bytes) = link.map_or((0, 0), |link| (link.stanzas(), link.bytes()));
        let is_full =
            stanzas >= limits.queue_stanzas || bytes.saturating_add(size) > limits.queue_bytes;
        // A stanza larger than the limit is accepted into an empty queue.
        if is_full && stanzas > 0 || all > limits.all_queues_bytes && self.bytes > 0 {
            return refused(outward, Unreachable::Full);
        }
        let link = self.links.entry(route.clone());
        link.or_insert_with(|| Link::new(now)).push(outward, now);
        self.bytes = all;
        Ok(is_new)
    }

    /// Ends the stream that has been idle for the longest time; false if none is.
    fn make_room(&mut self) -> bool {
        let idle = self.links.iter_mut();
        let idle = idle.filter_map(|(route, link)| Some((link.idle_since()?, route.clone(), link)));
        let Some((_, route, link)) = idle.min_by_key(|(since, ..)| *since) else {
            return false;
        };
        if link.refused.is_some() {
            self.links.remove(&route);
        } else {
            link.dismiss();
        }
        true
    }

    /// Runs `act` on the outbound queue of a route, and updates the total byte count.
    pub(crate) fn with<T>(&mut self, route: &Route, act: impl FnOnce(&mut Link) -> T) -> Option<T> {
        let link = self.links.get_mut(route)?;
        let before = link.bytes();
        let outcome = act(link);
        self.bytes = (self.bytes + link.bytes()).saturating_sub(before);
        Some(outcome)
    }

    /// Removes the route's queue if it has no stanzas and no stream to resume; true if the queue is gone.
    pub(crate) fn remove_if_done(&mut self, route: &Route) -> bool {
        let link = self.links.get(route);
        let is_over = link.is_none_or(|link| link.stanzas() == 0 && !link.is_missed);
        if is_over {
            self.links.remove(route);
        }
        is_over
    }

    /// Stops accepting stanzas, and closes each stream once its queue is empty.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.links.values_mut().for_each(Link::dismiss);
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&Route, &Link)> {
        self.links.iter()
    }

    /// Empties the queues that are still connecting and whose remote domain has moved to another node.
    pub(crate) fn take_unstarted(
        &mut self,
        has_moved: impl Fn(&str) -> bool,
    ) -> Vec<ServiceStanza> {
        let taken =
            self.each(|route, link| has_moved(&route.remote).then(|| link.take_unstarted()));
        let taken: Vec<ServiceStanza> = taken.into_iter().flatten().flatten().collect();
        for stanza in &taken {
            self.occupants.forget(stanza.stanza.to.as_ref());
        }
        taken
    }

    /// Runs `act` on every outbound queue, and updates the total byte count.
    pub(crate) fn each<T>(&mut self, mut act: impl FnMut(&Route, &mut Link) -> T) -> Vec<T> {
        let links = self.links.iter_mut();
        let outcomes = links.map(|(route, link)| act(route, link)).collect();
        self.bytes = self.links.values().map(Link::bytes).sum();
        outcomes
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{MessageType, Stanza};

    use super::*;

    fn route(remote: &str) -> Route {
        Route {
            remote: remote.to_owned(),
            only: None,
        }
    }

    fn push(queues: &mut Queues, remote: &str, limits: &Federation) -> bool {
        let route = route(remote);
        let outward = ServiceStanza::new(Stanza::message(MessageType::Chat), None, None);
        queues.push(&route, outward, limits, Instant::now()).is_ok()
    }

    #[test]
    fn queues_are_limited_per_server_and_in_total() {
        let size = Stanza::message(MessageType::Chat).size();
        let limits = Federation {
            queue_stanzas: 2,
            all_queues_bytes: 3 * size,
            ..Federation::default()
        };
        let mut queues = Queues::default();
        let taken = ["b", "b", "b", "c", "c", "d"].map(|it| push(&mut queues, it, &limits));
        assert_eq!(taken, [true, true, false, true, false, false]);
        assert_eq!(queues.with(&route("b"), Link::abandon).unwrap().len(), 2);
        assert_eq!(queues.bytes, size);
    }

    #[test]
    fn idle_link_is_evicted_at_the_server_limit() {
        let limits = Federation {
            servers: 2,
            ..Federation::default()
        };
        let mut queues = Queues::default();
        assert!(push(&mut queues, "b", &limits) && push(&mut queues, "c", &limits));
        assert!(!push(&mut queues, "d", &limits));
        queues.each(|_, link| {
            link.write(|_| true, |_| true);
            link.all_written();
        });
        assert!(push(&mut queues, "d", &limits) && push(&mut queues, "e", &limits));
        assert!(!push(&mut queues, "f", &limits));
    }
}
