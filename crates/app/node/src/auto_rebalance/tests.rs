//! The policies of all nodes, with models of a round and of load balancers.

use std::time::Duration;

use rookery_routing::NodeProcessId;
use tokio::time::Instant;

use super::INTERVAL;
use super::policy::{Activity, Load, Observation, Policy, Round};

const WAIT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Node {
    policy: Policy,
    /// Each session's arrival and number of moves, oldest first.
    sessions: Vec<(Instant, u32)>,
    left: usize,
    rate: u32,
    tried: u64,
    activity: Option<Activity>,
}

struct Model {
    nodes: Vec<Node>,
    now: Instant,
    obstacle: Option<Activity>,
    random: u64,
}

/// Chooses a node from a random number and the client's last node.
type Balancer = fn(usize, usize) -> usize;

const RANDOM: Balancer = |random, _| random;

impl Model {
    fn new(sessions: &[usize], seed: u64) -> Self {
        let now = Instant::now();
        let node = |count: &usize| Node {
            sessions: vec![(now, 0); *count],
            ..Node::default()
        };
        Self {
            nodes: sessions.iter().map(node).collect(),
            now: now + INTERVAL,
            obstacle: None,
            random: seed,
        }
    }

    fn run(&mut self, minutes: u32, balancer: Balancer) {
        for _ in 0..minutes * 30 {
            for index in 0..self.nodes.len() {
                self.step(index, balancer);
            }
            self.now += INTERVAL;
        }
    }

    fn step(&mut self, index: usize, balancer: Balancer) {
        let (count, mean) = (self.nodes.len(), self.mean());
        let counts = self.nodes.iter().map(|it| it.sessions.len() as u64);
        let load = Load {
            own: NodeProcessId(u32::try_from(index).unwrap()),
            sessions: (0..).map(NodeProcessId).zip(counts).collect(),
        };
        let node = &mut self.nodes[index];
        let seen = Observation {
            load,
            obstacle: self.obstacle,
            is_moving: node.left > 0,
            tried: node.tried,
        };
        let (activity, round) = node.policy.step(&seen, WAIT, self.now);
        node.activity = Some(activity);
        if let Some(Round { age, rate }) = round {
            node.rate = rate;
            let old = node.sessions.partition_point(|it| self.now - it.0 >= age);
            node.left = old.min(node.sessions.len() - mean);
        } else if activity != Activity::Moving {
            node.left = 0;
        }
        let batch = node.left.min(2 * node.rate as usize);
        (node.left, node.tried) = (node.left - batch, node.tried + batch as u64);
        for (_, moves) in node.sessions.drain(..batch).collect::<Vec<_>>() {
            self.random = self
                .random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let to = balancer(usize::try_from(self.random >> 33).unwrap(), index) % count;
            self.nodes[to].sessions.push((self.now, moves + 1));
        }
    }

    fn mean(&self) -> usize {
        self.nodes.iter().map(|it| it.sessions.len()).sum::<usize>() / self.nodes.len()
    }

    fn is_even(&self) -> bool {
        let mean = self.mean();
        self.nodes
            .iter()
            .all(|it| it.sessions.len().abs_diff(mean) * 5 <= mean)
    }

    fn moves(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().flat_map(|it| &it.sessions).map(|it| it.1)
    }
}

#[test]
fn new_nodes_get_their_share_from_a_random_load_balancer() {
    let twelfth = [[1200; 11].as_slice(), &[0]].concat();
    for sessions in [
        &[90, 0, 0][..],
        &[80, 80, 80, 0, 0, 0],
        &[4000, 4000, 4000, 0],
        &twelfth,
    ] {
        for seed in 0..10 {
            let mut model = Model::new(sessions, seed);
            model.run(20, RANDOM);
            assert!(model.is_even(), "{sessions:?}, seed {seed}");
            assert!(model.moves().max() <= Some(2), "{sessions:?}, seed {seed}");
            let moves: u32 = model.moves().sum();
            model.run(120, RANDOM);
            assert!(model.moves().sum::<u32>() <= moves * 11 / 10);
        }
    }
}

#[test]
fn it_gives_up_if_clients_do_not_reach_the_emptier_nodes() {
    let (sticky, unaware): (Balancer, Balancer) = (|_, own| own, |random, _| random % 2);
    for (sessions, balancer, most) in [
        (&[6, 0, 0], sticky, 12),
        (&[60, 0, 0], sticky, 40),
        (&[9000, 9000, 0], sticky, 800),
        (&[9000, 9000, 0], unaware, 800),
    ] {
        let mut model = Model::new(sessions, 0);
        model.run(600, balancer);
        assert_eq!(
            model.nodes[0].activity,
            Some(Activity::ClientsReturn),
            "{sessions:?}"
        );
        assert!(model.moves().sum::<u32>() <= most, "{sessions:?}");
        assert!(model.moves().max() <= Some(2), "{sessions:?}");

        model.nodes.push(Node::default());
        model.run(1, RANDOM);
        assert!(
            !model.nodes[3].sessions.is_empty(),
            "a new node is a new chance"
        );
    }
}

#[test]
fn it_continues_when_a_slow_load_balancer_sends_a_client_to_the_new_node() {
    let mut model = Model::new(&[300, 300, 300, 0], 0);
    model.run(5, |random, _| random % 3);
    assert_eq!(model.nodes[0].activity, Some(Activity::ClientsReturn));
    model.nodes[3].sessions.push((model.now, 0));
    model.run(10, RANDOM);
    assert!(model.is_even());
}

#[test]
fn an_obstacle_stops_the_moves_until_it_has_been_gone_for_a_while() {
    let mut model = Model::new(&[30_000, 0, 0], 0);
    model.run(1, RANDOM);
    let moves: u32 = model.moves().sum();
    model.obstacle = Some(Activity::Overloaded);
    model.run(5, RANDOM);
    assert_eq!(model.nodes[0].activity, Some(Activity::Overloaded));
    model.obstacle = None;
    model.step(0, RANDOM);
    assert_eq!(model.nodes[0].activity, Some(Activity::Waiting));
    assert_eq!(model.moves().sum::<u32>(), moves);
    model.run(20, RANDOM);
    assert!(model.is_even());
    assert_eq!(model.moves().max(), Some(1));
}

#[test]
fn small_differences_move_nobody() {
    for sessions in [&[2, 0, 1][..], &[110, 100, 90], &[0, 0, 0], &[50]] {
        let mut model = Model::new(sessions, 0);
        model.run(5, RANDOM);
        assert_eq!(model.moves().sum::<u32>(), 0, "{sessions:?}");
    }
}
