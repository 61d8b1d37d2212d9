//! Back-pressure: what a sender has in flight, and the wake-up when there is less of it.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Instant;

use futures_util::task::AtomicWaker;
use rookery_telemetry::Span;

use crate::settlement::Settlements;

/// Counts the stanzas of one connection that are on their way inside the server, and their bytes.
///
/// The connection reads from its socket only while there is credit; TCP does the rest.
#[derive(Debug)]
pub struct Credit {
    stanzas: AtomicUsize,
    bytes: AtomicUsize,
    limit: Load,
    waker: AtomicWaker,
}

/// How much is in flight, or may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Stanzas.
    pub stanzas: usize,
    /// Their bytes.
    pub bytes: usize,
}

/// Stands for stanzas in flight; when the last clone is dropped, they are settled: all that they caused is
/// durable, handed over, or answered.
#[derive(Clone, Debug)]
pub struct Permit {
    held: Arc<Taken>,
    /// Who else is told of that.
    told: Option<Arc<Told>>,
}

/// Counts what is in flight by one way: whoever wants to use another one waits until this is over.
#[derive(Clone, Debug, Default)]
pub struct InFlight(Arc<()>);

/// The same for who does not send anything by it. By default nobody does.
#[derive(Clone, Debug, Default)]
pub struct Settling(Weak<()>);

/// Somebody who is told when the stanzas are settled.
#[derive(Debug)]
struct Told {
    who: Who,
    next: Option<Arc<Self>>,
}

#[derive(Debug)]
enum Who {
    /// The session or the queue that has given them these numbers.
    Numbered(Numbered),
    /// Whoever counts what is in flight by one way.
    InFlight { _counted: InFlight },
    /// Whoever caused them together with others.
    Others(Vec<Permit>),
    /// Whoever reads traces.
    Traced(Span),
}

/// Numbers that somebody is told of when what they stand for is settled.
#[derive(Debug)]
struct Numbered {
    settlements: Arc<Settlements>,
    numbers: Range<u64>,
    is_awaited: bool,
}

#[derive(Debug)]
struct Taken {
    credit: Arc<Credit>,
    load: Load,
    since: Instant,
}

// === impl Credit ===

impl Credit {
    /// Credit for as many stanzas and bytes in flight as `limit` says.
    pub fn new(limit: Load) -> Arc<Self> {
        Arc::new(Self {
            stanzas: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            limit,
            waker: AtomicWaker::new(),
        })
    }

    /// Whether more may be read. Registers `waker` first, so that credit given back between the
    /// question and the answer is not missed.
    pub fn available(&self, waker: &Waker) -> bool {
        if self.is_within_limit() {
            return true;
        }
        self.waker.register(waker);
        self.is_within_limit()
    }

    /// Takes credit for a batch that was read at this moment; it may overdraw by one batch.
    pub fn take(self: &Arc<Self>, load: Load, since: Instant) -> Permit {
        self.stanzas.fetch_add(load.stanzas, Ordering::AcqRel);
        self.bytes.fetch_add(load.bytes, Ordering::AcqRel);
        Permit {
            held: Arc::new(Taken {
                credit: Arc::clone(self),
                load,
                since,
            }),
            told: None,
        }
    }

    /// What is in flight now.
    pub fn in_flight(&self) -> Load {
        Load {
            stanzas: self.stanzas.load(Ordering::Acquire),
            bytes: self.bytes.load(Ordering::Acquire),
        }
    }

    /// Whether more may be in flight.
    pub fn is_within_limit(&self) -> bool {
        let Load { stanzas, bytes } = self.in_flight();
        stanzas < self.limit.stanzas && bytes < self.limit.bytes
    }
}

// === impl Permit ===

impl Permit {
    /// When the stanzas were read.
    pub fn since(&self) -> Instant {
        self.held.since
    }

    /// Whether a session is told when the stanzas are settled, so that its client may be.
    pub fn is_awaited(&self) -> bool {
        let mut told = self.told.as_deref();
        while let Some(Told { who, next }) = told {
            let is_awaited = match who {
                Who::Numbered(numbered) => numbered.is_awaited,
                Who::InFlight { .. } | Who::Traced(_) => false,
                Who::Others(permits) => permits.iter().any(Self::is_awaited),
            };
            if is_awaited {
                return true;
            }
            told = next.as_deref();
        }
        false
    }

    /// The span of the stanzas, if they are traced.
    pub fn span(&self) -> Option<&Span> {
        let mut told = self.told.as_deref();
        while let Some(Told { who, next }) = told {
            if let Who::Traced(span) = who {
                return Some(span);
            }
            told = next.as_deref();
        }
        None
    }

    /// This span ends when the stanzas are settled.
    #[must_use]
    pub fn traced(self, span: Option<Span>) -> Self {
        match span {
            Some(span) => self.tell(Who::Traced(span)),
            None => self,
        }
    }

    /// One for what goes to many because of the stanzas, if they are traced: with a span of its own, which says to how many.
    pub fn fan_out(&self, name: &'static str, recipients: impl FnOnce() -> usize) -> Option<Self> {
        let span = self.span()?;
        let recipients = Some(recipients()).filter(|recipients| *recipients > 0)?;
        let span = span.child(name).with("rookery.recipients", recipients);
        Some(self.clone().traced(Some(span)))
    }

    /// Has the session of `settlements` told, when the stanzas are settled, that these numbers are.
    #[must_use]
    pub fn settling(self, settlements: &Arc<Settlements>, numbers: Range<u64>) -> Self {
        self.numbered(settlements, numbers, true)
    }

