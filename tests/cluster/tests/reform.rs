//! Recovery from a permanent loss of quorum: the survivor keeps serving, and returning nodes do no harm.

use std::fs;
use std::time::Duration;

use rookery_testkit::Server;
use tokio::time::{Instant, sleep};

use crate::resumable_client::ResumableClient;
use crate::resumption::until_delivered;
use crate::support::{account, nodes};

/// Time limit for the remaining voters to notice that they have lost the quorum.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a command, and returns its exit code and output.
fn run_command(node: &Server, arguments: &[&str]) -> (Option<i32>, String) {
    let done = node.command(arguments).unwrap();
    let text = [done.stdout, done.stderr].concat();
    (done.status.code(), String::from_utf8(text).unwrap())
}

/// Repeats a command until its output contains `words`.
async fn until_output(node: &Server, arguments: &[&str], words: &str) -> String {
    let deadline = Instant::now() + DETECTION_TIMEOUT;
    loop {
        let (_, text) = run_command(node, arguments);
        if text.contains(words) {
            return text;
        }
        assert!(Instant::now() < deadline, "{text}\n{}", node.log());
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns the name of the cluster that a node reports.
fn cluster_of(node: &Server) -> String {
    let status = run_command(node, &["cluster", "status"]).1;
    let name = status.split([' ', ':']).nth(1).unwrap();
    name.to_owned()
}

/// Freezes two of three nodes and re-forms the cluster on the survivor.
///
/// Returns the name of the former cluster, and two devices whose sessions have survived.
async fn reformed(first: &mut Server, gone: &[&mut Server]) -> (String, [ResumableClient; 2]) {
    until_output(first, &["cluster", "status"], "3 of 3 answer").await;
    let lost = cluster_of(first);
    let reform = ["cluster", "reform", "--confirm", &lost];
    let (code, words) = run_command(first, &reform);
    assert_eq!(code, Some(3), "{words}");
    assert!(words.contains("the cluster is not lost"), "{words}");
    let mut both = [
        ResumableClient::start_on(first, 0).await,
        ResumableClient::start_on(first, 1).await,
    ];
    both[0].tell(&account(1), "0.0").await;
    for node in gone {
        node.signal("STOP").unwrap();
    }
    until_output(first, &["cluster", "reform"], "--confirm").await;
    let (code, words) = run_command(first, &["cluster", "reform", "--confirm", "another"]);
    assert_eq!(code, Some(3), "{words}");
    let (code, words) = run_command(first, &[&reform[..], &["--output", "json"]].concat());
    assert!(
        code == Some(0) && words.starts_with('{') && words.contains("\"abandoned\""),
        "{words}"
    );
    let ended = first.terminate().await.unwrap();
    assert_eq!(ended.code(), Some(0), "{}", first.log());
    first.restart().await.unwrap();
    for device in &mut both {
        assert!(device.listen(Instant::now() + DETECTION_TIMEOUT).await);
        device.resume(first).await;
    }
    (lost, both)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn reform_keeps_sessions_and_the_former_majority_rejoins_safely() {
    let mut cluster = nodes(3).await;
    let [first, second, third] = cluster.nodes.as_mut_slice() else {
        panic!("another number of nodes");
    };
    // This user logs in again on the surviving node. The session on the frozen node still exists
    // when that node returns.
    let _former = second.log_in("user2", "here").await.unwrap();
    let (lost, mut both) = reformed(first, &[second, third]).await;
    let mut carol = ResumableClient::start_on(first, 2).await;
    assert_ne!(cluster_of(first), lost);

    second.signal("CONT").unwrap();
    third.signal("CONT").unwrap();
    let talk = async {
        for number in 1..20 {
            both[0].tell(&account(1), &format!("0.{number}")).await;
            both[1].tell(&account(2), &format!("1.{number}")).await;
            carol.tell(&account(0), &format!("2.{number}")).await;
            sleep(Duration::from_millis(500)).await;
        }
    };
    // The returning nodes form a quorum, learn that their cluster was replaced, and exit to be restarted.
    let ((), second_ended, third_ended) = tokio::join!(talk, second.exited(), third.exited());
    assert_eq!(second_ended.unwrap().code(), Some(1), "{}", second.log());
    assert_eq!(third_ended.unwrap().code(), Some(1), "{}", third.log());
    for former in [second, third] {
        former.restart().await.unwrap();
        assert_eq!(cluster_of(former), cluster_of(first));
        carol.resume(former).await;
        both[1].tell(&account(2), "still there?").await;
    }
    until_delivered(std::slice::from_mut(&mut carol), 21).await;
    until_delivered(&mut both, 19).await;
    let numbers = |from: usize| (1..20).map(move |number| format!("{from}.{number}"));
    let expected: Vec<String> = numbers(1)
        .chain(std::iter::repeat_n("still there?".to_owned(), 2))
        .collect();
    assert_eq!(carol.received, expected);
    assert!(both[0].received.iter().cloned().eq(numbers(2)));
    assert_eq!(both[1].received.len(), 20);
    until_output(first, &["cluster", "status"], "3 of 3 answer").await;
}

/// Returns a node's cluster listen address, in quotes.
fn address(node: &Server) -> String {
    let settings = fs::read_to_string(node.directory().join("rookery.toml")).unwrap();
    let address = settings.lines().rev();
    let mut address = address.filter_map(|line| line.strip_prefix("listen = "));
    address.next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_new_node_joins_while_one_of_the_former_cluster_still_answers() {
    let mut cluster = nodes(3).await;
    let [first, second, third] = cluster.nodes.as_mut_slice() else {
        panic!("another number of nodes");
    };
    let _both = reformed(first, &[second, third]).await;
    // Replace the third node with one that has no cluster state and lists the other two as peers.
    third.kill().unwrap();
    fs::remove_dir_all(third.data().join("cluster")).unwrap();
    let file = third.directory().join("rookery.toml");
    let settings = fs::read_to_string(&file).unwrap();
    let both = format!("peers = [{}, {}]", address(first), address(second));
    let settings = settings.replace(&format!("peers = [{}]", address(first)), &both);
    assert!(settings.contains(&both), "{settings}");
    fs::write(file, settings).unwrap();

    second.signal("CONT").unwrap();
    third.restart().await.unwrap();
    assert_eq!(cluster_of(third), cluster_of(first));
}
