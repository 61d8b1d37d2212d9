//! Creates mutual subscriptions (RFC 6121 §3) between each benchmark account and those numbered next to it.
//!
//! Repeating this scenario is safe: accounts that already have their contacts are not changed.

use std::collections::HashSet;
use std::time::Duration;

use memchr::memmem;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::accounts;
use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::options::{BenchCommand, BenchOptions};
use crate::report::BenchReport;
use crate::session::BenchSession;

const ROSTER: &str = "<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>";
/// The timeout for completing all subscriptions.
const SUBSCRIPTION_TIMEOUT: Duration = Duration::from_secs(300);
/// How often an account checks its roster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many missing subscriptions an account retries on each roster check.
const RETRIES_PER_POLL: usize = 5;

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
) -> Result<BenchReport, BenchError> {
    let users = command.options.users;
    let begun = harness.mark()?;
    let (sessions, _) = harness.log_in(0..users).await?;
    let (done, _) = watch::channel(0_u32);
    let mut tasks = JoinSet::new();
    for (index, session) in (0..).zip(sessions) {
        tasks.spawn(subscribe_to_neighbours(
            harness.clone(),
            session,
            index,
            done.clone(),
        ));
    }
    while let Some(task) = tasks.join_next().await {
        task??;
    }
    let used = begun.used(harness)?;
    Ok(BenchReport::new(command, "rosters", u64::from(users), used))
}

/// Subscribes to all neighbours, approves their requests, and stays online until all accounts are done.
async fn subscribe_to_neighbours(
    harness: BenchHarness,
    mut session: BenchSession,
    index: u32,
    done: watch::Sender<u32>,
) -> Result<(), BenchError> {
    let options = harness.options();
    let users = options.users;
    let mut everybody = done.subscribe();
    // Fetch the roster before sending initial presence. Initial presence makes the server deliver pending subscription
    // requests (RFC 6121 §3.1.3), and `send_iq` would discard those while it waits for the roster.
    let roster = session.send_iq("roster", ROSTER).await?;
    session.output.extend_from_slice(b"<presence/>");
    let mut ready = is_ready(&mutual(&roster), options);
    let neighbours: Vec<String> = options
        .neighbours(index)
        .map(|neighbour| accounts::jid(options, neighbour))
        .collect();
    if ready {
        done.send_modify(|done| *done += 1);
    } else {
        for jid in &neighbours {
            append_subscription(&mut session, "subscribe", jid);
        }
        session.flush().await?;
    }
    let deadline = Instant::now() + SUBSCRIPTION_TIMEOUT;
    let mut look = Instant::now() + POLL_INTERVAL;
    loop {
        let roster = process_input(&mut session)?;
        if let Some(roster) = roster.filter(|_| !ready) {
            let mutual = mutual(&roster);
            ready = is_ready(&mutual, options);
            if ready {
                harness.progress.count(1);
                done.send_modify(|done| *done += 1);
            }
            // Retry missing subscriptions: the server may have rate-limited the request or its approval.
            let missing = neighbours
                .iter()
                .filter(|jid| !mutual.contains(jid.as_str()));
            for jid in missing.take(RETRIES_PER_POLL) {
                append_subscription(&mut session, "subscribe", jid);
                append_subscription(&mut session, "subscribed", jid);
            }
        }
        session.flush().await?;
        if *everybody.borrow_and_update() >= users {
            return session.close(options).await;
        }
        if Instant::now() > deadline {
            return Err(BenchError::MissingPrerequisite(
                "timed out waiting for the server to complete the presence subscriptions",
            ));
        }
        tokio::select! {
            filled = session.fill() => filled?,
            changed = everybody.changed() => if changed.is_err() { return Ok(()) },
            () = sleep_until(look) => {
                look = Instant::now() + POLL_INTERVAL;
                if !ready {
                    session.output.extend_from_slice(ROSTER.as_bytes());
                }
            }
        }
    }
}

