//! Chooses the append queue for each job.
//!
//! A commit costs the database as much as about twenty messages. So jobs share the first queue until it has enough for a
//! large group. A log stays in its queue while it has a job there, which keeps its messages in order.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_stanza::BareJid;

/// The unfinished rows of a queue at which further logs go to another one.
const BUSY_ROWS: usize = 256;

/// The unfinished work of all queues. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct QueueLoads(Arc<Mutex<LoadState>>);

#[derive(Debug)]
struct LoadState {
    rows_by_queue: Vec<usize>,
    logs: HashMap<BareJid, QueuedLog>,
}

#[derive(Debug)]
struct QueuedLog {
    queue: usize,
    jobs: usize,
}

/// Keeps a log in its queue until the job is dropped.
#[derive(Debug)]
pub(super) struct QueueAssignment {
    pub(super) queue: usize,
    log: BareJid,
    rows: usize,
    loads: QueueLoads,
}

impl QueueLoads {
    pub(super) fn new(queues: usize) -> Self {
        Self(Arc::new(Mutex::new(LoadState {
            rows_by_queue: vec![0; queues],
            logs: HashMap::new(),
        })))
    }

    pub(super) fn assign(&self, log: &BareJid, rows: usize) -> QueueAssignment {
        let state = &mut *self.0.lock();
        let queued = state.logs.entry(log.clone()).or_insert_with(|| {
            let loads = state.rows_by_queue.iter().enumerate();
            let best = loads.min_by_key(|(_, rows)| BUSY_ROWS.max(**rows + 1));
            QueuedLog {
                queue: best.map_or(0, |(queue, _)| queue),
                jobs: 0,
            }
        });
        queued.jobs += 1;
        if let Some(load) = state.rows_by_queue.get_mut(queued.queue) {
            *load += rows;
        }
        QueueAssignment {
            queue: queued.queue,
            log: log.clone(),
            rows,
            loads: self.clone(),
        }
    }
}

impl Drop for QueueAssignment {
    fn drop(&mut self) {
        let state = &mut *self.loads.0.lock();
        if let Some(load) = state.rows_by_queue.get_mut(self.queue) {
            *load -= self.rows;
        }
        match state.logs.get_mut(&self.log) {
            Some(queued) if queued.jobs > 1 => queued.jobs -= 1,
            _ => drop(state.logs.remove(&self.log)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn log(number: usize) -> BareJid {
        BareJid::parse(&format!("user{number}@example.com")).unwrap()
    }

    #[test]
    fn queues_fill_in_turn_and_then_evenly() {
        let loads = QueueLoads::new(2);
        let jobs = [0, 1, 2, 3, 4, 5].map(|it| loads.assign(&log(it), BUSY_ROWS / 2));
        assert_eq!(jobs.map(|it| it.queue), [0, 0, 1, 1, 0, 1]);
    }

    proptest! {
        #[test]
        fn unfinished_jobs_of_a_log_share_a_queue(steps in prop::collection::vec((0..6_usize, 0..400_usize, 0..20_usize), 0..100)) {
            let (loads, mut jobs) = (QueueLoads::new(3), Vec::<QueueAssignment>::new());
            for (number, rows, finished) in steps {
                let new = loads.assign(&log(number), rows);
                prop_assert!(jobs.iter().all(|it| it.log != new.log || it.queue == new.queue));
                jobs.push(new);
                if finished < jobs.len() {
                    jobs.remove(finished);
                }
            }
            drop(jobs);
            let state = loads.0.lock();
            prop_assert!(state.logs.is_empty() && state.rows_by_queue == [0; 3]);
        }
    }
}
