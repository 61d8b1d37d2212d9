//! The outbound queues of all remote servers, and their limits.

use std::collections::HashMap;

use rookery_delivery::{RejectedStanza, RemoteRoomDeduplicator, ServiceStanza, UnreachableReason};
use rookery_stanza::{Condition, IqType, Stanza, StanzaType};
use tokio::time::Instant;

use crate::config::FederationConfig;
use crate::envelope::error_in_place_of;
use crate::link::RemoteServerQueue;
use crate::pair::{DomainPair, OutboundQueueKey};

/// The outbound queues of all remote domains that are in use or were used recently.
#[derive(Default)]
pub(crate) struct OutboundQueues {
    links: HashMap<OutboundQueueKey, RemoteServerQueue>,
    /// Total bytes in all outbound queues.
    bytes: usize,
    /// Set at shutdown, after which no more stanzas are accepted.
    is_closed: bool,
    /// The stanzas of rooms and clients that came after that.
    abandoned: Vec<ServiceStanza>,
    pub(crate) occupants: RemoteRoomDeduplicator,
}

// === impl OutboundQueues ===

impl OutboundQueues {
    /// Returns the key of the outbound queue for a domain pair. Normally there is one queue per
    /// remote domain. A local domain that the peer refuses on the shared stream has a separate
    /// queue.
    pub(crate) fn route(&self, DomainPair { local, remote }: DomainPair) -> OutboundQueueKey {
        let only = Some(local);
        let mut route = OutboundQueueKey {
            remote,
            dedicated_local: only,
        };
        if !self.links.contains_key(&route) {
            route.dedicated_local = None;
        }
        route
    }

    /// Moves the queued stanzas of the domain `local` from a shared queue to one of its own. Returns that queue's key
    /// and whether it is new, or `None` if there are no such stanzas.
    pub(crate) fn move_to_own_route(
        &mut self,
        route: &OutboundQueueKey,
        local: &str,
        now: Instant,
    ) -> Option<(OutboundQueueKey, bool)> {
        let taken = self.links.get_mut(route)?.take_from_domain(local);
        if taken.is_empty() {
            return None;
        }
        let own = OutboundQueueKey {
            remote: route.remote.clone(),
            dedicated_local: Some(local.to_owned()),
        };
        let is_new = !self.links.contains_key(&own);
        let link = self.links.entry(own.clone());
        let link = link.or_insert_with(|| RemoteServerQueue::new(now));
        for outward in taken {
            link.push(outward, now);
        }
        Some((own, is_new))
    }

