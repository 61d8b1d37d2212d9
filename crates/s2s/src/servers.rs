//! Other servers as a service: whoever writes to a domain that is not ours writes to its server.
//!
//! What is for one waits while there is no stream to it, keeps its order, and comes back when there is none to be had.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{ForService, NotTaken, Notice, Placement, Service, Unreachable};
use rookery_lifecycle::{Drain, DrainSignal, Settings};
use rookery_stanza::{BareJid, Jid, Stanza};
use tokio::time::{Instant, sleep};

use crate::block_list::BlockListFiles;
use crate::config::Federation;
use crate::link::Link;
use crate::metrics::Metrics;
use crate::pair::{Pair, Way};
use crate::published;
use crate::queues::Queues;
use crate::suspended;
use crate::world::World;

/// How often is looked whether what waits has gone.
const LOOK: Duration = Duration::from_millis(10);

/// The other servers. Cheap to clone.
#[derive(Clone)]
pub struct Servers {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) running: OnceLock<Arc<World>>,
    pub(crate) metrics: Metrics,
    pub(crate) settings: Settings<Federation>,
    pub(crate) block_lists: Arc<BlockListFiles>,
    pub(crate) queues: Mutex<Queues>,
    /// Ends the streams. It begins after that of the node, whose clients and rooms have more to say.
    drain: Drain,
    pub(crate) signal: DrainSignal,
}

// === impl Servers ===

impl Servers {
    pub(crate) fn new(config: &Federation, metrics: Metrics, block_lists: BlockListFiles) -> Self {
        let (drain, signal) = Drain::new();
        Self {
            shared: Arc::new(Shared {
                running: OnceLock::new(),
                metrics,
                settings: Settings::new(config.clone()),
                block_lists: Arc::new(block_lists),
                queues: Mutex::default(),
                drain,
                signal,
            }),
        }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Brings over what waits, such as the last presence of clients, and ends the streams. What is left after `patience` is given back.
    pub async fn stop(&self, patience: Duration) {
        let Some(world) = self.shared.running.get() else {
            return;
        };
        let is_any =
            |is: fn(&Link) -> bool| self.shared.queues.lock().all().any(|(_, link)| is(link));
        let (share, is_sent) = (patience / 5, || !is_any(|link| link.stanzas() > 0));
        // Other servers can still connect meanwhile: a new stream may need dialback.
        until(2 * share, is_sent).await;
        self.shared.drain.start();
        let has_visitors = || {
            world
                .admission
                .visitors()
                .iter()
                .any(|it| !it.pairs.is_empty())
        };
        until(share, || !has_visitors() && !is_any(|link| link.is_two_way)).await;
        // What they sent last is answered.
        until(share, is_sent).await;
        self.shared.queues.lock().close();
        until(share, || !is_any(|link| link.peer.is_some())).await;
        let left = self.shared.queues.lock().each(|_, link| link.abandon());
        let left: Vec<_> = left.into_iter().flatten().collect();
        if !left.is_empty() {
            tracing::info!(
                stanzas = left.len(),
                "other servers do not get these any more, and their senders are told"
            );
        }
        self.give_back(world, left, Unreachable::NoAnswer).await;
    }
}

impl Service for Servers {
    /// They are those of others, and nobody is told of them.
    fn domains(&self) -> Vec<String> {
        Vec::new()
    }

