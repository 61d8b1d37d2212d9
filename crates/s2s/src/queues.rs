//! What waits for all other servers.

use std::collections::HashMap;

use rookery_delivery::{ForService, NotTaken, RemoteOccupants, Unreachable};
use tokio::time::Instant;

use crate::config::Federation;
use crate::link::Link;
use crate::pair::{Pair, Way};

/// The ways to all servers that there is anything for, or was of late.
#[derive(Default)]
pub(crate) struct Queues {
    links: HashMap<Way, Link>,
    /// Of all that is in them.
    bytes: usize,
    /// Nothing is taken any more.
    is_closed: bool,
    pub(crate) occupants: RemoteOccupants,
}

// === impl Queues ===

impl Queues {
    /// By which way a stanza goes. All of our domains share one, but for those that are not believed there.
    pub(crate) fn way(&self, Pair { local, remote }: Pair) -> Way {
        let only = Some(local);
        let mut way = Way { remote, only };
        if !self.links.contains_key(&way) {
            way.only = None;
        }
        way
    }

    /// Has what waits of one of our domains go by a way of its own. None if nothing does; else the way, and whether it is new.
    pub(crate) fn set_apart(
        &mut self,
        way: &Way,
        local: &str,
        now: Instant,
    ) -> Option<(Way, bool)> {
        let taken = self.links.get_mut(way)?.take_of(local);
        if taken.is_empty() {
            return None;
        }
        let own = Way {
            remote: way.remote.clone(),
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

    /// Puts a stanza behind what waits for its server; whether it is the first.
    pub(crate) fn push(
        &mut self,
        way: &Way,
        outward: ForService,
        limits: &Federation,
        now: Instant,
    ) -> Result<bool, Box<NotTaken>> {
        let refused = |outward, why| Err(Box::new(NotTaken { outward, why }));
        let is_new = !self.links.contains_key(way);
        if self.is_closed {
            return refused(outward, Unreachable::NoAnswer);
        }
        if is_new && self.links.len() >= limits.servers && !self.make_room() {
            return refused(outward, Unreachable::Full);
        }
        let size = outward.stanza.size();
        let all = self.bytes.saturating_add(size);
        let link = self.links.get(way);
        if let Some(why) = link.and_then(|link| link.refused) {
            return refused(outward, why);
        }
        let (stanzas, bytes) = link.map_or((0, 0), |link| (link.stanzas(), link.bytes()));
        let is_full =
            stanzas >= limits.queue_stanzas || bytes.saturating_add(size) > limits.queue_bytes;
        // One that is larger than all of the room may wait alone.
        if is_full && stanzas > 0 || all > limits.all_queues_bytes && self.bytes > 0 {
            return refused(outward, Unreachable::Full);
        }
        let link = self.links.entry(way.clone());
        link.or_insert_with(|| Link::new(now)).push(outward, now);
        self.bytes = all;
        Ok(is_new)
    }

    /// Ends the stream that has been idle for the longest time; false if none is.
    fn make_room(&mut self) -> bool {
        let idle = self.links.iter_mut();
        let idle = idle.filter_map(|(way, link)| Some((link.idle_since()?, way.clone(), link)));
        let Some((_, way, link)) = idle.min_by_key(|(since, ..)| *since) else {
            return false;
        };
        if link.refused.is_some() {
            self.links.remove(&way);
        } else {
            link.dismiss();
        }
        true
    }

    /// Does something with the link of a way.
    pub(crate) fn with<T>(&mut self, way: &Way, act: impl FnOnce(&mut Link) -> T) -> Option<T> {
        let link = self.links.get_mut(way)?;
        let before = link.bytes();
        let outcome = act(link);
        self.bytes = (self.bytes + link.bytes()).saturating_sub(before);
        Some(outcome)
    }

    /// Forgets a server for which there is nothing.
    pub(crate) fn let_go(&mut self, way: &Way) -> bool {
        let link = self.links.get(way);
        let is_over = link.is_none_or(|link| link.stanzas() == 0 && !link.is_missed);
        if is_over {
            self.links.remove(way);
        }
        is_over
    }

    /// Takes nothing more, and has streams end when nothing is left to say.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.links.values_mut().for_each(Link::dismiss);
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&Way, &Link)> {
        self.links.iter()
    }

    /// Empties the links that are still connecting, and whose domain has moved to another node.
    pub(crate) fn take_unstarted(&mut self, has_moved: impl Fn(&str) -> bool) -> Vec<ForService> {
        let taken = self.each(|way, link| has_moved(&way.remote).then(|| link.take_unstarted()));
        let taken: Vec<ForService> = taken.into_iter().flatten().flatten().collect();
        for stanza in &taken {
            self.occupants.forget(stanza.stanza.to.as_ref());
        }
        taken
    }

    /// Does something with every link.
    pub(crate) fn each<T>(&mut self, mut act: impl FnMut(&Way, &mut Link) -> T) -> Vec<T> {
        let links = self.links.iter_mut();
        let outcomes = links.map(|(way, link)| act(way, link)).collect();
        self.bytes = self.links.values().map(Link::bytes).sum();
        outcomes
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{MessageType, Stanza};

    use super::*;

    fn way(remote: &str) -> Way {
        Way {
            remote: remote.to_owned(),
            only: None,
        }
    }

    fn push(queues: &mut Queues, remote: &str, limits: &Federation) -> bool {
        let way = way(remote);
        let outward = ForService::new(Stanza::message(MessageType::Chat), None, None);
        queues.push(&way, outward, limits, Instant::now()).is_ok()
    }

    #[test]
    fn what_waits_is_bounded_for_one_server_and_for_all() {
        let size = Stanza::message(MessageType::Chat).size();
        let limits = Federation {
            queue_stanzas: 2,
            all_queues_bytes: 3 * size,
            ..Federation::default()
        };
        let mut queues = Queues::default();
        let taken = ["b", "b", "b", "c", "c", "d"].map(|it| push(&mut queues, it, &limits));
        assert_eq!(taken, [true, true, false, true, false, false]);
        assert_eq!(queues.with(&way("b"), Link::abandon).unwrap().len(), 2);
        assert_eq!(queues.bytes, size);
    }

    #[test]
    fn a_server_that_nobody_writes_to_makes_room_for_another() {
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