    /// Queues a stanza for its remote domain. Returns whether that created a new queue.
    pub(crate) fn push(
        &mut self,
        route: &OutboundQueueKey,
        outward: ServiceStanza,
        limits: &FederationConfig,
        now: Instant,
    ) -> Result<bool, Box<RejectedStanza>> {
        let refused = |outward, why| {
            Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }))
        };
        let is_new = !self.links.contains_key(route);
        if self.is_closed {
            return refused(outward, UnreachableReason::NoAnswer);
        }
        if is_new && self.links.len() >= limits.servers && !self.make_room() {
            return refused(outward, UnreachableReason::QueueFull);
        }
        let size = outward.stanza.size();
        let all = self.bytes.saturating_add(size);
        let link = self.links.get(route);
        if let Some(why) = link.and_then(|link| link.backoff_reason) {
            return refused(outward, why);
        }
        let (stanzas, bytes) = link.map_or((0, 0), |link| (link.stanzas(), link.bytes()));
        // The errors that replace refused results must still fit.
        let is_error = outward.stanza.kind == StanzaType::Iq(IqType::Error);
        let spare = if is_error { limits.queue_bytes / 8 } else { 0 };
        let is_full = stanzas >= limits.queue_stanzas
            || bytes.saturating_add(size) > limits.queue_bytes.saturating_add(spare);
        // An empty queue accepts one stanza even if that stanza alone exceeds the byte limit.
        if is_full && stanzas > 0 || all > limits.all_queues_bytes && self.bytes > 0 {
            return refused(outward, UnreachableReason::QueueFull);
        }
        let link = self.links.entry(route.clone());
        link.or_insert_with(|| RemoteServerQueue::new(now))
            .push(outward, now);
        self.bytes = all;
        Ok(is_new)
    }

    /// Queues an error in place of a refused stanza, if that is an IQ result and its queue exists. Returns whether it did.
    pub(crate) fn replace_result(
        &mut self,
        route: &OutboundQueueKey,
        refused: &Stanza,
        limits: &FederationConfig,
        now: Instant,
    ) -> bool {
        refused.kind == StanzaType::Iq(IqType::Result) && self.links.contains_key(route) && {
            let error = error_in_place_of(refused, Condition::ResourceConstraint);
            let error = ServiceStanza::new(error, None, None);
            self.push(route, error, limits, now).is_ok()
        }
    }

    /// Ends the stream that has been idle for the longest time; false if none is.
    fn make_room(&mut self) -> bool {
        let idle = self.links.iter_mut();
        let idle = idle.filter_map(|(route, link)| Some((link.idle_since()?, route.clone(), link)));
        let Some((_, route, link)) = idle.min_by_key(|(since, ..)| *since) else {
            return false;
        };
        if link.backoff_reason.is_some() {
            self.links.remove(&route);
        } else {
            link.request_close();
        }
        true
    }

    /// Runs `act` on the outbound queue with this key, and updates the total size of all queues.
    pub(crate) fn with<T>(
        &mut self,
        route: &OutboundQueueKey,
        act: impl FnOnce(&mut RemoteServerQueue) -> T,
    ) -> Option<T> {
        let link = self.links.get_mut(route)?;
        let before = link.bytes();
        let outcome = act(link);
        self.bytes = (self.bytes + link.bytes()).saturating_sub(before);
        Some(outcome)
    }

    /// Removes an outbound queue if it has no stanzas and no stream to resume. Returns true if the queue is gone.
    pub(crate) fn remove_if_done(&mut self, route: &OutboundQueueKey) -> bool {
        let link = self.links.get(route);
        let is_over = link.is_none_or(|link| link.stanzas() == 0 && !link.needs_resume);
        if is_over {
            self.links.remove(route);
        }
        is_over
    }

    /// Stops accepting stanzas, and closes each stream once its queue is empty.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.links
            .values_mut()
            .for_each(RemoteServerQueue::request_close);
    }

    /// Keeps a room's or client's stanza and its permit until the process exits, if the queues are closed. Otherwise
    /// returns it.
    ///
    /// The sender gets no acknowledgement, and resends it as after a crash. A bounce would remove a room's occupant.
    pub(crate) fn abandon_if_closed(
        &mut self,
        outward: ServiceStanza,
        limits: &FederationConfig,
        has_rooms: impl Fn(&str) -> bool,
    ) -> Option<ServiceStanza> {
        let from = outward.stanza.from.as_ref();
        if self.is_closed
            && self.abandoned.len() < limits.queue_stanzas
            && from.is_some_and(|it| it.is_full() || has_rooms(it.domain()))
        {
            self.abandoned.push(outward);
            return None;
        }
        Some(outward)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&OutboundQueueKey, &RemoteServerQueue)> {
        self.links.iter()
    }

    /// Removes and returns the queued stanzas for remote domains that have moved to another cluster
    /// node, so that they can be rerouted. Skips queues that have already begun to send.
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
    pub(crate) fn each<T>(
        &mut self,
        mut act: impl FnMut(&OutboundQueueKey, &mut RemoteServerQueue) -> T,
    ) -> Vec<T> {
        let links = self.links.iter_mut();
        let outcomes = links.map(|(route, link)| act(route, link)).collect();
        self.bytes = self.links.values().map(RemoteServerQueue::bytes).sum();
        outcomes
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::MessageType;

    use super::*;

    fn route(remote: &str) -> OutboundQueueKey {
        OutboundQueueKey {
            remote: remote.to_owned(),
            dedicated_local: None,
        }
    }

    fn push(queues: &mut OutboundQueues, remote: &str, limits: &FederationConfig) -> bool {
        let route = route(remote);
        let outward = ServiceStanza::new(Stanza::message(MessageType::Chat), None, None);
        queues.push(&route, outward, limits, Instant::now()).is_ok()
    }

    #[test]
    fn queues_are_limited_per_server_and_in_total() {
        let size = Stanza::message(MessageType::Chat).size();
        let limits = FederationConfig {
            queue_stanzas: 2,
            all_queues_bytes: 3 * size,
            ..FederationConfig::default()
        };
        let mut queues = OutboundQueues::default();
        let taken = ["b", "b", "b", "c", "c", "d"].map(|it| push(&mut queues, it, &limits));
        assert_eq!(taken, [true, true, false, true, false, false]);
        assert_eq!(
            queues
                .with(&route("b"), RemoteServerQueue::take_all)
                .unwrap()
                .len(),
            2
        );
        assert_eq!(queues.bytes, size);
    }

    #[test]
    fn closed_queues_keep_only_stanzas_of_rooms_and_clients_up_to_the_limit() {
        let limits = FederationConfig {
            queue_stanzas: 2,
            ..FederationConfig::default()
        };
        let is_kept = |queues: &mut OutboundQueues, from| {
            let stanza = Stanza::message(MessageType::Groupchat)
                .with_from(rookery_stanza::Jid::parse(from).unwrap());
            let outward = ServiceStanza::new(stanza, None, None);
            queues
                .abandon_if_closed(outward, &limits, |it| it == "rooms")
                .is_none()
        };
        let mut queues = OutboundQueues::default();
        assert!(!is_kept(&mut queues, "a@rooms"));
        queues.close();
        let kept = ["a@host", "a@host/b", "a@rooms", "a@rooms"].map(|it| is_kept(&mut queues, it));
        assert_eq!(kept, [false, true, true, false]);
    }

    #[test]
    fn idle_link_is_evicted_at_the_server_limit() {
        let limits = FederationConfig {
            servers: 2,
            ..FederationConfig::default()
        };
        let mut queues = OutboundQueues::default();
        assert!(push(&mut queues, "b", &limits) && push(&mut queues, "c", &limits));
        assert!(!push(&mut queues, "d", &limits));
        queues.each(|_, link| {
            link.write(|_| true, |_| true, Instant::now());
            link.mark_all_delivered();
        });
        assert!(push(&mut queues, "d", &limits) && push(&mut queues, "e", &limits));
        assert!(!push(&mut queues, "f", &limits));
    }
}
