//! A barrier that waits until no stanza is in flight, without sleeping.

use std::collections::BTreeMap;

use rookery_xml::Element;

use crate::actor::UnawaitedElementHandling;
use crate::error::StepError;
use crate::expectation;

use super::{HOST, ID_PREFIX, SceneRunner};

/// Number of barrier rounds. It is the longest causal chain of stanzas: a presence is broadcast, which triggers
/// a probe, which is answered.
const ROUNDS: usize = 3;

impl SceneRunner<'_> {
    /// Waits until every stanza caused by earlier steps has arrived. In each round, every logged-in client pings
    /// every account, room and pubsub service, and sends a marker message to every client.
    pub(super) async fn barrier(&mut self) -> Result<(), StepError> {
        for _ in 0..ROUNDS {
            self.round += 1;
            let mark = format!("{ID_PREFIX}{}-", self.round);
            let present: Vec<_> = self
                .actors
                .iter()
                .filter_map(|(name, actor)| Some((name.clone(), actor.jid()?.to_owned())))
                .collect();
            let accounts: Vec<_> = self
                .names
                .accounts
                .iter()
                .map(|local| format!("{}@{HOST}", self.names.local(local)))
                .chain([HOST.to_owned()])
                .chain(self.services.iter().cloned())
                .collect();
            for (name, _) in &present {
                let stanzas = barrier_stanzas(&mark, &accounts, &present);
                // Ignore a send error here: the next read detects the closed connection.
                drop(self.send(name, stanzas.as_bytes()).await);
            }
            // Number of marker messages that each client still expects.
            let clients = present.iter().map(|(_, jid)| (jid.clone(), present.len()));
            let mut messages: BTreeMap<String, usize> = clients.collect();
            for (name, jid) in &present {
                let answers = accounts.len();
                self.await_pings(name, jid, &mark, answers, &mut messages)
                    .await?;
            }
            for (name, jid) in &present {
                self.await_markers(name, jid, &mark, &mut messages).await?;
            }
        }
        Ok(())
    }

    /// Reads until all accounts have answered the barrier's ping. By then, any undeliverable marker
    /// message has bounced, because it was sent before the ping.
    async fn await_pings(
        &mut self,
        name: &str,
        jid: &str,
        mark: &str,
        mut answers: usize,
        messages: &mut BTreeMap<String, usize>,
    ) -> Result<(), StepError> {
        let is_last = |element: &Element| {
            if !is_of_round(element, mark) {
                return disposition(element);
            }
            match element.name() {
                "message" => count_message(element, jid, messages),
                _ => answers -= 1,
            }
            if answers == 0 {
                UnawaitedElementHandling::Done
            } else {
                UnawaitedElementHandling::Drop
            }
        };
        self.actor(name)?.read_until(is_last).await
    }

    /// Reads until the client has received all markers that did not bounce.
    async fn await_markers(
        &mut self,
        name: &str,
        jid: &str,
        mark: &str,
        messages: &mut BTreeMap<String, usize>,
    ) -> Result<(), StepError> {
        let has_all = |messages: &BTreeMap<String, usize>| messages.get(jid) == Some(&0);
        if has_all(messages) {
            return Ok(());
        }
        let is_last = |element: &Element| {
            if !is_of_round(element, mark) {
                return disposition(element);
            }
            count_message(element, jid, messages);
            if has_all(messages) {
                UnawaitedElementHandling::Done
            } else {
                UnawaitedElementHandling::Drop
            }
        };
        self.actor(name)?.read_until(is_last).await
    }
}

/// The bare JIDs of the rooms and pubsub services that these stanzas are addressed to. Scenes also send malformed
/// XML, which addresses none.
pub(super) fn addressed_services(stanzas: &[u8]) -> Vec<String> {
    let stanzas = expectation::parse(&String::from_utf8_lossy(stanzas)).unwrap_or_default();
    let service = |stanza: &Element| {
        let bare = stanza.attribute("to")?.split('/').next()?;
        let (local, domain) = bare.split_once('@').unwrap_or(("", bare));
        let is_service = matches!(domain.strip_suffix(HOST)?, "conference." | "pubsub.");
        // Skip localparts with other characters, which may be invalid or need escaping.
        let is_plain = local
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '-');
        (is_service && is_plain).then(|| bare.to_owned())
    };
    stanzas.iter().filter_map(service).collect()
}

/// Whether the element is a marker message or ping response of the barrier round whose ids start with `mark`.
fn is_of_round(element: &Element, mark: &str) -> bool {
    let id = element.attribute("id").unwrap_or_default();
    id.starts_with(mark) && element.attribute("type") != Some("get")
}

/// Drops marker messages and ping responses from other barrier rounds, and keeps all other elements
/// for the scene.
fn disposition(element: &Element) -> UnawaitedElementHandling {
    let id = element.attribute("id").unwrap_or_default();
    if id.starts_with(ID_PREFIX) {
        UnawaitedElementHandling::Drop
    } else {
        UnawaitedElementHandling::Keep
    }
}

/// Counts a marker message that `jid` received. A bounced marker counts for its original recipient,
/// who will never get it.
fn count_message(message: &Element, jid: &str, messages: &mut BTreeMap<String, usize>) {
    let arrives = match message.attribute("type") {
        Some("error") => message.attribute("from").unwrap_or_default(),
        _ => jid,
    };
    if let Some(left) = messages.get_mut(arrives) {
        *left = left.saturating_sub(1);
    }
}

/// Builds a marker message for each client and a ping for each account.
fn barrier_stanzas(mark: &str, accounts: &[String], present: &[(String, String)]) -> String {
    let ping = "<ping xmlns='urn:xmpp:ping'/>";
    let to_account = |(index, jid): (usize, &String)| {
        format!("<iq type='get' id='{mark}{index}' to='{jid}'>{ping}</iq>")
    };
    let to_client = |(_, jid): &(String, String)| {
        format!("<message id='{mark}m' to='{jid}'><stage xmlns='urn:stage'/></message>")
    };
    let accounts = accounts.iter().enumerate().map(to_account);
    present.iter().map(to_client).chain(accounts).collect()
}
