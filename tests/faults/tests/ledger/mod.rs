//! Every message that the server acknowledged (XEP-0198 §4) reaches its recipient despite server and connection
//! failures: once, in order, and with a stable id (XEP-0359).
//!
//! Senders send numbered messages and record which were acknowledged. Recipients acknowledge occasionally, late
//! or never; connections are cut and streams resumed. The server is killed repeatedly, and restarts with only the
//! data that it synced. A control test on a disk that only pretends to sync shows that a loss would be detected.
//!
//! The default is 200 clients. Set `LEDGER_CLIENTS=400 LEDGER_ROUNDS=50` for more clients and more kills.

mod cluster;
mod pair;
mod progress;
mod recipient;
mod sender;

use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use futures_util::future::{join, join_all};
use rookery_testkit::{
    ClientError, PowerLossWritePolicy, Server, ServerOptions, SimulatedDisk, TestTlsConnector,
};

use pair::PairLedger;
use progress::{EventCounter, SeededRng};
use recipient::{RecipientKind, receive_messages, receive_rest};
use sender::send;

/// The faults and the client load of one message delivery test.
struct LedgerPlan {
    /// Number of sender and recipient pairs.
    pairs: usize,
    /// How many times the server is stopped and restarted.
    rounds: u64,
    /// Name of the signal that stops the server in each round.
    signal: &'static str,
    extra: &'static str,
    /// The disk that loses power after each round. Without one, the kernel keeps unsynced data.
    disk: Option<SimulatedDisk>,
    /// Whether the store is adopted after each round, because the server refuses one that has lost data.
    accepts_losses: bool,
    /// Whether the disk fills up in the middle of each round. In every second round it stays full until the kill.
    is_full_for_a_while: bool,
    /// Whether random unsynced sectors may survive a power loss.
    keeps_any: bool,
    kind: fn(usize) -> RecipientKind,
    /// Whether a pair's sender uses no stream management.
    is_plain_sender: fn(usize) -> bool,
    /// On average, a client breaks its connection once in this many sent bursts or received elements.
    cut_every: u64,
}

/// State shared by all clients between one start of the server and the next kill.
struct Round<'a> {
    /// The single server, or the nodes of a cluster.
    servers: Vec<&'a Server>,
    /// Round-robin index of the server for the next connection.
    next: Cell<usize>,
    /// Index of the node that gets no new connections.
    excluded: Cell<Option<usize>>,
    trust: TestTlsConnector,
    progress: EventCounter,
    /// Counts bounced messages.
    refused: EventCounter,
    /// Counts streams that were resumed.
    resumed: EventCounter,
    kind: fn(usize) -> RecipientKind,
    is_plain_sender: fn(usize) -> bool,
    cut_every: u64,
    /// How long a recipient that reconnects late stays offline, measured in increments of the `progress` counter.
    absence: u64,
}

// === impl LedgerPlan ===

impl LedgerPlan {
    /// A plan with half the default number of clients, for tests in which each message takes longer.
    fn small() -> Self {
        Self {
            pairs: clients() / 4,
            ..Self::default()
        }
    }
}

impl Default for LedgerPlan {
    fn default() -> Self {
        Self {
            pairs: clients() / 2,
            rounds: env_number("LEDGER_ROUNDS", 4) as u64,
            signal: "KILL",
            extra: "",
            disk: None,
            accepts_losses: false,
            is_full_for_a_while: false,
            keeps_any: true,
            kind: RecipientKind::of,
            is_plain_sender: |index| index % 10 == 9,
            cut_every: 100,
        }
    }
}

fn clients() -> usize {
    env_number("LEDGER_CLIENTS", 200)
}

#[expect(
    clippy::disallowed_methods,
    reason = "tests are configured through the environment"
)]
fn env_number(variable: &str, default: usize) -> usize {
    let number = std::env::var(variable).ok();
    number.map_or(default, |number| number.parse().unwrap())
}

fn sender_name(index: usize) -> String {
    format!("sender{index}")
}

fn recipient_name(index: usize) -> String {
    format!("friend{index}")
}

/// The bare JID of a pair's recipient.
fn recipient_jid(index: usize) -> String {
    format!("{}@localhost", recipient_name(index))
}

