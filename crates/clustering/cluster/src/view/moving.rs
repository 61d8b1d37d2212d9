//! Moves many sessions off this node, as fast as their clients resume. Used by stop, drain and rebalance.
//!
//! A move disconnects the client, and ends when the node on which it resumes has fetched the session. Only a window of
//! moves runs at once, so busy nodes slow the disconnections down instead of keeping clients waiting.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rookery_delivery::{LocalSessions, NodeId, SessionMoveError, SessionMoveReason};
use rookery_stanza::BareJid;
use tokio::time::{Instant, sleep_until};

/// Bounds of the number of unfinished moves, unless the deadline needs more.
const MIN_WINDOW: usize = 25;
const MAX_WINDOW: usize = 200;

/// A move that takes longer is slow.
const TARGET: Duration = Duration::from_millis(700);

/// This many slow moves in a row mean a busy cluster. Fewer are put down to the clients.
const SLOW_STREAK: usize = 4;

/// Bounds of the time for which a session waits for its client before it moves without it.
const MIN_CLIENT_TIMEOUT: Duration = Duration::from_millis(400);
const MAX_CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// That time before any move has finished.
const INITIAL_CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Moves start in batches at this interval, so that they share Raft entries and store transactions.
const TICK: Duration = Duration::from_millis(25);

/// Limits on the speed of a series of moves.
#[derive(Clone, Copy, Debug)]
pub(super) struct MovePace {
    /// Minimum average interval between two moves.
    pub(super) pause: Duration,
    /// When all moves must have started. Overrides `pause` and the window.
    pub(super) deadline: Option<Instant>,
}

/// Congestion control for moves, from the times of finished ones.
#[derive(Debug)]
struct MoveWindow {
    /// Twice the size: steps of a half overshoot less.
    halves: usize,
    slow_streak: usize,
    /// Stays well above the slowest recent move, and decays while clients stay away.
    client_timeout: Duration,
}

impl MoveWindow {
    const INITIAL: Self = Self {
        halves: MIN_WINDOW * 2,
        slow_streak: 0,
        client_timeout: INITIAL_CLIENT_TIMEOUT,
    };

    fn size(&self) -> usize {
        self.halves / 2
    }

    /// Records a finished move. An expired `timeout` does not count, because an absent client causes no load.
    fn record(&mut self, took: Duration, timeout: Duration) {
        let work = took.checked_sub(timeout).unwrap_or(took);
        let wanted = (work * 3).max(self.client_timeout * 255 / 256);
        self.client_timeout = wanted.clamp(MIN_CLIENT_TIMEOUT, MAX_CLIENT_TIMEOUT);
        if work <= TARGET {
            self.slow_streak = 0;
            self.halves = (self.halves + 1).min(MAX_WINDOW * 2);
        } else {
            self.slow_streak += 1;
            if self.slow_streak >= SLOW_STREAK {
                self.halves = (self.halves - 1).max(MIN_WINDOW * 2);
            }
        }
    }
}

/// Tries once to move each of `streams`, and reports each result to `finished`.
///
/// `next_target` names the node that gets a session whose client does not resume in time. Once it returns `None`, no
/// further move starts.
pub(super) async fn move_sessions(
    local_sessions: &dyn LocalSessions,
    streams: Vec<(BareJid, Box<str>)>,
    pace: MovePace,
    mut next_target: impl FnMut() -> Option<NodeId>,
    mut finished: impl FnMut(Result<(), SessionMoveError>),
) {
    let per_tick = TICK.as_nanos().div_ceil(pace.pause.as_nanos().max(1));
    let per_tick = u16::try_from(per_tick).unwrap_or(u16::MAX);
    let (tick, mut due) = (pace.pause * per_tick.into(), Instant::now());
    let (mut streams, mut under_way) = (streams.into_iter(), FuturesUnordered::new());
    let mut window = MoveWindow::INITIAL;
    loop {
        tokio::select! {
            biased;
            Some((result, took, waited)) = under_way.next() => {
                window.record(took, waited);
                finished(result);
            }
            () = sleep_until(due), if streams.len() > 0 => {
                let now = Instant::now();
                due = (due + tick).max(now);
                let left = pace.deadline.map(|it| it.saturating_duration_since(now));
                let needed = left.map_or(0, |left| batch_for_deadline(streams.len(), left, tick));
                let room = window.size().saturating_sub(under_way.len()).min(per_tick.into());
                let wait = left.unwrap_or(Duration::MAX).min(window.client_timeout);
                for _ in 0..room.max(needed) {
                    let Some(((account, stream), to)) = streams.next().zip(next_target()) else {
                        streams = Vec::new().into_iter();
                        break;
                    };
                    let why = SessionMoveReason::Offered(wait);
                    let moved = local_sessions.hand_over(&account, &stream, to, why);
                    under_way.push(moved.map(move |result| (result, now.elapsed(), wait)));
                }
            }
            else => return,
        }
    }
}

