//! Tests of the reported problems and of the refused operations.

use super::*;

/// A cluster of serving voters 1, 2, ..., except that the nodes in `silent` do not answer.
fn cluster(nodes: u64, silent: &[u64]) -> Cluster {
    let node = |id| Node {
        id,
        address: format!("node-{id}:7280"),
        state: if silent.contains(&id) {
            State::Silent
        } else {
            State::Serving
        },
        shut: Vec::new(),
        votes: true,
        applied: (!silent.contains(&id)).then_some(500),
        sessions: 7,
        leaving: 0,
        clients_return: false,
        tls_error: None,
    };
    Cluster {
        id: "verona".to_owned(),
        seen_by: 1,
        leader: Some(1),
        term: 1,
        last_entry: 500,
        shut: Vec::new(),
        nodes: (1..=nodes).map(node).collect(),
    }
}

#[test]
fn a_healthy_three_node_cluster_tolerates_one_failure() {
    let cluster = cluster(3, &[]);
    assert_eq!(cluster.problems(), Vec::<String>::new());
    assert_eq!(cluster.spare_voters(), Some(1));
}

#[test]
fn an_unresponsive_node_is_reported_with_its_effect_on_the_quorum() {
    let problems = cluster(3, &[2]).problems();
    assert!(
        problems[0].contains("one more stops the cluster"),
        "{problems:?}"
    );
    assert!(
        problems[1].contains("node 2 (node-2:7280) does not answer"),
        "{problems:?}"
    );
    let problems = cluster(3, &[2, 3]).problems();
    assert!(
        problems[0].starts_with("only 1 of 3 voters answer, 2 are needed"),
        "{problems:?}"
    );
    assert!(
        problems[0].contains("rookery cluster reform"),
        "{problems:?}"
    );
    assert!(!problems.concat().contains("take over"), "{problems:?}");
}

#[test]
fn a_voter_that_is_not_serving_adds_no_fault_tolerance() {
    for state in [
        State::Joining,
        State::NotReady,
        State::Draining,
        State::Down,
    ] {
        let mut cluster = cluster(3, &[]);
        cluster.nodes[2].state = state;
        assert_eq!(cluster.spare_voters(), Some(0), "{state}");
        let problems = cluster.problems();
        assert!(
            problems[0].starts_with("2 of 3 voters serve"),
            "{problems:?}"
        );
        cluster.nodes[1].state = state;
        assert_eq!(cluster.spare_voters(), None, "{state}");
        assert!(cluster.has_quorum(), "they still vote");
    }
}

#[test]
fn a_learner_that_does_not_serve_is_named_with_the_reason() {
    let mut cluster = cluster(5, &[]);
    (cluster.nodes[3].votes, cluster.nodes[4].votes) = (false, false);
    cluster.nodes[3].state = State::Joining;
    cluster.nodes[4].state = State::NotReady;
    cluster.nodes[4].shut = vec!["store".to_owned()];
    let problems = cluster.problems();
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(
        problems[0].contains("node-4:7280) is joining"),
        "{problems:?}"
    );
    assert!(
        problems[1].contains("node-5:7280) is not ready (store)"),
        "{problems:?}"
    );
}

#[test]
fn a_node_that_lags_and_one_that_is_down_are_problems() {
    let mut cluster = cluster(5, &[]);
    cluster.last_entry = 10_000;
    cluster.nodes[4].state = State::Down;
    let problems = cluster.problems();
    assert_eq!(problems.len(), 5, "{problems:?}");
    assert!(
        problems[4].contains("rookery node decommission 5"),
        "{problems:?}"
    );
}

#[test]
fn a_store_that_does_not_answer_is_a_problem() {
    let mut cluster = cluster(3, &[]);
    cluster.shut = vec!["store".to_owned()];
    let problems = cluster.problems();
    assert!(problems[0].contains("is not ready (store)"), "{problems:?}");
}

#[test]
fn a_removed_node_reports_its_removal() {
    let mut cluster = cluster(3, &[]);
    cluster.seen_by = 9;
    let problems = cluster.problems();
    assert!(
        problems[0].starts_with("node 9 (this node)"),
        "{problems:?}"
    );
}

#[test]
fn a_removal_that_would_lose_the_quorum_is_refused() {
    let refused = cluster(3, &[2]).may_remove(3).unwrap_err();
    assert!(
        refused.contains("2 voters are left, of which 1 answer"),
        "{refused}"
    );
    let allowed = cluster(3, &[2]).may_remove(2).unwrap();
    assert!(
        allowed.contains("voters left: 2, and none of them may be lost"),
        "{allowed}"
    );
    assert!(
        cluster(3, &[2, 3])
            .may_remove(2)
            .unwrap_err()
            .starts_with("only 1 of 3")
    );
    assert!(
        cluster(5, &[])
            .may_remove(5)
            .unwrap()
            .ends_with("voters left: 4")
    );
}

#[test]
fn the_only_voter_of_two_nodes_may_be_removed() {
    let mut cluster = cluster(2, &[]);
    cluster.nodes[1].votes = false;
    let allowed = cluster.may_remove(1).unwrap();
    assert!(allowed.contains("voters left: 1"), "{allowed}");
    cluster.nodes[1].applied = None;
    assert!(cluster.may_remove(1).is_err(), "no other node answers");
}

#[test]
fn the_last_serving_node_cannot_be_removed_or_drained() {
    assert!(cluster(1, &[]).may_remove(1).is_err());
    let mut cluster = cluster(3, &[]);
    cluster.nodes[0].state = State::Draining;
    cluster.nodes[1].state = State::Draining;
    let refused = cluster.may_drain(3).unwrap_err();
    assert!(refused.starts_with("no other node serves"), "{refused}");
    assert_eq!(cluster.may_drain(1), Ok(()));
    cluster.nodes[0].applied = None;
    let refused = cluster.may_drain(1).unwrap_err();
    assert!(refused.contains("does not answer"), "{refused}");
}

#[test]
fn the_next_leader_is_the_most_up_to_date_serving_voter() {
    let mut cluster = cluster(4, &[]);
    cluster.nodes[2].applied = Some(501);
    cluster.nodes[3].applied = Some(502);
    cluster.nodes[3].state = State::Draining;
    assert_eq!(cluster.successor(None), Ok(3));
    assert_eq!(cluster.successor(Some(2)), Ok(2));
    cluster.nodes[1].votes = false;
    assert!(
        cluster
            .successor(Some(2))
            .unwrap_err()
            .contains("does not vote")
    );
    assert!(
        cluster
            .successor(Some(9))
            .unwrap_err()
            .contains("there are 1, 2, 3, 4")
    );
}