/// Runs all rounds, and returns each pair's ledger.
async fn play(plan: LedgerPlan) -> Vec<PairLedger> {
    let names = |index| [sender_name(index), recipient_name(index)];
    let environment = plan.disk.as_ref().map(SimulatedDisk::environment);
    let options = ServerOptions {
        accounts: (0..plan.pairs).flat_map(names).collect(),
        extra: format!("[auth]\niterations = 4096\n{}", plan.extra),
        environment: environment.unwrap_or_default(),
        data: plan.disk.as_ref().map(SimulatedDisk::seen),
        ..ServerOptions::default()
    };
    let mut server = Server::start(options).await.unwrap();
    let pairs = vec![RefCell::<PairLedger>::default(); plan.pairs];
    let seed = RandomState::new().hash_one("ledger");
    for number in 0..plan.rounds {
        let round = Round::new(&plan, &server, SeededRng(seed ^ number));
        round
            .play(&plan, number, &pairs, seed ^ (number << 32))
            .await;
        server.exited().await.unwrap();
        if let Some(disk) = &plan.disk {
            disk.set_full(false).unwrap();
            let survivors = match number % 2 {
                1 if plan.keeps_any => PowerLossWritePolicy::Any { seed: seed | 1 },
                _ => PowerLossWritePolicy::None,
            };
            disk.lose_power(survivors).unwrap();
        }
        if plan.accepts_losses {
            // The command refuses if the server has not noticed a loss, and the server then starts anyway.
            server.command(&["store", "adopt", "--yes"]).unwrap();
        }
        server.restart().await.unwrap();
    }
    let round = Round::new(&plan, &server, SeededRng(seed));
    let rest = |(index, pair)| receive_rest(&round, index, pair);
    join_all(pairs.iter().enumerate().map(rest)).await;
    pairs.into_iter().map(RefCell::into_inner).collect()
}

// === impl Round ===

impl<'a> Round<'a> {
    fn new(plan: &LedgerPlan, server: &'a Server, mut rng: SeededRng) -> Self {
        let pairs = plan.pairs as u64;
        Self {
            servers: vec![server],
            next: Cell::new(0),
            excluded: Cell::new(None),
            // Read the CA again in each round, because the development certificate does not survive
            // a power loss.
            trust: server.trust(&[]).unwrap(),
            progress: EventCounter::after(pairs * (5 + rng.below(10))),
            refused: EventCounter::after(pairs),
            resumed: EventCounter::after(1),
            kind: plan.kind,
            is_plain_sender: plan.is_plain_sender,
            cut_every: plan.cut_every,
            absence: pairs * 2,
        }
    }

    /// Picks the server for a new connection.
    fn server(&self) -> &'a Server {
        loop {
            let next = self.next.get() % self.servers.len();
            self.next.set(next + 1);
            if self.excluded.get() != Some(next) {
                return self.servers[next];
            }
        }
    }

    /// Runs all clients until the server is killed.
    async fn play(&self, plan: &LedgerPlan, number: u64, pairs: &[RefCell<PairLedger>], seed: u64) {
        let work = pairs.iter().enumerate().map(async |(index, pair)| {
            let seed = seed ^ ((index as u64) << 8);
            let sending = send(self, index, pair, SeededRng(seed));
            let receiving = receive_messages(self, index, pair, SeededRng(seed + 1));
            let (sending, receiving) = join(sending, receiving).await;
            self.assert_killed(index, sending);
            self.assert_killed(index, receiving);
        });
        let kill = async {
            self.resumed.wait_done().await;
            let filled = plan.disk.as_ref().filter(|_| plan.is_full_for_a_while);
            if let Some(disk) = filled {
                self.progress.wait_half().await;
                disk.set_full(true).unwrap();
                self.refused.wait_done().await;
                // In every second round the server is killed while the disk is full.
                if number.is_multiple_of(2) {
                    disk.set_full(false).unwrap();
                }
            }
            self.progress.wait_done().await;
            self.server().signal(plan.signal).unwrap();
        };
        join(join_all(work), kill).await;
    }

    /// Records a resumed stream.
    fn record_resumption(&self, pair: &RefCell<PairLedger>) {
        pair.borrow_mut().resumed += 1;
        self.resumed.increment();
    }

    /// Asserts that a client stopped only because the server was killed.
    fn assert_killed(&self, index: usize, end: Result<(), ClientError>) {
        let log = || self.server().log();
        assert!(self.progress.is_done(), "pair {index}: {end:?}\n{}", log());
    }
}

/// Asserts the delivery guarantee, and that the kills made at least one resumption fail.
fn assert_survived_kills(pairs: &[PairLedger]) {
    let (_, failed) = assert_complete(pairs);
    assert!(failed > 0, "no resumption was refused");
}

/// Asserts that every acknowledged message was delivered. Returns the counts of successful and failed resumptions.
fn assert_complete(pairs: &[PairLedger]) -> (u64, u64) {
    let sum = |of: fn(&PairLedger) -> u64| pairs.iter().map(of).sum::<u64>();
    let acknowledged = sum(|pair| pair.counts()[0]);
    let (resumed, failed) = (sum(|pair| pair.resumed), sum(|pair| pair.failed));
    println!(
        "{} clients: {acknowledged} messages acknowledged, {} refused, {} received, {} of them more than once; \
         {resumed} streams resumed, {failed} not",
        2 * pairs.len(),
        sum(|pair| pair.counts()[1]),
        sum(|pair| pair.counts()[2]),
        sum(|pair| pair.duplicates),
    );
    for (index, pair) in pairs.iter().enumerate() {
        let missing = pair.missing();
        assert!(missing.is_empty(), "pair {index} misses {missing:?}");
        assert!(
            pair.violations().is_empty(),
            "pair {index}: {:?}",
            pair.violations()
        );
    }
    assert!(acknowledged > 500, "only {acknowledged} acknowledged");
    assert!(resumed > 0, "no stream was resumed");
    (resumed, failed)
}

