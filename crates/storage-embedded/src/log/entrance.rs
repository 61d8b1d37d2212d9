//! Admission to the writer's queue, which is bounded by jobs and by bytes. Callers wait for room in order.
//!
//! That is fair between entities, because each home has only a few jobs at a time. Confirmations have room of their own.

use std::sync::Arc;

use rookery_storage::StoreError;
use rookery_telemetry::Gauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::group::Job;
use crate::queue::{Jobs, Queue, Refused};

/// How many rows may be confirmed by what waits, for each job that there is room for.
const CONFIRMED: usize = 64;

/// Room for a number of jobs and of bytes.
pub(crate) struct Entrance {
    queue: Queue<(Job, Ticket)>,
    everybody: Room,
    /// For confirmations; in place of bytes it counts rows.
    confirmations: Room,
}

/// How much may be inside.
#[derive(Clone, Debug)]
struct Room {
    /// Held by the one who is next, so that nobody overtakes him.
    turn: Arc<Semaphore>,
    jobs: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    most_bytes: usize,
}

/// The room that a job takes, until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    _room: Taken,
}

type Taken = (OwnedSemaphorePermit, OwnedSemaphorePermit);

// === impl Entrance ===

impl Entrance {
    /// Room for this many jobs and bytes, and the end at which the jobs come out.
    pub(crate) fn new(jobs: usize, bytes: u32, waiting: Gauge) -> (Arc<Self>, Jobs<(Job, Ticket)>) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        // Each kind of job has its own room, and the queue has as much as both.
        let (queue, receiver) = Queue::new("message log", jobs.saturating_mul(2), waiting);
        let entrance = Self {
            queue,
            everybody: Room::new(jobs, bytes),
            confirmations: Room::new(jobs, jobs.saturating_mul(CONFIRMED)),
        };
        (Arc::new(entrance), receiver)
    }

    /// Queues a job of this many bytes as soon as there is room. One that is larger than all the room takes all of it.
    pub(crate) async fn enter(&self, job: Job, bytes: usize) -> Result<(), StoreError> {
        let room = self.everybody.take(bytes).await?;
        Ok(self.queue.submit((job, Ticket { _room: room }))?)
    }

    /// Queues a confirmation of this many rows as soon as there is room.
    pub(crate) async fn enter_confirmation(&self, job: Job, rows: usize) -> Result<(), StoreError> {
        let room = self.confirmations.take(rows).await?;
        Ok(self.queue.submit((job, Ticket { _room: room }))?)
    }

    /// Queues a job if there is room now. Returns whether there was.
    pub(crate) fn try_enter(&self, job: Job, bytes: usize) -> bool {
        let room = self.everybody.try_take(bytes);
        room.is_some_and(|room| self.queue.submit((job, Ticket { _room: room })).is_ok())
    }

    /// Lets nobody in any more; those who are in are served.
    pub(crate) fn close(&self) {
        self.queue.close();
        self.everybody.close();
        self.confirmations.close();
    }
}

// === impl Room ===

impl Room {
    fn new(jobs: usize, bytes: usize) -> Self {
        let most_bytes = bytes.min(Semaphore::MAX_PERMITS);
        Self {
            turn: Arc::new(Semaphore::new(1)),
            jobs: Arc::new(Semaphore::new(jobs.min(Semaphore::MAX_PERMITS))),
            bytes: Arc::new(Semaphore::new(most_bytes)),
            most_bytes,
        }
    }

    async fn take(&self, bytes: usize) -> Result<Taken, StoreError> {
        let closed = |_| StoreError::from(Refused::Closed);
        let _turn = self.turn.acquire().await.map_err(closed)?;
        let job = self.jobs.clone().acquire_owned().await.map_err(closed)?;
        let bytes = self.bytes.clone().acquire_many_owned(self.part(bytes));
        Ok((job, bytes.await.map_err(closed)?))
    }

    fn try_take(&self, bytes: usize) -> Option<Taken> {
        let _turn = self.turn.try_acquire().ok()?;
        let job = self.jobs.clone().try_acquire_owned().ok()?;
        let bytes = self.bytes.clone().try_acquire_many_owned(self.part(bytes));
        Some((job, bytes.ok()?))
    }

    fn part(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.most_bytes)).unwrap_or(u32::MAX)
    }

    fn close(&self) {
        for semaphore in [&self.turn, &self.jobs, &self.bytes] {
            semaphore.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use rookery_stanza::BareJid;
    use rookery_telemetry::Registry;
    use tokio::sync::oneshot;

    use super::*;

    fn job() -> Job {
        Job::Erase {
            account: BareJid::parse("romeo@montague.example").unwrap(),
            caller: oneshot::channel().0,
        }
    }

    fn entrance(jobs: usize) -> (Arc<Entrance>, Jobs<(Job, Ticket)>) {
        let waiting = Registry::new().gauge("message_log_queue_writes", "How many?");
        Entrance::new(jobs, 1 << 20, waiting)
    }

    #[test]
    fn a_job_waits_for_room_and_no_later_one_overtakes_it() {
        let (entrance, jobs) = entrance(32);
        assert_eq!(entrance.enter(job(), 10).now_or_never(), Some(Ok(())));
        let mut large = Box::pin(entrance.enter(job(), usize::MAX));
        assert_eq!((&mut large).now_or_never(), None);
        assert_eq!(entrance.enter(job(), 10).now_or_never(), None);
        drop(jobs.next());
        assert_eq!(large.now_or_never(), Some(Ok(())));
    }

    #[test]
    fn confirmations_have_room_of_their_own() {
        let (entrance, _jobs) = entrance(2);
        for _ in 0..2 {
            let entered = entrance.enter(job(), 10).now_or_never();
            assert_eq!(entered, Some(Ok(())));
        }
        let full = entrance.enter(job(), 10).now_or_never();
        assert_eq!(full, None);
        assert!(!entrance.try_enter(job(), 10));
        let confirmed = entrance.enter_confirmation(job(), 10).now_or_never();
        assert_eq!(confirmed, Some(Ok(())));
    }
}
