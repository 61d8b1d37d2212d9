//! Account enumeration through responses, timing, or the work that the server does.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_testkit::{ClientError, Server};
use tokio::time::Instant;

use super::logins::{SASL, begin, secured};
use super::{ActResult, check};
use crate::servers::{self, TestServers};

/// The name of an existing account. It is as long as `UNKNOWN`, the name of a nonexistent one.
const KNOWN: &str = "known";
const UNKNOWN: &str = "nobod";
/// Minimum number of login attempts per username in the timing comparison.
const MIN_SAMPLES: usize = 20;
const MAX_SAMPLES: usize = 250;
/// Maximum relative difference between the two timings. Password hashing dominates a login, so a server that
/// skipped it for unknown users would far exceed this.
const MAX_DIFFERENCE: f64 = 0.5;
/// Number of users for which the work of one action is counted.
const WORK_SAMPLES: usize = 3;
/// Metrics that count the server's work.
const WORK_METRICS: [&str; 4] = [
    "rookery_store_operations_total",
    "rookery_logins_total",
    "rookery_route_total",
    "rookery_stanza_errors_total",
];

/// Fetches a SCRAM challenge, split into nonce, salt, iteration count and extensions.
pub(super) async fn challenge(
    servers: &TestServers,
    source: IpAddr,
    user: &str,
) -> Result<Vec<String>, ClientError> {
    let mut client = secured(&servers.server, source).await?;
    let (_, challenge) = begin(&mut client, "SCRAM-SHA-256", &format!("n,,n={user},r=abc")).await?;
    Ok(challenge.split(',').map(str::to_owned).collect())
}

/// SASL challenges and failures have the same shape for existing and unknown users.
pub(super) async fn answers_do_not_tell_who_exists(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    for mechanism in ["SCRAM-SHA-1", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let mut shapes = Vec::new();
        for user in [KNOWN, UNKNOWN] {
            let mut client = secured(&servers.server, source).await?;
            let (name, data) = begin(&mut client, mechanism, &format!("n,,n={user},r=abc")).await?;
            let shape: Vec<_> = data
                .split(',')
                .map(|part| match part.split_once('=') {
                    Some(("i", iterations)) => format!("i={iterations}"),
                    _ => format!("{} {}", part.chars().next().unwrap_or_default(), part.len()),
                })
                .collect();
            client
                .send(format!(
                    "<response xmlns='{SASL}'>{}</response>",
                    STANDARD.encode("c=biws,r=abc,p=AAAA")
                ))
                .await?;
            let failure = client.element().await?;
            shapes.push((name, shape, failure));
        }
        check(shapes[0] == shapes[1], format!("{mechanism}: {shapes:?}"))?;
    }
    let mut failures = Vec::new();
    for user in [KNOWN, UNKNOWN] {
        let mut client = secured(&servers.server, source).await?;
        failures.push(begin(&mut client, "PLAIN", &format!("\0{user}\0wrong")).await?);
    }
    check(failures[0] == failures[1], format!("{failures:?}"))
}

/// The fake salt of an unknown user is stable, and differs between usernames.
pub(super) async fn salts_of_unknown_names_stay(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let first = challenge(servers, source, UNKNOWN).await?;
    let again = challenge(servers, source, UNKNOWN).await?;
    let other = challenge(servers, source, "unknown2").await?;
    check(first[1..] == again[1..], "the salt of a name changes")?;
    check(first[1] != other[1], "all unknown names have one salt")
}

/// Compares the minimum time of a failed login for an existing and an unknown user. A busy machine rarely
/// reaches the minimum, so sampling continues until the two are close.
pub(super) async fn time_does_not_tell_who_exists(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let IpAddr::V4(source) = source else {
        return Err("no IPv4 address".into());
    };
    let [a, b, _, d] = source.octets();
    let mut least = [Duration::MAX; 2];
    for sample in 0..MAX_SAMPLES {
        // Rotate source addresses to stay below the per-address failure limit.
        let source = IpAddr::from([a, b, 100 + u8::try_from(sample / 5)?, d]);
        for at in [sample % 2, 1 - sample % 2] {
            let mut client = secured(&servers.server, source).await?;
            let start = Instant::now();
            let message = format!("\0{}\0wrong", [KNOWN, UNKNOWN][at]);
            begin(&mut client, "PLAIN", &message).await?;
            least[at] = least[at].min(start.elapsed());
        }
        if sample >= MIN_SAMPLES && are_close(least) {
            return Ok(());
        }
    }
    Err(format!("{least:?}").into())
}

fn are_close(times: [Duration; 2]) -> bool {
    let [one, other] = times.map(|time| time.as_secs_f64());
    (one - other).abs() < MAX_DIFFERENCE * one.max(other)
}

