//! Repeats presence after a restart of all nodes. Sessions that were still saved on disk have missed its broadcasts
//! and probes.

use std::collections::BTreeMap;

use rookery_accounts::{AccountEffect, AccountInput, InputSourceAndPermit};
use rookery_delivery::ClusterPeerRouting;
use rookery_stanza::{Jid, PresenceType, Stanza, StanzaType};

use crate::shard::WorkerLocalAccounts;
use crate::shard::slot::LoadedAccount;

/// Maximum sessions of one shard whose presence is repeated.
const MAX_SESSIONS: usize = 100_000;

/// The full JIDs that have sent presence.
pub(super) type EarlyPresence = BTreeMap<Jid, SentPresence>;

/// The part of a session's presence that can be repeated without its account.
#[derive(Debug, Default)]
pub(in crate::shard) struct SentPresence {
    /// Its unavailable presence and the recipients, if that was the last.
    departure: Option<(Stanza, Vec<Jid>)>,
    /// The contacts that it has probed.
    probed: Vec<Jid>,
    /// The recipients of its available presence.
    subscribers: Vec<Jid>,
}

impl WorkerLocalAccounts {
    /// Remembers the sender of a presence broadcast or of probes, if other nodes may still restore sessions.
    pub(in crate::shard) fn record_early_presence(&mut self, effect: &AccountEffect) {
        let Some(remote) = &mut self.remote else {
            return;
        };
        let is_over = remote.early_presence.is_empty() && self.shards.restoring.try_read().is_ok();
        if is_over || remote.early_presence.len() >= MAX_SESSIONS {
            return;
        }
        let (from, departure) = match effect {
            AccountEffect::Probe { from, .. } => (Some(from), None),
            AccountEffect::FanOut { stanza, to } => match stanza.kind {
                StanzaType::Presence(PresenceType::Available) => (stanza.from.as_ref(), None),
                StanzaType::Presence(PresenceType::Unavailable) => {
                    (stanza.from.as_ref(), Some((stanza.clone(), to.clone())))
                }
                _ => return,
            },
            _ => return,
        };
        let Some(from) = from else { return };
        let sent = remote.early_presence.entry(from.clone()).or_default();
        match effect {
            AccountEffect::Probe { to, .. } => sent.probed.clone_from(to),
            AccountEffect::FanOut { to, .. } if departure.is_none() => {
                sent.subscribers.clone_from(to);
            }
            _ => {}
        }
        match (&mut sent.departure, departure) {
            // Subscribers and the recipients of directed presence are told separately.
            (Some((_, to)), Some((_, more))) => {
                to.extend(more);
                to.sort_unstable();
                to.dedup();
            }
            (last, departure) => *last = departure,
        }
    }

    /// Repeats the remembered presence, once the other nodes have restored their sessions, or as a last chance if this
    /// node `is_stopping`.
    pub(in crate::shard) fn repeat_early_presence(&mut self, is_stopping: bool) {
        let Some(remote) = &mut self.remote else {
            return;
        };
        if remote.early_presence.is_empty()
            || !is_stopping && self.shards.restoring.try_read().is_err()
        {
            return;
        }
        let nodes = remote.nodes.clone();
        // An account that moves away drops its queued repetitions, so those wait until the move has ended.
        let (later, due): (EarlyPresence, EarlyPresence) =
            std::mem::take(&mut remote.early_presence)
                .into_iter()
                .partition(|(jid, _)| self.slots.of(&jid.bare()).is_some_and(|it| is_moving(it)));
        self.repeat_presence(due, &*nodes);
        if let Some(remote) = &mut self.remote {
            remote.early_presence.extend(later);
        }
    }

    fn repeat_presence(&mut self, due: EarlyPresence, nodes: &dyn ClusterPeerRouting) {
        for (jid, sent) in due {
            let SentPresence {
                departure,
                probed,
                mut subscribers,
            } = sent;
            let account = jid.bare();
            let slot = self.slots.of(&account);
            let session = slot.and_then(|slot| slot.home.account.session_at(&jid));
            // A newer session with this JID may have sent presence from another node.
            let is_elsewhere = || {
                session.is_none()
                    && nodes
                        .sessions(&account)
                        .iter()
                        .any(|(key, _)| key.jid == jid)
            };
            if departure.is_none() && is_elsewhere() {
                // The account has moved. A probe from each subscriber makes its new home send the current presence.
                subscribers.retain(|it| !self.env.hosts.is_external(it.domain()));
                for from in subscribers {
                    let to = vec![account.to_jid()];
                    self.dispatcher
                        .send(AccountEffect::Probe { from, to }, None);
                }
                let (from, to) = (jid.clone(), probed);
                self.dispatcher
                    .send(AccountEffect::Probe { from, to }, None);
            }
            if let Some((stanza, to)) = departure.filter(|_| !is_elsewhere()) {
                self.dispatcher
                    .send(AccountEffect::FanOut { stanza, to }, None);
            }
            if let Some(session) = session {
                let input = AccountInput::RepeatPresence(session);
                self.submit_input(&account, input, InputSourceAndPermit::default());
            }
        }
    }
}

fn is_moving(slot: &LoadedAccount) -> bool {
    let is_suspend = |input: &AccountInput| matches!(input, AccountInput::Suspend(_));
    slot.is_leaving()
        || slot.home.account.has_suspended()
        || slot.home.queue.find(is_suspend).is_some()
}
