//! When to order a certificate and when to fetch renewal information. All times are seconds since the Unix epoch.

use std::ops::Range;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The delay after a failed order starts at `FIRST_RETRY` and doubles up to `MAX_RETRY`.
const FIRST_RETRY: u64 = 5 * MINUTE;
const MAX_RETRY: u64 = DAY;

/// Upper limit for the CA's `Retry-After` delay. Let's Encrypt counts its certificate rate limits
/// per week, so no longer wait is needed.
const MAX_RETRY_AFTER: u64 = 7 * DAY;

/// How often renewal information is fetched (RFC 9773 §4.3).
const INFO_INTERVAL: u64 = 6 * HOUR;

/// The next action of the certificate renewal task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextRenewalAction {
    Order,
    FetchInfo,
    Wait { seconds: u64 },
}

#[derive(Debug, Default)]
pub(super) struct RenewalSchedule {
    /// When the certificate is due for renewal; 0 if there is no certificate.
    renew_at: u64,
    /// The earliest time for the next ACME certificate order, in Unix seconds.
    not_before: u64,
    next_info: u64,
    failures: u32,
}

// === impl RenewalSchedule ===

impl RenewalSchedule {
    pub(super) fn renew_at(&self) -> u64 {
        self.renew_at
    }

    /// Sets the renewal time after the certificate's DNS names have changed. The back-off after a failed order still
    /// applies.
    pub(super) fn set_due(&mut self, renew_at: u64) {
        self.renew_at = renew_at;
    }

    pub(super) fn next(&self, now: u64) -> NextRenewalAction {
        let until = if now >= self.renew_at {
            self.not_before
        } else {
            self.renew_at.min(self.next_info)
        };
        match until.saturating_sub(now) {
            0 if now >= self.renew_at => NextRenewalAction::Order,
            0 => NextRenewalAction::FetchInfo,
            seconds => NextRenewalAction::Wait { seconds },
        }
    }

    /// Schedules the renewal of a newly issued certificate, counting its lifetime from `now`. The
    /// certificate's own dates are not used: with a wrong system clock, every new certificate could
    /// seem due for renewal, and orders would never stop.
    pub(super) fn record_issued(&mut self, now: u64, lifetime: u64) {
        *self = Self {
            renew_at: now + lifetime / 3 * 2,
            not_before: now + MINUTE,
            next_info: now + INFO_INTERVAL,
            failures: 0,
        };
    }

    /// Records a failed order, and returns the seconds until the next attempt.
    pub(super) fn record_failure(&mut self, now: u64, retry_after: Option<u64>) -> u64 {
        let backoff = FIRST_RETRY.saturating_mul(2_u64.saturating_pow(self.failures));
        let asked = retry_after.unwrap_or(0).min(MAX_RETRY_AFTER);
        let delay = backoff.min(MAX_RETRY).max(asked);
        self.failures = self.failures.saturating_add(1);
        self.not_before = now + delay;
        delay
    }

    /// Moves the certificate's renewal to a random time in the window that the CA suggests, if any (RFC 9773 §4.2).
    ///
    /// The renewal is never postponed: the default, after two thirds of the lifetime, is always safe.
    pub(super) fn apply_renewal_info(&mut self, now: u64, window: Option<Range<u64>>, random: u64) {
        self.next_info = now + INFO_INTERVAL;
        if let Some(window) = window.filter(|window| self.renew_at > window.end) {
            self.renew_at = window.start + random % (window.end - window.start).max(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1000 * DAY;

    /// Simulates the renewal schedule for `days`, and returns the time of each certificate order in seconds since the
    /// start.
    fn orders(
        days: u64,
        order: impl Fn(&mut RenewalSchedule, u64),
        window: impl Fn(u64) -> Option<Range<u64>>,
    ) -> Vec<u64> {
        let (mut schedule, mut now, mut orders) = (RenewalSchedule::default(), START, Vec::new());
        while now < START + days * DAY {
            match schedule.next(now) {
                NextRenewalAction::Order => {
                    orders.push(now - START);
                    order(&mut schedule, now);
                }
                NextRenewalAction::FetchInfo => schedule.apply_renewal_info(now, window(now), 7),
                NextRenewalAction::Wait { seconds } => now += seconds,
            }
        }
        orders
    }

    fn issue(schedule: &mut RenewalSchedule, now: u64) {
        schedule.record_issued(now, 90 * DAY);
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
        assert_eq!(orders(130, issue, |_| None), [0, 60 * DAY, 120 * DAY]);
    }

    #[test]
    fn failures_back_off_to_one_order_a_day() {
        let times = orders(
            30,
            |schedule, now| _ = schedule.record_failure(now, None),
            |_| None,
        );
        assert_eq!(times[..5], [0, 5, 15, 35, 75].map(|it| it * MINUTE));
        assert_eq!(times[times.len() - 1] - times[times.len() - 2], DAY);
    }

    #[test]
    fn retry_after_only_lengthens_the_delay() {
        let delay = |asked| RenewalSchedule::default().record_failure(START, Some(asked));
        assert_eq!(
            [1, 2 * DAY, u64::MAX].map(delay),
            [FIRST_RETRY, 2 * DAY, 7 * DAY]
        );
    }

    #[test]
    fn a_revoked_certificate_is_replaced_at_the_next_check_rfc9773_s4_2() {
        let revoked = |now| (now == START + 10 * DAY).then_some(now - HOUR..now);
        assert_eq!(orders(20, issue, revoked), [0, 10 * DAY]);
        let early = |_| Some(START + 30 * DAY..START + 31 * DAY);
        assert_eq!(orders(31, issue, early)[..2], [0, 30 * DAY + 7]);
    }

    #[test]
    fn no_answer_of_an_authority_causes_a_tight_loop() {
        assert_eq!(orders(1, issue, |_| Some(0..1)).len(), 4);
        let expired = orders(1, |schedule, now| schedule.record_issued(now, 0), |_| None);
        assert_eq!(expired[..2], [0, MINUTE]);
    }
}
