//! XEP-0045 §7.2.13 and §7.2.14: the discussion history sent on joining.

use std::collections::VecDeque;

use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{BareJid, Jid, Stanza, date};
use rookery_xml::Element;

use super::step::{RoomEffect, RoomInputOutcome};
use super::{MessageVersions, Room};
use crate::{MAX_ANSWER_BYTES, ns};

/// The most recent messages of a room, in their broadcast form, which are sent to joining users.
#[derive(Debug, Default)]
pub(crate) struct DiscussionHistory {
    messages: VecDeque<HistoryMessage>,
}

/// A message, and when the room received it, in unix milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct HistoryMessage {
    pub(crate) stanza: Stanza,
    pub(crate) received: u64,
}

/// The history limits that a joining user requests (§7.2.14).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Maximum total characters, counting whole stanzas.
    pub characters: Option<usize>,
    /// Maximum number of messages.
    pub stanzas: Option<usize>,
    /// Only messages received at this time or later, in unix milliseconds.
    pub since: Option<u64>,
    /// Only messages received at this time or earlier, in unix milliseconds.
    pub until: Option<u64>,
}

// === impl DiscussionHistory ===

impl DiscussionHistory {
    /// Appends a message, and drops the oldest ones so that at most `most` remain.
    pub(crate) fn push(&mut self, stanza: Stanza, received: u64, most: usize) {
        self.messages.push_back(HistoryMessage { stanza, received });
        while self.messages.len() > most {
            self.messages.pop_front();
        }
    }

    /// Removes the matching messages, after a retraction.
    pub(crate) fn remove_matching(&mut self, is_it: impl Fn(&Stanza) -> bool) {
        self.messages.retain(|past| !is_it(&past.stanza));
    }

    /// Removes the matching message, and its other versions (XEP-0308).
    pub(crate) fn remove_versions(&mut self, is_it: impl Fn(&Stanza) -> bool) {
        let Some(index) = self.messages.iter().position(|it| is_it(&it.stanza)) else {
            return;
        };
        let mut later = self.messages.split_off(index);
        if let Some(mut versions) = later
            .pop_front()
            .and_then(|it| MessageVersions::of(&it.stanza))
        {
            for earlier in std::mem::take(&mut self.messages).into_iter().rev() {
                if !versions.add_earlier(&earlier.stanza) {
                    self.messages.push_front(earlier);
                }
            }
            later.retain(|it| !versions.add_later(&it.stanza));
        }
        self.messages.append(&mut later);
    }

    /// The newest messages within the limits, oldest first, each with a `<delay/>` for the time of receipt.
    pub(crate) fn select(&self, room: &BareJid, wanted: HistoryLimits, most: usize) -> Vec<Stanza> {
        let stanzas = wanted.stanzas.unwrap_or(most).min(most);
        let mut left = wanted.characters.unwrap_or(usize::MAX);
        let (mut chosen, mut bytes) = (Vec::new(), 0);
        let is_later = |past: &&HistoryMessage| wanted.until.is_some_and(|it| past.received > it);
        for past in self
            .messages
            .iter()
            .rev()
            .skip_while(is_later)
            .take(stanzas)
        {
            if wanted.since.is_some_and(|since| past.received < since) {
                break;
            }
            let stamp = i64::try_from(past.received).unwrap_or(i64::MAX);
            let delay = DelayedDelivery::new(room.to_jid(), stamp).to_element();
            let stanza = past.stanza.clone().with_payload(delay);
            let mut written = Vec::new();
            stanza.write(&mut written);
            bytes += written.len();
            // Stop at the server's byte limit: XEP-0045 §7.2.13 lets a room send less history than was requested.
            if bytes > MAX_ANSWER_BYTES && !chosen.is_empty() {
                break;
            }
            let Some(rest) = left.checked_sub(String::from_utf8_lossy(&written).chars().count())
            else {
                break;
            };
            left = rest;
            chosen.push(stanza);
        }
        chosen.reverse();
        chosen
    }
}

// === impl Room ===

impl Room {
    /// The time of the latest join among the clients now in the room, in unix milliseconds.
    pub(crate) fn latest_join_time(&self) -> u64 {
        let entered = self.occupants.clients().map(|(_, client)| client.joined_at);
        entered.max().unwrap_or_default()
    }

    /// Resends messages whose delivery a node crash may have interrupted. Each goes to the clients that were in the
    /// room when it was first sent. A session that already has the message drops the duplicate.
    pub(crate) fn resend_messages(&self, last: Vec<HistoryMessage>) -> RoomInputOutcome {
        let mut step = RoomInputOutcome::default();
        for HistoryMessage { stanza, received } in last {
            if self.is_publishing {
                step.effects.push(RoomEffect::Republish(stanza.clone()));
            }
            let clients = self.occupants.clients();
            let remote_has_it = received <= self.checkpoint.remote_settled_until;
            let there = clients.filter(|(_, client)| {
                client.joined_at < received && (client.session > 0 || !remote_has_it)
            });
            step.fan_out(
                stanza,
                there.map(|(_, client)| client.jid.clone()).collect(),
            );
        }
        step
    }

    /// Returns the sender's clients that still need the echo of a groupchat message that was resent after a crash.
    ///
    /// When the room was reloaded, it rebroadcast the message only to clients that had joined before `received`. So the
    /// result has the clients that joined later. It also has all local clients, because their sessions drop duplicates.
    pub(crate) fn senders_awaiting_reflection(&self, message: &Stanza, received: u64) -> Vec<Jid> {
        let nick = message.from.as_ref().and_then(Jid::resource);
        let clients = self.occupants.clients();
        let own = clients.filter(|(occupant, _)| occupant.address.resource() == nick);
        let waiting = own.filter(|(_, client)| client.joined_at >= received || client.session > 0);
        waiting.map(|(_, client)| client.jid.clone()).collect()
    }
}

// === impl HistoryLimits ===

impl HistoryLimits {
    /// Reads the limits from the `<x/>` of a join. Malformed attributes are ignored.
    pub(crate) fn of(x: &Element, now: u64) -> Self {
        let Some(history) = x.child("history", ns::MUC) else {
            return Self::default();
        };
        let number = |name| history.attribute(name)?.trim().parse::<usize>().ok();
        let seconds =
            number("seconds").map(|it| now.saturating_sub((it as u64).saturating_mul(1000)));
        let since = history.attribute("since").and_then(date::parse);
        let since = since.map(|it| u64::try_from(it).unwrap_or(0));
        Self {
            characters: number("maxchars"),
            stanzas: number("maxstanzas"),
            since: seconds.into_iter().chain(since).max(),
            until: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_number_of_seconds_means_all_history() {
        let history =
            Element::new("history", ns::MUC).with_attribute("seconds", usize::MAX.to_string());
        let x = Element::new("x", ns::MUC).with_child(history);
        assert_eq!(HistoryLimits::of(&x, 5000).since, Some(0));
    }
}
