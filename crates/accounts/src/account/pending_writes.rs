//! What an account waits for: jobs that the store does for it, and the steps that go on when they are done, in order.
//!
//! Jobs that only append are done side by side: the log takes them in order, and one sync may take several along. Whatever else
//! the store is asked for begins when all of that is done: what is read is read behind all that is written.

use std::collections::VecDeque;

use super::effect::{Effect, Step};
use super::{Answers, Cause};

/// How many jobs the store may have for one account at once. What comes then waits, and makes one job together.
const JOBS: usize = 4;

/// Steps that wait for the store, with their causes.
pub(crate) type PendingSteps = Vec<(Step, Cause)>;

/// The jobs that are under way.
#[derive(Debug)]
pub(crate) struct PendingWrites {
    jobs: VecDeque<Job>,
    /// Steps of jobs that are done, which have to ask the store again when all are.
    again: PendingSteps,
    /// Later steps, which ask the store for more than to append.
    last: PendingSteps,
}

/// One job of the store.
#[derive(Debug)]
struct Job {
    number: u64,
    steps: PendingSteps,
    /// Whether some of the steps go to others.
    sends: bool,
    /// Whether the store does nothing but append, and others that do the same may begin beside it.
    admits: bool,
    /// The store's, when it has done it before an earlier one.
    answers: Option<Answers>,
}

/// A job that the store has done.
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) steps: PendingSteps,
    pub(crate) answers: Answers,
    /// Earlier steps, which have to ask again.
    pub(crate) again: PendingSteps,
    /// Later ones, which have not asked yet.
    pub(crate) last: PendingSteps,
}

/// What is before a step, and waits for the store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Before {
    /// Whether there is something.
    pub(crate) waits: bool,
    /// Whether some of it goes to others.
    pub(crate) sends: bool,
}

// === impl PendingWrites ===

impl PendingWrites {
    /// The store is given a first job, for these steps.
    pub(crate) fn of(number: u64, steps: PendingSteps, is_alone: bool) -> Self {
        let mut line = Self {
            jobs: VecDeque::new(),
            again: PendingSteps::new(),
            last: PendingSteps::new(),
        };
        line.begin(number, steps, is_alone);
        line
    }

    /// Whether one more job may begin: there are not many, and all of them append.
    pub(crate) fn takes_more(&self) -> bool {
        let appends = self.again.is_empty() && self.last.is_empty();
        self.jobs.len() < JOBS && appends && self.jobs.iter().all(|job| job.admits)
    }

    /// The store is given one more job, for these steps. None begins beside one that is to be alone.
    pub(crate) fn begin(&mut self, number: u64, steps: PendingSteps, is_alone: bool) {
        self.jobs.push_back(Job {
            number,
            sends: Before::of(&steps).sends,
            admits: !is_alone && steps.iter().all(|(step, _)| step.only_appends()),
            steps,
            answers: None,
        });
    }

    /// Has steps wait behind the jobs if they are none that may be done beside them. Gives them back if they are.
    pub(crate) fn join(&mut self, mut steps: PendingSteps) -> Option<PendingSteps> {
        let Some(job) = self.jobs.back_mut() else {
            return Some(steps);
        };
        if !steps.iter().all(|(step, _)| step.only_appends()) {
            self.last = steps;
            return None;
        }
        if steps.iter().any(|(step, _)| !step.writes.is_empty()) {
            return Some(steps);
        }
        job.sends |= Before::of(&steps).sends;
        job.steps.append(&mut steps);
        None
    }

    /// Has steps that have to ask the store again wait until it has done everything.
    pub(crate) fn ask_again(&mut self, steps: PendingSteps) {
        if !steps.is_empty() {
            self.again = steps;
        }
    }

    /// The store has done a job.
    pub(crate) fn answered(&mut self, number: u64, answers: Answers) {
        let mut jobs = self.jobs.iter_mut();
        if let Some(job) = jobs.find(|job| job.number == number) {
            job.answers = Some(answers);
        }
    }

    /// Takes out the first job, if it is done.
    pub(crate) fn take_done(&mut self) -> Option<Done> {
        let answers = self.jobs.front_mut()?.answers.take()?;
        let steps = self.jobs.pop_front()?.steps;
        let last = if self.is_done() {
            std::mem::take(&mut self.last)
        } else {
            PendingSteps::new()
        };
        Some(Done {
            steps,
            answers,
            again: std::mem::take(&mut self.again),
            last,
        })
    }

    /// Whether the store has nothing to do.
    pub(crate) fn is_done(&self) -> bool {
        self.jobs.is_empty()
    }

    /// What is before whatever comes behind all of it.
    pub(crate) fn before(&self) -> Before {
        Before {
            waits: !self.is_done(),
            sends: self.jobs.iter().any(|job| job.sends),
        }
    }

    /// How many messages lie here.
    pub(crate) fn messages(&self) -> i64 {
        let jobs = self.jobs.iter().flat_map(|job| &job.steps);
        let steps = jobs.chain(&self.again).chain(&self.last);
        steps.map(|(step, _)| step.messages()).sum()
    }
}

// === impl Before ===

impl Before {
    /// These steps.
    pub(crate) fn of(steps: &PendingSteps) -> Self {
        Self {
            waits: !steps.is_empty(),
            sends: steps.iter().any(|(step, _)| step.sends()),
        }
    }