    fn deliver(&self, outward: ForService) -> Result<(), Box<NotTaken>> {
        let refused = |outward, why| Err(Box::new(NotTaken { outward, why }));
        let (Some(world), Some(from), Some(to)) = (
            self.shared.running.get(),
            &outward.stanza.from,
            &outward.stanza.to,
        ) else {
            return refused(outward, Unreachable::NoServer);
        };
        if !world.reach.policy.talks_with(to.domain()) {
            return refused(outward, Unreachable::NoServer);
        }
        let pair = Pair::new(from.domain(), to.domain());
        let (limits, now) = (self.shared.settings.get(), world.clock.now());
        let mut queues = self.shared.queues.lock();
        let way = queues.way(pair);
        let has_rooms = |domain: &str| world.inlet.has_rooms(domain);
        if queues.occupants.is_duplicate(&outward.stanza, has_rooms) {
            drop(queues);
            world.inlet.written(outward.stanza.kind);
            return Ok(());
        }
        let is_new = match queues.push(&way, outward, &limits, now) {
            Ok(is_new) => is_new,
            Err(untaken) => {
                queues.occupants.forget(untaken.outward.stanza.to.as_ref());
                world.metrics.returned.increment();
                return Err(untaken);
            }
        };
        let running = self.clone().run(Arc::clone(world), way.clone());
        if is_new && world.scope.spawn("s2s-out", running).is_err() {
            // Nobody would send it.
            let left = queues.with(&way, Link::abandon).unwrap_or_default();
            queues.let_go(&way);
            world.metrics.returned.increment();
            if let Some(outward) = left.into_iter().next() {
                return refused(outward, Unreachable::NoAnswer);
            }
        }
        world.metrics.queued.add(1);
        Ok(())
    }

    /// All that is for one domain goes by one node, in order.
    fn placement(&self, to: &Jid) -> Placement {
        BareJid::parse(to.domain()).map_or(Placement::AnyNode, Placement::Home)
    }

    fn is_told(&self, message: &Stanza) -> bool {
        let world = self.shared.running.get();
        world.is_none_or(|world| suspended::is_told(world, message))
    }

    fn is_blocked(&self, sender: &Jid) -> bool {
        let policy = self.shared.running.get().map(|world| &world.reach.policy);
        policy.is_some_and(|policy| !policy.talks_with(sender.domain()) || policy.lists(sender))
    }

    fn notify(&self, notice: &Notice) {
        let Some(world) = self.shared.running.get() else {
            return;
        };
        match notice {
            Notice::Suspended(name) => {
                let suspended = &world.reach.policy.suspended;
                suspended.suspend(name.as_str(), world.clock.now());
            }
            // The node that got it asks for the next page.
            Notice::BlockList(stanza) => drop(published::hear(world, stanza)),
        }
    }

    fn nodes_changed(&self) {
        let Some(world) = self.shared.running.get() else {
            return;
        };
        world.reach.policy.published.ask_anew();
        let has_moved = |domain: &str| {
            let nodes = world.nodes.as_ref().zip(BareJid::parse(domain).ok());
            nodes.is_some_and(|(nodes, domain)| nodes.home(&domain).is_some())
        };
        let unstarted = self.shared.queues.lock().take_unstarted(has_moved);
        if !unstarted.is_empty() {
            world.metrics.queued.add(-count(unstarted.len()));
            world.inlet.not_owner(unstarted);
        }
    }

    fn take_overdue(&self, before: std::time::Instant) -> Vec<ForService> {
        let mut queues = self.shared.queues.lock();
        let overdue = queues.each(|_, link| link.take_overdue(before));
        drop(queues);
        let overdue: Vec<_> = overdue.into_iter().flatten().collect();
        if let Some(world) = self.shared.running.get() {
            world.metrics.queued.add(-count(overdue.len()));
        }
        overdue
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queues = self.shared.queues.lock();
        let ways = queues.all().map(|(way, _)| way);
        f.debug_set().entries(ways).finish()
    }
}

/// Waits until something holds, or the time is over.
async fn until(patience: Duration, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + patience;
    while Instant::now() < deadline {
        sleep(LOOK).await;
        if holds() {
            return;
        }
    }
}

pub(crate) fn count(stanzas: usize) -> i64 {
    i64::try_from(stanzas).unwrap_or(i64::MAX)
}

// === impl Shared ===

impl Shared {
    /// Does something with the link of a way.
    pub(crate) fn with<T>(&self, way: &Way, act: impl FnOnce(&mut Link) -> T) -> Option<T> {
        self.queues.lock().with(way, act)
    }
}
