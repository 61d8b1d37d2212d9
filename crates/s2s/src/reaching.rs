//! Reaches one server: by which stream, how often that is tried, and what comes back.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{ForService, Unreachable};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::connect;
use crate::connection::Connection;
use crate::link::{Link, Resumable};
use crate::metrics::{Attempt, Direction};
use crate::pair::{Pair, Way};
use crate::received::settled;
use crate::sending::{End, Order};
use crate::servers::{Servers, Shared, count};
use crate::two_way::TwoWay;
use crate::world::World;

/// How often a server that was there a moment ago is tried again, and after how long each time but the first.
const RETRIES: u32 = 8;
const RETRY: Duration = Duration::from_secs(2);
/// How long a server that could not be reached is left alone. What is for it comes back at once meanwhile.
const BACK_OFF: Duration = Duration::from_secs(10);
/// How long a server is waited for that may take up a stream of its own, since it has perhaps read what it did not acknowledge.
const RETURN: Duration = Duration::from_secs(3);
/// For how long a server is known to have been there.
const REMEMBERED: Duration = Duration::from_secs(60);

// === impl Servers ===

impl Servers {
    /// Sends what waits for a server until there is nothing more for a while.
    pub(crate) async fn run(self, world: Arc<World>, way: Way) {
        let Some(wake) = self.shared().with(&way, |link| Arc::clone(&link.wake)) else {
            return;
        };
        // None until the server was there.
        let mut retries = None;
        loop {
            let why = match self.carry(&world, &way).await {
                Ok(End::Over) if self.shared().queues.lock().let_go(&way) => return,
                Ok(end) => {
                    if !self.shared().has_more(&way, &wake).await {
                        return;
                    }
                    if matches!(end, End::Progress | End::Over) {
                        retries = Some(RETRIES);
                        continue;
                    }
                    retries.get_or_insert(RETRIES);
                    Unreachable::NoAnswer
                }
                Err(why) => why,
            };
            if let Some(left @ 1..) = &mut retries {
                if *left < RETRIES {
                    tokio::time::sleep(RETRY).await;
                }
                *left -= 1;
                continue;
            }
            let left = self.shared().with(&way, |link| {
                link.refused = Some(why);
                link.abandon()
            });
            self.give_back(&world, left.unwrap_or_default(), why).await;
            if !self.shared().back_off(&way, &wake, &world.two_way).await {
                return;
            }
            retries = None;
        }
    }

    /// Sends what waits by a stream: one of the other server, if that wants it (XEP-0288), or a new one.
    async fn carry(&self, world: &Arc<World>, way: &Way) -> Result<End, Unreachable> {
        let earlier = self.shared().with(way, Link::earlier).flatten();
        let local = match &earlier {
            // Nobody else may take it up.
            Some(Resumable::ByUs { local, .. }) => Some(local.clone()),
            _ => self
                .shared()
                .with(way, |link| link.first_sender())
                .flatten(),
        };
        let Some(local) = local else {
            self.shared().with(way, |link| link.is_missed = false);
            return Ok(End::Over);
        };
        let pair = Pair::new(&local, &way.remote);
        let (told, ended) = oneshot::channel();
        let order = Order {
            servers: self.clone(),
            way: way.clone(),
            local,
            ended: told,
        };
        let is_separate = self.shared().with(way, |link| link.is_separate) == Some(true);
        let carried = match earlier {
            // The other server says by it what it has read.
            Some(Resumable::ByUs { received, .. }) => {
                settled(&received).await;
                Err(order)
            }
            Some(Resumable::ByThem(id)) => {
                let returned = world.two_way.free(&way.remote, Some(&id));
                let has_returned = timeout(RETURN, returned).await.is_ok();
                if is_separate && !has_returned {
                    Err(order)
                } else {
                    let id = Some(&*id).filter(|_| has_returned);
                    world.two_way.carry(&pair, id, order)
                }
            }
            None if is_separate => Err(order),
            None => world.two_way.carry(&pair, None, order),
        };
        if let Err(order) = carried
            && !self.connect(world, &pair, order).await?
        {
            return Ok(End::Over);
        }
        // The node may be at its end.
        Ok(ended.await.unwrap_or(End::Nothing))
    }