    /// One more step.
    pub(crate) fn add(&mut self, step: &Step) {
        self.waits = true;
        self.sends = self.sends || step.sends();
    }

    /// Takes out of a step what waits for nothing that is before it: what the log is to note of what clients have, since
    /// what is read behind it must know of it; and messages on their way to others, whose own homes keep them.
    pub(crate) fn let_pass(self, step: &mut Step) -> Vec<Effect> {
        let mut sends = self.sends;
        let passes = |effect: &mut Effect| match effect {
            Effect::Confirm(_) => true,
            Effect::Accepted | Effect::PassOn(..) => !sends,
            other => {
                sends = sends || other.sends();
                false
            }
        };
        step.effects.0.extract_if(.., passes).collect()
    }
}

#[cfg(test)]
mod tests {
    use rookery_delivery::SessionKey;
    use rookery_stanza::{Jid, RowId};

    use super::super::effect::{Change, Write};
    use super::*;
    use rookery_delivery::Source;

    /// Something that is known by its number.
    fn by(item: u32) -> Cause {
        let (node, number) = (rookery_delivery::NodeId(1), 0);
        Cause {
            permit: None,
            source: Source::Node { node, number, item },
        }
    }

    /// Answers that are known by the epoch in them.
    fn answer(epoch: u64) -> Answers {
        Answers {
            fenced: Some(epoch),
            ..Answers::default()
        }
    }

    /// A step that asks the store for something.
    fn asking(change: Change) -> Step {
        let mut step = Step::default();
        step.write(Write::new(change));
        step
    }

    fn reading() -> Step {
        asking(Change::Read(None))
    }

    fn surveying() -> Step {
        let jid = Jid::parse("juliet@example.com/balcony").unwrap();
        let id = rookery_delivery::SessionId(1);
        asking(Change::Survey(SessionKey { jid, id }))
    }

    fn forgetting() -> Step {
        let mut step = Step::default();
        let row = RowId::from_halves(1, 1);
        step.now()
            .push(Effect::Forget(rookery_delivery::SessionId(1)));
        step.now().push(Effect::Confirm(vec![row]));
        step
    }

    #[test]
    fn steps_go_on_in_order_in_whatever_order_the_store_answers() {
        let mut writes = PendingWrites::of(1, vec![(forgetting(), by(1))], false);
        assert!(writes.takes_more());
        writes.begin(2, vec![(forgetting(), by(2))], false);
        assert_eq!(
            writes.join(vec![(forgetting(), by(3))]).map(|it| it.len()),
            None
        );
        writes.answered(2, answer(2));
        assert!(writes.take_done().is_none(), "the first is not done");
        writes.answered(1, answer(1));
        let sources = |steps: &PendingSteps| -> Vec<Source> {
            steps.iter().map(|(_, cause)| cause.source).collect()
        };
        let (first, second) = (writes.take_done().unwrap(), writes.take_done().unwrap());
        assert_eq!(
            (sources(&first.steps), first.answers.fenced),
            (vec![by(1).source], Some(1))
        );
        assert_eq!(
            (sources(&second.steps), second.answers.fenced),
            (vec![by(2).source, by(3).source], Some(2))
        );
        assert!(writes.is_done());
    }

    #[test]
    fn what_is_read_is_read_behind_all_that_is_written() {
        let mut writes = PendingWrites::of(1, vec![(forgetting(), by(1))], false);
        assert_eq!(
            writes.join(vec![(reading(), by(2))]).map(|it| it.len()),
            None
        );
        assert!(!writes.takes_more());
        writes.answered(1, answer(1));
        let done = writes.take_done().unwrap();
        assert_eq!((done.steps.len(), done.last.len()), (1, 1));
        assert!(!PendingWrites::of(1, vec![(surveying(), by(1))], false).takes_more());
    }

    #[test]
    fn nothing_begins_beside_a_job_that_is_to_be_alone() {
        let mut writes = PendingWrites::of(1, vec![(forgetting(), by(1))], false);
        assert!(writes.takes_more());
        writes.begin(2, vec![(forgetting(), by(2))], true);
        assert!(!writes.takes_more());
        writes.answered(1, answer(1));
        assert!(writes.take_done().is_some() && !writes.takes_more());
    }

    #[test]
    fn steps_that_ask_again_wait_for_all_jobs() {
        let mut writes = PendingWrites::of(1, vec![(forgetting(), by(1))], false);
        writes.begin(2, vec![(forgetting(), by(2))], false);
        writes.answered(1, answer(1));
        assert!(writes.take_done().unwrap().again.is_empty());
        writes.ask_again(vec![(reading(), by(1))]);
        assert!(!writes.takes_more());
        writes.answered(2, answer(2));
        assert_eq!(writes.take_done().unwrap().again.len(), 1);
    }

    #[test]
    fn what_clients_have_is_noted_at_once_and_nothing_else_passes() {
        let mut step = forgetting();
        let before = Before::of(&vec![(reading(), Cause::default())]);
        let passed = before.let_pass(&mut step);
        assert!(matches!(passed[..], [Effect::Confirm(_)]));
        assert!(!step.effects.0.is_empty());
    }
}
