//! Message delivery tests on three nodes, one of which crashes, freezes, is partitioned or is upgraded. That node's
//! clients fail over to the others.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::path::Path;
use std::time::Duration;

use futures_util::future::{join, join_all};
use rookery_testkit::{
    ClientError, Cluster, NamespacedTestNetwork, Postgres, Server, ServerOptions, SharedStore,
    previous_release,
};
use tokio::time::{Instant, sleep};

use super::pair::PairLedger;
use super::progress::{EventCounter, SeededRng};
use super::recipient::{RecipientKind, receive_messages, receive_rest};
use super::sender::send;
use super::{LedgerPlan, Round, assert_complete, env_number, recipient_name, sender_name};

/// Time allowed for the other nodes to take over from an unresponsive node, even on a busy machine.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Time allowed for the other nodes to take over from a crashed node.
const CRASH_FAILOVER: Duration = Duration::from_secs(10);

/// Minimum duration of normal traffic before and after the fault.
const STEADY_PERIOD: Duration = Duration::from_secs(3);

/// Minimum number of messages that are acknowledged before the fault, and again after it.
const STEADY_MESSAGES: u64 = 300;

/// Pause between two node restarts in a rollout.
const ROLLOUT_PAUSE: Duration = Duration::from_secs(1);

/// The kinds of recipient that use stream management.
const MANAGED_KINDS: [RecipientKind; 3] = [
    RecipientKind::Resuming,
    RecipientKind::Late,
    RecipientKind::NeverAcks,
];

/// The fault to inject into a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeFault {
    /// The node crashes and is not restarted.
    Crash,
    /// The process is suspended for this many seconds.
    Freeze(u64),
    /// The node is partitioned from the other nodes, and optionally from the store.
    Partition { seconds: u64, from_store: bool },
    /// Rolling restart: each node in turn shuts down gracefully and restarts on its data.
    Restart,
    /// The nodes start on the previous release, are upgraded in turn, and are then rolled back in turn.
    Upgrade,
    /// The PostgreSQL primary is killed, and its synchronous standby is promoted.
    DatabaseFailover,
}

// === impl NodeFault ===

impl NodeFault {
    /// Injects the fault and waits until it is over. Returns a database server that must keep running, if it has
    /// started one.
    async fn inject(self, cluster: &Cluster, node: usize, round: &Round<'_>) -> Option<Postgres> {
        let (begin, mut new_standby) = (Instant::now(), None);
        let server = &cluster.nodes[node];
        // A load balancer would stop routing to a node that is not ready.
        round.excluded.set(Some(node));
        match self {
            Self::Crash => {
                server.signal("KILL").unwrap();
                sleep(CRASH_FAILOVER).await;
            }
            Self::Freeze(seconds) => {
                server.signal("STOP").unwrap();
                sleep(Duration::from_secs(seconds)).await;
                server.signal("CONT").unwrap();
            }
            Self::Partition {
                seconds,
                from_store,
            } => {
                let network = cluster.network.as_ref().unwrap();
                network.cut_off(node, from_store).unwrap();
                sleep(Duration::from_secs(seconds)).await;
                network.rejoin(node, from_store).unwrap();
            }
            Self::DatabaseFailover => {
                round.excluded.set(None);
                let SharedStore::ReplicatedPostgres(primary, standby) = &cluster.store else {
                    panic!("the store has no standby");
                };
                primary.signal("KILL").unwrap();
                sleep(Duration::from_secs(2)).await;
                standby.promote().unwrap();
                // Writes are refused until the new primary has a standby of its own.
                new_standby = Some(standby.add_synchronous_standby().unwrap());
                sleep(STEADY_PERIOD).await;
            }
            Self::Restart => roll(cluster, None, round).await,
            Self::Upgrade => {
                roll(cluster, None, round).await;
                roll(cluster, Some(&previous_release().unwrap()), round).await;
            }
        }
        println!("{self:?} of node {node} took {:?}", begin.elapsed());
        new_standby
    }

    /// Starts three nodes on the store that the fault needs, and waits until all are voters.
    async fn cluster(self, options: ServerOptions) -> Cluster {
        let is_partition = matches!(self, Self::Partition { .. });
        let network = is_partition.then(|| NamespacedTestNetwork::new().unwrap());
        let cluster = if self == NodeFault::DatabaseFailover {
            let store = SharedStore::replicated_postgres().unwrap();
            Cluster::start_on(store, network, 3, options).await.unwrap()
        } else {
            Cluster::start_in(network, 3, options).await.unwrap()
        };
        for node in &cluster.nodes {
            let voters = "rookery_raft_members{role=\"voter\"}";
            node.until_metric(voters, 3.0).await.unwrap();
        }
        cluster
    }

    /// Whether the fault lasts long enough for the other nodes to take over.
    fn is_long(self) -> bool {
        match self {
            Self::Crash => true,
            Self::Restart | Self::Upgrade | Self::DatabaseFailover => false,
            Self::Freeze(seconds) | Self::Partition { seconds, .. } => seconds > 10,
        }
    }
}

/// The version that a node reports in its metrics.
async fn version(server: &Server) -> String {
    let (_, metrics) = server.get("/metrics").await.unwrap();
    let (_, info) = metrics.split_once("\nrookery_build_info{").unwrap();
    let labels = info.split_once('}').unwrap().0;
    let version = labels.split(',').find_map(|it| it.strip_prefix("version="));
    version.unwrap().trim_matches('"').to_owned()
}