    /// Has the queue of `settlements` told when a message of another node is settled. Whether a session there waits for it
    /// is the message's to say.
    #[must_use]
    pub fn of_letter(self, settlements: &Arc<Settlements>, number: u64, is_awaited: bool) -> Self {
        self.numbered(settlements, number..number + 1, is_awaited)
    }

    /// Has the stanzas counted as in flight by one way.
    #[must_use]
    pub fn by(self, way: &InFlight) -> Self {
        self.tell(Who::InFlight {
            _counted: way.clone(),
        })
    }

    /// The stanzas came back, and are not in flight by that way any more.
    #[must_use]
    pub fn back(self) -> Self {
        match self.told.as_deref() {
            Some(Told {
                who: Who::InFlight { .. },
                next,
            }) => Self {
                told: next.clone(),
                held: self.held,
            },
            _ => self,
        }
    }

    /// One that stands for all of these; the first says when they were read.
    pub fn of_all(mut permits: Vec<Self>) -> Option<Self> {
        let last = permits.pop()?;
        if permits.is_empty() {
            return Some(last);
        }
        Some(last.tell(Who::Others(permits)))
    }

    fn numbered(
        self,
        settlements: &Arc<Settlements>,
        numbers: Range<u64>,
        is_awaited: bool,
    ) -> Self {
        let settlements = Arc::clone(settlements);
        self.tell(Who::Numbered(Numbered {
            settlements,
            numbers,
            is_awaited,
        }))
    }

    fn tell(self, who: Who) -> Self {
        let next = self.told;
        Self {
            held: self.held,
            told: Some(Arc::new(Told { who, next })),
        }
    }
}

// === impl InFlight ===

impl InFlight {
    /// Whether nothing is in flight by this way.
    pub fn is_over(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// For whoever only looks.
    pub fn settling(&self) -> Settling {
        Settling(Arc::downgrade(&self.0))
    }
}

// === impl Settling ===

impl Settling {
    /// Whether nothing is in flight by that way, and nothing will be.
    pub fn is_over(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl Drop for Numbered {
    fn drop(&mut self) {
        self.settlements.settle(self.numbers.clone());
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let (credit, load) = (&self.credit, self.load);
        let stanzas = credit.stanzas.fetch_sub(load.stanzas, Ordering::AcqRel);
        let bytes = credit.bytes.fetch_sub(load.bytes, Ordering::AcqRel);
        if stanzas >= credit.limit.stanzas || bytes >= credit.limit.bytes {
            credit.waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[expect(
        clippy::disallowed_methods,
        reason = "any moment will do, and nothing waits"
    )]
    fn take(credit: &Arc<Credit>, load: Load) -> Permit {
        credit.take(load, Instant::now())
    }

    /// The first numbers of the ranges that were settled since the last question.
    fn settled(settlements: &Settlements) -> Option<Vec<u64>> {
        let ranges = settlements.next().now_or_never()?;
        Some(ranges.into_iter().map(|range| range.start).collect())
    }

    const fn load(stanzas: usize, bytes: usize) -> Load {
        Load { stanzas, bytes }
    }

    #[test]
    fn few_large_stanzas_use_up_credit_as_many_small_ones_do() {
        let credit = Credit::new(load(10, 1_000));
        let waker = futures_util::task::noop_waker();
        let large = take(&credit, load(1, 1_000));
        assert!(!credit.available(&waker));
        drop(large);
        assert!(credit.available(&waker));
        assert_eq!(credit.in_flight(), load(0, 0));
    }

    #[test]
    fn credit_returns_when_the_last_clone_is_dropped() {
        let credit = Credit::new(load(2, 1_000));
        let waker = futures_util::task::noop_waker();
        let permit = take(&credit, load(3, 300));
        let copy = permit.clone();
        assert!(!credit.available(&waker));
        drop(permit);
        assert!(!credit.available(&waker));
        drop(copy);
        assert!(credit.available(&waker));
    }

    #[test]
    fn a_letter_is_awaited_only_if_it_was_where_it_comes_from() {
        let credit = Credit::new(load(10, 1_000));
        let settlements = Settlements::new();
        for is_awaited in [false, true] {
            let permit = take(&credit, load(0, 0)).of_letter(&settlements, 7, is_awaited);
            assert_eq!(permit.is_awaited(), is_awaited);
            drop(permit);
            assert_eq!(settled(&settlements), Some(vec![7]));
        }
    }

    #[test]
    fn what_came_back_is_not_in_flight_by_that_way_and_still_not_settled() {
        let credit = Credit::new(load(10, 1_000));
        let (settlements, way) = (Settlements::new(), InFlight::default());
        let permit = take(&credit, load(1, 1)).settling(&settlements, 7..8);
        let permit = permit.by(&way);
        assert!(!way.is_over() && permit.is_awaited());
        let permit = permit.back();
        assert!(way.is_over() && permit.is_awaited());
        assert_eq!(settled(&settlements), None);
        let all = Permit::of_all(vec![permit, take(&credit, load(1, 1))]);
        assert!(all.as_ref().is_some_and(Permit::is_awaited));
        drop(all);
        assert_eq!(settled(&settlements), Some(vec![7]));
        assert_eq!(credit.in_flight(), load(0, 0));
    }

    #[test]
    fn numbers_are_settled_when_the_last_clone_is_dropped() {
        let credit = Credit::new(load(10, 1_000));
        let settlements = Settlements::new();
        drop(take(&credit, load(3, 300)).settling(&settlements, 1..4));
        let permit = take(&credit, load(3, 300)).settling(&settlements, 4..7);
        let copy = permit.clone();
        drop(permit);
        assert_eq!(settled(&settlements), Some(vec![1]));
        drop(copy);
        assert_eq!(settled(&settlements), Some(vec![4]));
        assert_eq!(settled(&settlements), None);
    }
}
