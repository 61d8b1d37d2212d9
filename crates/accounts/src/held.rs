//! What is for a room or another server while a node falls: it waits until what that node had for them is on its way again, so that
//! nothing overtakes it.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_delivery::ForService;

/// How many stanzas may wait.
pub(crate) const MOST: usize = 100_000;

/// What becomes of a stanza.
#[derive(Debug)]
pub(crate) enum Kept {
    /// It may go on.
    Passes(ForService),
    Waits,
    /// Too many wait.
    Refused(ForService),
}

/// The stanzas that wait, in order.
#[derive(Debug, Default)]
pub(crate) struct Held {
    is_any: AtomicBool,
    waiting: Mutex<Vec<ForService>>,
}

// === impl Held ===

impl Held {
    /// Keeps a stanza while a node falls, and as long as others wait.
    pub(crate) fn keep(&self, outward: ForService, is_falling: impl Fn() -> bool) -> Kept {
        let passes = || !self.is_any.load(Ordering::Acquire) && !is_falling();
        if passes() {
            return Kept::Passes(outward);
        }
        let mut waiting = self.waiting.lock();
        if passes() {
            return Kept::Passes(outward);
        }
        if waiting.len() >= MOST {
            return Kept::Refused(outward);
        }
        self.is_any.store(true, Ordering::Release);
        waiting.push(outward);
        Kept::Waits
    }

    /// What waits. New ones wait behind it until there is nothing left.
    pub(crate) fn take(&self) -> Vec<ForService> {
        let mut waiting = self.waiting.lock();
        let taken = std::mem::take(&mut *waiting);
        self.is_any.store(!taken.is_empty(), Ordering::Release);
        taken
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{MessageType, Stanza};

    use super::*;

    fn message(id: &str) -> ForService {
        ForService {
            stanza: Stanza::message(MessageType::Chat).with_id(id),
            permit: None,
            ingress: None,
        }
    }

    #[test]
    fn nothing_overtakes_what_waits() {
        let held = Held::default();
        let passes = |kept| matches!(kept, Kept::Passes(_));
        assert!(passes(held.keep(message("1"), || false)));
        assert!(!passes(held.keep(message("2"), || true)));
        assert!(!passes(held.keep(message("3"), || false)), "behind 2");
        assert_eq!(held.take().len(), 2);
        assert!(
            !passes(held.keep(message("4"), || false)),
            "2 and 3 are still on their way"
        );
        assert_eq!(held.take().len(), 1);
        assert!(held.take().is_empty());
        assert!(passes(held.keep(message("5"), || false)));
    }
}
