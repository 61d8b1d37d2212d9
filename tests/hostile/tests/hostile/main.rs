//! Runs the table of hostile inputs against a real server. Each row must get the error condition that the
//! standard specifies, and the server must still serve other clients afterwards.
//!
//! The rows are in `table`; `table/README.md` describes their format.

#![cfg(test)]

mod acts;
mod component;
mod http;
mod http_limits;
mod response;
mod row;
mod scram;
mod servers;
mod template;

use std::collections::BTreeSet;

use futures_util::FutureExt as _;
use futures_util::future::join_all;

use crate::acts::ACTS;
use crate::row::{ConnectionStage, HostileInputCase};
use crate::servers::{CanaryClient, TestServers};

/// Number of acts that run concurrently. They spend most of their time waiting.
const ACTS_AT_ONCE: usize = 4;
/// Minimum number of rows in the table.
const MIN_ROWS: usize = 200;

/// Runs one row, and returns a description of any failure.
async fn play(
    servers: &TestServers,
    number: (usize, usize),
    row: &HostileInputCase,
) -> Result<(), String> {
    let source = servers::source(number.0, number.1);
    if row.stage == ConnectionStage::Act {
        let act = ACTS.iter().find(|(name, _)| row.sent == [*name]);
        let (_, act) = act.ok_or("there is no such act")?;
        return act(servers, source)
            .await
            .map_err(|error| error.to_string());
    }
    let user = format!("hostile-{}", row.theme);
    let connected = match row.stage {
        ConnectionStage::Component | ConnectionStage::Greeted | ConnectionStage::Joined => {
            component::negotiate(servers.components, source, row.stage).await
        }
        stage => TestServers::negotiate(&servers.server, source, &user, stage).await,
    };
    let mut client = connected.map_err(|error| format!("before anything hostile: {error}"))?;
    for (text, outcome) in row.sent.iter().zip(&row.outcomes) {
        let bytes = template::expand(text, &user, client.jid());
        response::sent(client.send(bytes).await)?;
        response::check(&mut client, row.stage, outcome).await?;
    }
    Ok(())
}

/// Runs the rows of one table file and returns the failures. Plain rows run in sequence, acts in concurrent groups.
async fn theme(servers: &TestServers, number: usize, rows: &[HostileInputCase]) -> Vec<String> {
    let mut failures = Vec::new();
    let name = rows.first().map_or("", |row| row.theme);
    let mut canaries = Vec::new();
    for server in [&servers.server, &servers.low_limits] {
        canaries.push(CanaryClient::log_in(server, &format!("witness-{name}")).await);
    }
    let (acts, rows): (Vec<_>, Vec<_>) = rows
        .iter()
        .enumerate()
        .partition(|(_, row)| row.stage == ConnectionStage::Act);
    let groups = rows.chunks(1).chain(acts.chunks(ACTS_AT_ONCE));
    for group in groups {
        let play = group
            .iter()
            .map(|(index, row)| play(servers, (number, *index), row));
        for ((_, row), played) in group.iter().zip(join_all(play).await) {
            failures.extend(played.err().map(|it| row.failure(&it)));
        }
        // Check all servers after rows that call a function (acts). Other rows use only the first
        // server.
        let at_hand = match group[0].1.stage {
            ConnectionStage::Act => canaries.len(),
            _ => 1,
        };
        for canary in canaries.iter_mut().take(at_hand) {
            let served = canary.is_served().await.err();
            failures.extend(served.map(|it| group[0].1.failure(&it)));
        }
    }
    failures
}

#[tokio::test]
async fn hostile_inputs_get_the_specified_response_and_other_clients_are_served() {
    let themes = HostileInputCase::all();
    let names = themes
        .iter()
        .filter_map(|rows| rows.first())
        .map(|row| row.theme);
    let accounts = names.flat_map(|name| [format!("hostile-{name}"), format!("witness-{name}")]);
    let servers = TestServers::start(accounts.chain(acts::accounts()).collect()).await;
    let play = themes.iter().enumerate();
    let play = play.map(|(number, rows)| theme(&servers, number, rows).boxed_local());
    let failures = join_all(play).await.concat();
    assert!(
        failures.is_empty(),
        "{} rows fail:\n{}",
        failures.len(),
        failures.join("\n")
    );
    for server in servers.all() {
        let mut canary = CanaryClient::log_in(server, "friend").await;
        assert_eq!(canary.is_served().await, Ok(()));
        assert_eq!(
            server.metric("rookery_panics_total").await.unwrap(),
            Some(0.0)
        );
    }
}

#[test]
fn row_ids_are_unique_and_the_table_has_its_minimum_size() {
    let rows = HostileInputCase::all().concat();
    let names: BTreeSet<_> = rows.iter().map(|row| (row.theme, row.id)).collect();
    assert_eq!(names.len(), rows.len());
    assert!(rows.len() >= MIN_ROWS, "{}", rows.len());
}

#[test]
fn act_rows_and_act_functions_match_one_to_one() {
    let rows = HostileInputCase::all().concat();
    let rows = rows.iter().filter(|row| row.stage == ConnectionStage::Act);
    let rows: BTreeSet<_> = rows.flat_map(|row| row.sent.clone()).collect();
    let acts: BTreeSet<_> = ACTS.iter().map(|(name, _)| *name).collect();
    assert_eq!(rows, acts);
    assert_eq!(acts.len(), ACTS.len());
}