#[tokio::test]
#[ignore = "stress tier"]
async fn acknowledged_messages_survive_kill_9() {
    assert_survived_kills(&play(LedgerPlan::default()).await);
}

#[tokio::test]
#[ignore = "stress tier"]
async fn messages_and_streams_survive_a_graceful_restart() {
    let plan = LedgerPlan {
        signal: "TERM",
        ..LedgerPlan::default()
    };
    let (resumed, failed) = assert_complete(&play(plan).await);
    // Allow a few failed resumptions: a client that was cut off while enabling stream management
    // has no stream to resume.
    assert!(failed <= resumed / 20, "{failed} streams were not resumed");
}

#[tokio::test]
#[ignore = "stress tier"]
async fn acknowledged_messages_survive_power_loss() {
    let plan = LedgerPlan {
        disk: Some(SimulatedDisk::new().unwrap()),
        ..LedgerPlan::default()
    };
    assert_survived_kills(&play(plan).await);
}

#[tokio::test]
#[ignore = "stress tier"]
async fn acknowledged_messages_survive_power_loss_without_an_archive() {
    let plan = LedgerPlan {
        extra: "[archive]\nenabled = false\n",
        disk: Some(SimulatedDisk::new().unwrap()),
        ..LedgerPlan::small()
    };
    assert_survived_kills(&play(plan).await);
}

/// Without an archive and stream management, a message is stored only if its recipient does not take it.
#[tokio::test]
#[ignore = "stress tier"]
async fn unstored_messages_keep_their_order_when_the_recipient_logs_out() {
    let plan = LedgerPlan {
        extra: "[archive]\nenabled = false\n",
        disk: Some(SimulatedDisk::new().unwrap()),
        kind: |_| RecipientKind::Intermittent,
        is_plain_sender: |index| index % 4 != 0,
        cut_every: 8,
        ..LedgerPlan::small()
    };
    assert_survived_kills(&play(plan).await);
}

#[tokio::test]
#[ignore = "stress tier"]
async fn acknowledged_messages_survive_on_a_slow_disk() {
    let plan = LedgerPlan {
        disk: Some(
            SimulatedDisk::new()
                .unwrap()
                .slow(Duration::from_millis(50)),
        ),
        ..LedgerPlan::small()
    };
    assert_survived_kills(&play(plan).await);
}

#[tokio::test]
#[ignore = "stress tier"]
async fn acknowledged_messages_survive_a_temporarily_full_disk() {
    let plan = LedgerPlan {
        disk: Some(SimulatedDisk::new().unwrap()),
        is_full_for_a_while: true,
        ..LedgerPlan::small()
    };
    let pairs = play(plan).await;
    assert_survived_kills(&pairs);
    let refused: u64 = pairs.iter().map(|pair| pair.counts()[1]).sum();
    assert!(refused > 0, "nothing was refused, so the disk was not full");
}

#[tokio::test]
#[ignore = "stress tier"]
async fn acknowledged_messages_survive_frequent_disconnects() {
    let plan = LedgerPlan {
        disk: Some(SimulatedDisk::new().unwrap()),
        cut_every: 8,
        ..LedgerPlan::small()
    };
    assert_survived_kills(&play(plan).await);
}

#[tokio::test]
#[ignore = "stress tier"]
async fn acknowledged_messages_reach_recipients_that_never_acknowledge() {
    let plan = LedgerPlan {
        kind: |_| RecipientKind::NeverAcks,
        disk: Some(SimulatedDisk::new().unwrap()),
        ..LedgerPlan::small()
    };
    assert_survived_kills(&play(plan).await);
}

#[tokio::test]
#[ignore = "stress tier"]
async fn the_ledger_detects_message_loss_on_a_disk_that_does_not_sync() {
    let plan = LedgerPlan {
        rounds: 3,
        disk: Some(SimulatedDisk::new().unwrap().lying("messages")),
        accepts_losses: true,
        // Discard all unsynced writes: the server would reject a message log file of which only
        // random sectors survived.
        keeps_any: false,
        ..LedgerPlan::small()
    };
    let pairs = play(plan).await;
    let missing: usize = pairs.iter().map(|pair| pair.missing().len()).sum();
    assert!(missing > 0, "nothing was lost, so this test shows nothing");
}