/// Compares an idle server's work counters for existing and unknown users, which is exact, unlike timing.
/// Each account is queried only once: an existing one then stays in memory for a while, which a second query
/// could detect.
pub(super) async fn the_same_work_is_done_for_who_does_not_exist(
    _servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let named = |user: &str| {
        (0..REQUESTS.len() * WORK_SAMPLES)
            .map(|number| format!("{user}{number}"))
            .collect()
    };
    let [known, unknown]: [Vec<String>; 2] = [KNOWN, UNKNOWN].map(named);
    let mut accounts: Vec<_> = known.iter().map(String::as_str).collect();
    accounts.push("asker");
    let server = TestServers::dedicated("[auth]\nfailures_per_address = 1000\n", &accounts).await?;
    let mut asker = super::bound(&server, servers::source(99, 3), "asker").await?;
    wait_for_last_login_write(&server).await?;
    let mut costs = [Vec::new(), Vec::new()];
    for (users, costs) in [&known, &unknown].into_iter().zip(&mut costs) {
        let log_in = async |user: &str| log_in_wrongly(&server, source, user).await;
        costs.push(least_work(&server, &users[..WORK_SAMPLES], log_in).await?);
        for (users, request) in users.chunks(WORK_SAMPLES).zip(REQUESTS) {
            let ask = async |user: &str| {
                let iq = format!("<iq type='get' id='a' to='{user}@localhost'>{request}</iq>");
                asker.ask("a", iq).await.map(drop)
            };
            costs.push(least_work(&server, users, ask).await?);
        }
    }
    check(
        !costs[0][0].is_empty() && costs[0] == costs[1],
        format!("{costs:?}"),
    )
}

/// Repeats an action for each user, and returns each counter's smallest increase. That leaves out the server's periodic
/// reads of the store.
async fn least_work(
    server: &Server,
    users: &[String],
    mut action: impl AsyncFnMut(&str) -> Result<(), ClientError>,
) -> Result<BTreeMap<String, f64>, Box<dyn Error>> {
    let (mut before, mut increases) = (work(server).await?, Vec::new());
    for user in users {
        action(user).await?;
        let after = work(server).await?;
        increases.push(since(&before, &after));
        before = after;
    }
    let least = increases.into_iter().reduce(|one, other| {
        let smaller = |(name, count): (String, f64)| {
            let count = count.min(*other.get(&name)?);
            Some((name, count))
        };
        one.into_iter().filter_map(smaller).collect()
    });
    Ok(least.unwrap_or_default())
}

/// IQ payloads that an unrelated user may send to an account.
const REQUESTS: [&str; 7] = [
    "<query xmlns='http://jabber.org/protocol/disco#info'/>",
    "<query xmlns='http://jabber.org/protocol/disco#items'/>",
    "<query xmlns='jabber:iq:version'/>",
    "<query xmlns='jabber:iq:last'/>",
    "<query xmlns='jabber:iq:roster'/>",
    "<ping xmlns='urn:xmpp:ping'/>",
    "<x xmlns='urn:example:x'/>",
];

async fn log_in_wrongly(server: &Server, source: IpAddr, user: &str) -> Result<(), ClientError> {
    let mut client = secured(server, source).await?;
    begin(&mut client, "PLAIN", &format!("\0{user}\0wrong")).await?;
    begin(&mut client, "SCRAM-SHA-512", &format!("n,,n={user},r=abc")).await?;
    let response = STANDARD.encode("c=biws,r=abc,p=AAAA");
    client
        .send(format!("<response xmlns='{SASL}'>{response}</response>"))
        .await?;
    client.element().await?;
    Ok(())
}

/// Waits until the server has stored the time of a successful login, which it does in the background.
async fn wait_for_last_login_write(server: &Server) -> Result<(), Box<dyn Error>> {
    let is_stored = |(name, count): (&String, &f64)| name.contains("update_data") && *count > 0.0;
    tokio::time::timeout(Duration::from_secs(10), async {
        while !work(server).await?.iter().any(is_stored) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    })
    .await?
}

/// Reads the current work counters.
async fn work(server: &Server) -> Result<BTreeMap<String, f64>, Box<dyn Error>> {
    let (_, page) = server.get("/metrics").await?;
    let lines = page.lines().filter_map(|line| line.rsplit_once(' '));
    let of_work = lines.filter(|(name, _)| WORK_METRICS.iter().any(|work| name.starts_with(work)));
    of_work
        .map(|(name, value)| Ok((name.to_owned(), value.parse()?)))
        .collect()
}

/// The increase of each counter that has grown.
fn since(before: &BTreeMap<String, f64>, after: &BTreeMap<String, f64>) -> BTreeMap<String, f64> {
    let grown = after
        .iter()
        .map(|(name, value)| (name.clone(), value - before.get(name).unwrap_or(&0.0)));
    grown.filter(|(_, times)| *times > 0.0).collect()
}