    /// Makes a stream for this pair; false if only this domain of ours is refused, which then goes by a way of its own.
    async fn connect(
        &self,
        world: &Arc<World>,
        pair: &Pair,
        order: Order,
    ) -> Result<bool, Unreachable> {
        let attempts = &world.metrics.attempts;
        let both_ways = !world.drain.is_draining();
        // It takes much memory, which is not needed any more when the stream is there.
        let opening = Box::pin(connect::open(&world.reach, pair, both_ways));
        let (line, stream) = match opening.await {
            Ok(opened) => opened,
            Err(failure) => {
                attempts.of(Direction::Out, failure.attempt()).increment();
                tracing::info!(domain = pair.remote, %failure, "there is no stream to another server");
                return if order.way.only.is_none() && failure.is_about_sender() {
                    self.shared().with(&order.way, |link| {
                        link.resumable = None;
                        link.send_again();
                    });
                    self.set_apart(world, &order.way, &pair.local);
                    Ok(false)
                } else {
                    Err(failure.unreachable())
                };
            }
        };
        attempts.of(Direction::Out, Attempt::Open).increment();
        let connection = Connection::opened(world, line, stream, order);
        let metrics = world.metrics.clone();
        let running = async move {
            let connections = metrics.connections.of(Direction::Out);
            connections.add(1);
            connection.run().await;
            connections.add(-1);
        };
        if world.scope.spawn("s2s-out-stream", running).is_err() {
            tracing::debug!("the node ends, and a stream to another server with it");
        }
        Ok(true)
    }

    /// Has one of our domains go by a stream of its own, since the other server does not believe it on that of all.
    pub(crate) fn set_apart(&self, world: &Arc<World>, way: &Way, local: &str) {
        if way.only.is_some() {
            return;
        }
        let mut queues = self.shared().queues.lock();
        if let Some((own, is_new)) = queues.set_apart(way, local, world.clock.now())
            && is_new
        {
            let running = self.clone().run(Arc::clone(world), own);
            if world.scope.spawn("s2s-out", running).is_err() {
                tracing::debug!("the node ends, and what waits comes back");
            }
        }
    }

    pub(crate) async fn give_back(&self, world: &World, left: Vec<ForService>, why: Unreachable) {
        if left.is_empty() {
            return;
        }
        world.metrics.queued.add(-count(left.len()));
        for _ in &left {
            world.metrics.returned.increment();
        }
        world.inlet.returned(left, why).await;
    }
}

// === impl Shared ===

impl Shared {
    /// Waits a while for something to send to a server whose stream has ended by itself: it was there, and is worth some patience when it
    /// starts again. False when there is nothing, and the server is forgotten.
    async fn has_more(&self, way: &Way, wake: &Arc<Notify>) -> bool {
        let over = Instant::now() + REMEMBERED;
        while self.with(way, |link| link.is_quiet()) == Some(true) {
            if timeout_at(over, wake.notified()).await.is_err() {
                break;
            }
        }
        !self.queues.lock().let_go(way)
    }

    /// Leaves a server alone that could not be reached, unless an operator wants it tried. False when nothing is there for it by then.
    async fn back_off(&self, way: &Way, wake: &Arc<Notify>, two_way: &TwoWay) -> bool {
        let over = Instant::now() + BACK_OFF;
        // Another link has its place if it had to make room.
        let is_own = |link: &mut Link| Arc::ptr_eq(&link.wake, wake);
        while self.with(way, |link| is_own(link) && link.refused.is_some()) == Some(true) {
            let woken = async {
                tokio::select! {
                    () = wake.notified() => false,
                    // It comes by itself.
                    () = two_way.free(&way.remote, None) => true,
                }
            };
            if timeout_at(over, woken).await.unwrap_or(true) {
                break;
            }
        }
        let mut queues = self.queues.lock();
        let is_own = queues.with(way, |link| {
            let is_own = is_own(link);
            if is_own {
                link.refused = None;
            }
            is_own
        });
        is_own == Some(true) && !queues.let_go(way)
    }
}
