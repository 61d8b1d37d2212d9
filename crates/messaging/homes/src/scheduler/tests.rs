//! Checks that the scheduler releases an actor's actions in input order, even if store jobs complete out of order.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreAccess {
    Nothing,
    Append,
    Update,
    Read,
}

impl ActorInputOutcome for StoreAccess {
    fn has_writes(&self) -> bool {
        *self != Self::Nothing
    }

    fn only_appends(&self) -> bool {
        matches!(self, Self::Nothing | Self::Append)
    }

    fn ends_batch(&self) -> bool {
        *self == Self::Read
    }

    fn sends(&self) -> bool {
        true
    }
}

/// A fake actor that drives the scheduler. Each of its inputs is a kind of store access with a sequence number.
#[derive(Default)]
struct FakeSchedulerActor {
    scheduler: StoreJobScheduler<(StoreAccess, usize), ()>,
    queue: VecDeque<(StoreAccess, usize)>,
    /// The running jobs, each with whether it only appends.
    jobs: Vec<(u64, bool)>,
    started: u64,
    performed: Vec<usize>,
}

impl FakeSchedulerActor {
    fn open() -> Self {
        let mut shell = Self::default();
        shell.scheduler.is_stale = false;
        shell
    }

    fn arrive(
        &mut self,
        access: StoreAccess,
        number: usize,
    ) -> Option<SchedulerAction<(StoreAccess, usize)>> {
        self.queue.push_back((access, number));
        self.work(Vec::new())
    }

    /// Handles one batch of queued inputs, and returns the scheduler's next action. Returns `None`
    /// if the home has to wait for a store job: one that was already running, or one for this batch.
    fn work(
        &mut self,
        steps: Vec<(StoreAccess, usize)>,
    ) -> Option<SchedulerAction<(StoreAccess, usize)>> {
        let mut turn = self.scheduler.begin(steps, false)?;
        while self.scheduler.admits(&turn)
            && let Some(step) = self.queue.pop_front()
        {
            self.take(&mut turn, step);
        }
        let steps = match self.scheduler.end(turn) {
            SchedulerAction::Write(steps) => steps,
            then => return Some(then),
        };
        self.started += 1;
        let only_appends = steps.iter().all(ActorInputOutcome::only_appends);
        self.jobs.push((self.started, only_appends));
        self.scheduler.start_job(self.started, steps, false);
        None
    }

    fn take(
        &mut self,
        turn: &mut ActorInputBatch<(StoreAccess, usize)>,
        step: (StoreAccess, usize),
    ) {
        if step.has_writes() || turn.is_waiting() {
            turn.hold(step);
        } else {
            self.performed.push(step.1);
        }
    }

    fn answer(&mut self, nth: usize) -> Option<SchedulerAction<(StoreAccess, usize)>> {
        let (number, _) = self.jobs.remove(nth);
        self.scheduler.answered(number, ());
        let mut then = None;
        while let Some(done) = self.scheduler.take_done() {
            self.performed.extend(done.steps.iter().map(|it| it.1));
            let mut turn = ActorInputBatch::closed(done.retries);
            for step in done.unblocked {
                self.take(&mut turn, step);
            }
            then = self.work(turn.steps);
        }
        then
    }
}

proptest! {
    #[test]
    fn effects_keep_input_order_and_only_appends_run_concurrently(
        events in prop::collection::vec((0..6_usize, any::<usize>()), 0..200)
    ) {
        let (mut shell, mut count) = (FakeSchedulerActor::open(), 0);
        let accesses = [StoreAccess::Nothing, StoreAccess::Append, StoreAccess::Update, StoreAccess::Read];
        for (event, nth) in events {
            if let Some(access) = accesses.get(event) {
                shell.arrive(*access, count);
                count += 1;
            } else if !shell.jobs.is_empty() {
                shell.answer(nth % shell.jobs.len());
            }
            prop_assert!(shell.jobs.len() <= 4);
            prop_assert!(shell.jobs.len() < 2 || shell.jobs.iter().all(|job| job.1));
        }
        while !shell.jobs.is_empty() {
            shell.answer(0);
        }
        prop_assert_eq!(shell.performed, (0..count).collect::<Vec<_>>());
    }
}

#[test]
fn a_new_home_opens_before_its_first_input() {
    let mut shell = FakeSchedulerActor::default();
    assert_eq!(
        shell.arrive(StoreAccess::Nothing, 0),
        Some(SchedulerAction::Open)
    );
    assert_eq!(shell.queue.len(), 1);
}

#[test]
fn a_leaving_home_finishes_its_jobs_and_starts_nothing() {
    let mut shell = FakeSchedulerActor::open();
    shell.arrive(StoreAccess::Append, 0);
    shell.scheduler.is_leaving = true;
    assert_eq!(shell.arrive(StoreAccess::Append, 1), None);
    assert_eq!(shell.answer(0), Some(SchedulerAction::Leave));
    assert_eq!((shell.performed, shell.queue.len()), (vec![0], 1));
}

#[test]
fn no_job_starts_while_an_exclusive_job_runs() {
    let mut scheduler = FakeSchedulerActor::open().scheduler;
    scheduler.start_job(1, vec![(StoreAccess::Append, 0)], false);
    assert!(scheduler.admits_concurrent_inputs());
    scheduler.start_job(2, vec![(StoreAccess::Append, 1)], true);
    scheduler.answered(1, ());
    assert!(scheduler.take_done().is_some() && !scheduler.admits_concurrent_inputs());
}

#[test]
fn a_retry_waits_for_all_running_jobs() {
    let mut shell = FakeSchedulerActor::open();
    shell.arrive(StoreAccess::Append, 0);
    shell.arrive(StoreAccess::Append, 1);
    shell.answer(0);
    assert_eq!(shell.work(vec![(StoreAccess::Read, 0)]), None);
    assert!(shell.jobs.len() == 1 && !shell.scheduler.admits_concurrent_inputs());
    shell.answer(0);
    assert_eq!(shell.jobs, [(3, false)]);
}