/// Approves received subscription requests, and returns the roster if it has arrived.
fn process_input(session: &mut BenchSession) -> Result<Option<String>, BenchError> {
    let mut answers = Vec::new();
    let mut roster = None;
    session.stanzas(|stanza| {
        approve_request(stanza, &mut answers);
        // Match the roster result by its id; roster pushes have other ids (RFC 6121 §2.1.6).
        let ids = [&b"id='roster'"[..], b"id=\"roster\""];
        let is_answer = ids.iter().any(|id| memmem::find(stanza, id).is_some());
        if stanza.starts_with(b"<iq") && is_answer {
            roster = Some(String::from_utf8_lossy(stanza).into_owned());
        }
        Ok(())
    })?;
    session.output.extend_from_slice(&answers);
    Ok(roster)
}

/// Queues a subscription request or approval (RFC 6121 §3.1.1, §3.1.4).
fn append_subscription(session: &mut BenchSession, kind: &str, jid: &str) {
    let presence = format!("<presence type='{kind}' to='{jid}'/>");
    session.output.extend_from_slice(presence.as_bytes());
}

/// The roster's contacts with subscription `both`.
fn mutual(roster: &str) -> HashSet<&str> {
    let items = roster.split("<item ").skip(1);
    let items = items.filter_map(|rest| rest.split('>').next());
    items
        .filter(|item| attribute(item, "subscription") == Some("both"))
        .filter_map(|item| attribute(item, "jid"))
        .collect()
}

/// Whether the account has as many mutual subscriptions as `--contacts` asks for.
fn is_ready(mutual: &HashSet<&str>, options: &BenchOptions) -> bool {
    u32::try_from(mutual.len()).is_ok_and(|mutual| mutual >= options.contacts)
}

/// The value of an attribute in a start tag, if the tag has it.
fn attribute<'a>(tag: &'a str, name: &str) -> Option<&'a str> {
    let value = |quote: char| {
        let (_, rest) = tag.split_once(&format!("{name}={quote}"))?;
        Some(rest.split_once(quote)?.0)
    };
    value('\'').or_else(|| value('"'))
}

/// Approves a subscription request (RFC 6121 §3.1.4).
fn approve_request(stanza: &[u8], answers: &mut Vec<u8>) {
    let is_request = [&b"type='subscribe'"[..], b"type=\"subscribe\""]
        .iter()
        .any(|kind| memmem::find(stanza, kind).is_some());
    if stanza.starts_with(b"<presence") && is_request {
        let text = String::from_utf8_lossy(stanza);
        if let Some(from) = attribute(&text, " from") {
            let consent = format!("<presence type='subscribed' to='{from}'/>");
            answers.extend_from_slice(consent.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_subscription_requests_are_approved() {
        let mut answers = Vec::new();
        approve_request(b"<presence from='a@b' type='subscribe'/>", &mut answers);
        approve_request(b"<presence type=\"subscribe\" from=\"c@d\"/>", &mut answers);
        approve_request(b"<presence from='e@f' type='subscribed'/>", &mut answers);
        approve_request(b"<message from='g@h' type='subscribe'/>", &mut answers);
        let answers = String::from_utf8(answers).unwrap();
        assert_eq!(
            answers,
            "<presence type='subscribed' to='a@b'/><presence type='subscribed' to='c@d'/>"
        );
    }

    #[test]
    fn a_roster_is_ready_when_it_has_all_contacts_in_both_directions() {
        let options = BenchOptions {
            contacts: 2,
            ..BenchOptions::default()
        };
        let [first, to, second] = [
            "<item jid='a@b' subscription='both'/>",
            "<item subscription=\"to\" jid=\"c@d\"/>",
            "<item subscription=\"both\" jid=\"e@f\"><group>g</group></item>",
        ];
        let ready = |roster: &str| is_ready(&mutual(roster), &options);
        assert!(ready(&format!("{first}{to}{second}")));
        assert!(!ready(&format!("{first}{to}")));
        assert!(!ready(&format!("{first}{first}")));
    }
}
