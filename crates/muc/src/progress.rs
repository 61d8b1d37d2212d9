//! Tracks up to which room time everything that a room has sent is settled. The next home resends only what is newer.

use std::collections::VecDeque;

use rookery_delivery::InFlight;

/// With more unsettled periods than this, the current one is extended.
const MAX_PERIODS: usize = 8;

/// The progress of one home's fan-out.
#[derive(Debug)]
pub(crate) struct FanOutProgress {
    /// Tracks the stanzas sent in the current period.
    current: InFlight,
    /// The room time of the last input whose effects were sent.
    sent_until: u64,
    /// Earlier periods that are not settled, each with its end.
    periods: VecDeque<(u64, InFlight)>,
    settled_until: u64,
}

// === impl FanOutProgress ===

impl FanOutProgress {
    pub(crate) fn new(settled_until: u64) -> Self {
        Self {
            current: InFlight::default(),
            sent_until: settled_until,
            periods: VecDeque::new(),
            settled_until,
        }
    }

    /// The effects of an input are being sent, and must be counted in the result. `time` is that of a stanza.
    pub(crate) fn send(&mut self, time: Option<u64>) -> &InFlight {
        self.sent_until = time.unwrap_or(self.sent_until);
        &self.current
    }

    pub(crate) fn sent_until(&self) -> u64 {
        self.sent_until
    }

    /// Ends the current period, and returns the room time up to which everything is settled.
    pub(crate) fn settled_until(&mut self) -> u64 {
        if self.periods.len() < MAX_PERIODS {
            let period = (self.sent_until, std::mem::take(&mut self.current));
            self.periods.push_back(period);
        }
        while let Some((until, in_flight)) = self.periods.front()
            && in_flight.is_over()
        {
            self.settled_until = *until;
            self.periods.pop_front();
        }
        self.settled_until
    }

    /// Whether everything sent is settled.
    pub(crate) fn is_settled(&mut self) -> bool {
        self.settled_until() == self.sent_until && self.periods.is_empty() && self.current.is_over()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_recipient_holds_back_all_later_periods() {
        let mut progress = FanOutProgress::new(10);
        let slow = progress.send(Some(11)).clone();
        for time in 12..40 {
            progress.send(Some(time));
            assert_eq!(progress.settled_until(), 10);
        }
        assert!(!progress.is_settled() && progress.periods.len() == MAX_PERIODS);
        drop(slow);
        assert!(progress.settled_until() > 11);
        assert!(progress.is_settled() && progress.settled_until() == 39);
    }

    #[test]
    fn effects_without_a_time_are_waited_for_too() {
        let mut progress = FanOutProgress::new(10);
        let sent = progress.send(None).clone();
        assert!(!progress.is_settled());
        drop(sent);
        assert!(progress.is_settled());
    }
}