/// How many of the `waiting` moves must start in this tick. Rounds down, so that a distant deadline forces none.
fn batch_for_deadline(waiting: usize, time_left: Duration, tick: Duration) -> usize {
    let ticks = time_left.as_nanos() / tick.as_nanos().max(1);
    waiting / usize::try_from(ticks).unwrap_or(usize::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use parking_lot::Mutex;
    use rookery_delivery::{MovedOrRestoredSession, SessionKey};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const FAST: Duration = Duration::from_micros(250);

    /// Clients of a cluster that resumes `capacity` of them a second, in order. With 0, they never resume.
    #[derive(Debug)]
    struct Clients {
        capacity: u32,
        busy_until: Mutex<Instant>,
        longest_away: Mutex<Duration>,
    }

    impl LocalSessions for Clients {
        fn streams(&self, _: Duration) -> Vec<(BareJid, Box<str>)> {
            Vec::new()
        }

        fn hand_over(
            &self,
            _: &BareJid,
            _: &str,
            _: NodeId,
            why: SessionMoveReason,
        ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
            let SessionMoveReason::Offered(mut wait) = why else {
                panic!("{why:?}");
            };
            let now = Instant::now();
            if let Some(work) = SECOND.checked_div(self.capacity) {
                let (mut busy, mut away) = (self.busy_until.lock(), self.longest_away.lock());
                *busy = now.max(*busy) + work;
                *away = (*busy - now).max(*away);
                wait = wait.min(*busy - now);
            }
            sleep_until(now + wait).map(Ok).boxed()
        }

        fn restore(&self, _: &SessionKey, _: &[u8]) -> Option<MovedOrRestoredSession> {
            None
        }
    }

    /// Returns the total time, and the longest time for which a client was away.
    async fn run(sessions: u32, capacity: u32, pause: Duration, seconds: u32) -> [Duration; 2] {
        let (began, mut moved) = (Instant::now(), 0);
        let clients = Clients {
            capacity,
            busy_until: began.into(),
            longest_away: Mutex::default(),
        };
        let stream = (BareJid::parse("juliet@capulet.example").unwrap(), "".into());
        let streams = vec![stream; sessions as usize];
        let deadline = Some(began + SECOND * seconds);
        let pace = MovePace { pause, deadline };
        move_sessions(&clients, streams, pace, || Some(NodeId(1)), |_| moved += 1).await;
        assert_eq!(moved, sessions);
        [began.elapsed(), clients.longest_away.into_inner()]
    }

    #[tokio::test(start_paused = true)]
    async fn the_rate_follows_the_resumptions() {
        for (sessions, capacity) in [(6000, 50), (6000, 500), (18_000, 500), (18_000, 3000)] {
            let [total, away] = run(sessions, capacity, FAST, 240).await;
            assert!(total < SECOND * sessions / capacity + SECOND, "{total:?}");
            assert!(away < SECOND * 2, "{away:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sessions_whose_clients_stay_away_move_at_over_350_a_second() {
        let [total, _] = run(6000, 0, FAST, 240).await;
        assert!(total < SECOND * 17, "{total:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_overrides_the_window() {
        for (sessions, capacity) in [(1, 0), (999, 1), (20_000, 0), (20_000, 500)] {
            let [total, _] = run(sessions, capacity, FAST, 2).await;
            assert!(total <= SECOND * 2 + TICK, "{total:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_limits_the_rate() {
        for rate in [1, 50, 1000] {
            let [total, _] = run(rate * 10, 5000, SECOND / rate, 1000).await;
            assert!((SECOND * 9..=SECOND * 10).contains(&total), "{total:?}");
        }
    }
}