/// Restarts the nodes in turn with this binary (by default this workspace's), as a `StatefulSet` does.
async fn roll(cluster: &Cluster, program: Option<&Path>, round: &Round<'_>) {
    for (node, server) in cluster.nodes.iter().enumerate().rev() {
        let begin = Instant::now();
        round.excluded.set(Some(node));
        server.replace(program).await.unwrap();
        round.excluded.set(None);
        let version = version(server).await;
        println!("node {node} runs {version} after {:?}", begin.elapsed());
        assert_eq!(
            version == env!("CARGO_PKG_VERSION"),
            program.is_none(),
            "{version}"
        );
        sleep(ROLLOUT_PAUSE).await;
    }
}

/// Reruns a client forever, with a short pause after each lost connection.
async fn retry<F: Future<Output = Result<(), ClientError>>>(act: impl Fn(u64) -> F) {
    for attempt in 0.. {
        drop(act(attempt).await);
        sleep(Duration::from_millis(200)).await;
    }
}

/// Waits for `STEADY_PERIOD`, and until `STEADY_MESSAGES` more messages are acknowledged. Panics if traffic stalls.
async fn steady_traffic(ledgers: &[RefCell<PairLedger>], cluster: &Cluster) {
    let acknowledged = || -> u64 { ledgers.iter().map(|pair| pair.borrow().counts()[0]).sum() };
    let goal = acknowledged() + STEADY_MESSAGES;
    sleep(STEADY_PERIOD).await;
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    while acknowledged() < goal {
        let (missing, log) = (goal - acknowledged(), || cluster.nodes[1].log());
        assert!(
            Instant::now() < deadline,
            "{missing} messages short\n{}",
            log()
        );
        sleep(Duration::from_millis(100)).await;
    }
}

/// Injects a fault while clients use all nodes, and asserts that every acknowledged message is delivered.
async fn survives(fault: NodeFault, node: usize) {
    let pairs = env_number("LEDGER_CLIENTS", 60) / 2;
    let names = |index| [sender_name(index), recipient_name(index)];
    let options = ServerOptions {
        accounts: (0..pairs).flat_map(names).collect(),
        // Raise the offline message limit: clients of a frozen node stay offline for long, and
        // messages beyond the limit would only be archived.
        extra: "[auth]\niterations = 4096\n[router]\noffline_messages = 100000\n".to_owned(),
        program: (fault == NodeFault::Upgrade).then(|| previous_release().unwrap()),
        ..ServerOptions::default()
    };
    let cluster = fault.cluster(options).await;
    let round = Round {
        servers: cluster.nodes.iter().collect(),
        next: Cell::new(0),
        excluded: Cell::new(None),
        trust: cluster.nodes[0].trust(&[]).unwrap(),
        progress: EventCounter::after(u64::MAX),
        refused: EventCounter::after(u64::MAX),
        resumed: EventCounter::after(u64::MAX),
        // All recipients use stream management: without it, messages in flight at the end of the test are lost.
        kind: |index| MANAGED_KINDS[index % 3],
        is_plain_sender: LedgerPlan::default().is_plain_sender,
        cut_every: 30,
        absence: pairs as u64,
    };
    let ledgers = vec![RefCell::<PairLedger>::default(); pairs];
    let clients = ledgers.iter().enumerate().map(async |(index, pair)| {
        let rng = |attempt: u64| SeededRng((index as u64) << 32 | attempt << 1);
        let sending = retry(|attempt| send(&round, index, pair, rng(attempt)));
        let receiving = retry(|attempt| receive_messages(&round, index, pair, rng(attempt + 1)));
        join(sending, receiving).await;
    });
    let scenario = async {
        steady_traffic(&ledgers, &cluster).await;
        let standby = fault.inject(&cluster, node, &round).await;
        if !fault.is_long() {
            round.excluded.set(None);
        }
        steady_traffic(&ledgers, &cluster).await;
        standby
    };
    let _standby = tokio::select! {
        _ = join_all(clients) => pending().await,
        standby = scenario => standby,
    };
    let rest = ledgers.iter().enumerate();
    let rest = join_all(rest.map(|(index, pair)| receive_rest(&round, index, pair)));
    let others: Vec<&Server> = cluster.nodes.iter().collect();
    let rest = tokio::time::timeout(FAILOVER_TIMEOUT, rest).await;
    assert!(rest.is_ok(), "{}", others[(node + 1) % 3].log());
    let ledgers: Vec<PairLedger> = ledgers.into_iter().map(RefCell::into_inner).collect();
    assert_complete(&ledgers);
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_the_loss_of_a_follower() {
    survives(NodeFault::Crash, 2).await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_the_loss_of_the_leader() {
    survives(NodeFault::Crash, 0).await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_a_short_leader_freeze() {
    survives(NodeFault::Freeze(5), 0).await;
}

/// Set `LEDGER_FREEZE=60` for a longer freeze.
#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_a_long_leader_freeze() {
    survives(NodeFault::Freeze(env_number("LEDGER_FREEZE", 20) as u64), 0).await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_a_leader_partitioned_from_its_peers() {
    let (seconds, from_store) = (20, false);
    survives(
        NodeFault::Partition {
            seconds,
            from_store,
        },
        0,
    )
    .await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_a_leader_partitioned_from_peers_and_store() {
    let (seconds, from_store) = (20, true);
    survives(
        NodeFault::Partition {
            seconds,
            from_store,
        },
        0,
    )
    .await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_a_postgresql_failover() {
    survives(NodeFault::DatabaseFailover, 0).await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn acknowledged_messages_survive_a_rolling_restart() {
    survives(NodeFault::Restart, 0).await;
}

#[tokio::test]
#[ignore = "upgrade tier"]
async fn acknowledged_messages_survive_a_rolling_upgrade_and_its_rollback() {
    survives(NodeFault::Upgrade, 0).await;
}
