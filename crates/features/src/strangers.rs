//! Messages from strangers: people of other servers whom an account does not know.

use std::collections::BTreeMap;

use rookery_extension::{
    AccountData, AccountView, Feature, Hosts, Keep, Order, Registry, SessionEvents, Spec,
    StanzaFilter, Verdict,
};
use rookery_lifecycle::Settings;
use rookery_stanza::{Condition, IqType, Jid, Kind, MessageType, Stanza, StanzaError, ns};
use rookery_storage::{DataUpdate, DataWrite, Datum, StoreError, Subscription};
use rookery_telemetry::Counter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Parts;

/// How many of those are remembered whom an account has written to.
const CORRESPONDENTS: usize = 500;

/// `[features.strangers]`: people of other servers who are not in the contact list of an account, share no presence with it, are in
/// no room with it, and whom it has not written to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct Config {
    /// What becomes of their messages. They can ask for a subscription in any case.
    pub messages: Messages,
}

/// What becomes of messages from strangers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Messages {
    /// They arrive.
    #[default]
    Accept,
    /// They go back with `policy-violation`.
    Refuse,
}

/// Keeps out what strangers write, where the operator wants that.
#[derive(Clone, Debug)]
pub(crate) struct Strangers {
    settings: Settings<crate::Config>,
    hosts: Hosts,
    refused: Counter,
}

/// The bare addresses that an account has written to while they were strangers, and when, in unix milliseconds. Each is the name of a
/// record, which holds the time in eight bytes, the highest first.
#[derive(Clone, Debug, Default)]
struct Correspondents(BTreeMap<String, u64>);

// === impl Correspondents ===

impl AccountData for Correspondents {
    const KIND: &'static str = "correspondent";

    fn read(records: &[Datum]) -> Result<Option<Self>, StoreError> {
        let read = |record: &Datum| {
            let time = record.value.first_chunk().copied().unwrap_or_default();
            (record.name.clone(), u64::from_be_bytes(time))
        };
        Ok((!records.is_empty()).then(|| Self(records.iter().map(read).collect())))
    }
}

impl Correspondents {
    /// One more, in the place of the earliest if there are too many: what that changes in the store.
    fn add(&mut self, name: String, now: u64) -> Vec<DataWrite> {
        let (kind, mut writes) = (Self::KIND, Vec::new());
        let earliest = self.0.iter().min_by_key(|(_, time)| **time);
        if let Some((name, _)) = earliest.filter(|_| self.0.len() >= CORRESPONDENTS) {
            let name = name.clone();
            self.0.remove(&name);
            writes.push(DataWrite::Remove { kind, name });
        }
        self.0.insert(name.clone(), now);
        writes.push(DataWrite::Put {
            kind,
            name,
            value: now.to_be_bytes().to_vec(),
            terms: Vec::new(),
        });
        writes
    }
}

// === impl Strangers ===

impl Strangers {
    pub(crate) fn new(settings: &Settings<crate::Config>, parts: &Parts) -> Self {
        Self {
            settings: settings.clone(),
            hosts: parts.hosts.clone(),
            refused: parts.metrics.counter(
                "strangers_messages_refused_total",
                "How many messages of strangers on other servers are refused?",
            ),
        }
    }

    /// Whether messages from this address are refused.
    fn refuses(&self, from: &Jid, account: AccountView<'_>) -> bool {
        let roster = account.roster;
        let has_written = |to: &Correspondents| to.0.contains_key(from.bare_str());
        self.settings.get().strangers.messages == Messages::Refuse
            && !self.hosts.serve(from.domain())
            && !roster.lists(from)
            && roster.subscription(from) == Subscription::None
            && !account.kept.get().is_some_and(has_written)
            && !account.sessions.show_themselves_to(from)
    }
}

impl Feature for Strangers {
    fn spec(&self) -> Spec {
        Spec {
            name: "strangers",
            source: file!(),
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.account_data::<Correspondents>();
        registry.session_events((*self).clone());
        registry.filter(*self);
    }
}

impl SessionEvents for Strangers {
    /// Who gets a message may answer, and so may a service that is asked to do something, such as to send what is published. Clients
    /// send receipts and requests of type `get` by themselves, also to strangers.
    fn sent_to_other_server(&self, stanza: &Stanza, account: AccountView<'_>) -> Vec<Order> {
        let is_meant = match stanza.kind {
            Kind::Message(MessageType::Chat | MessageType::Normal) => {
                stanza.has("body", ns::CLIENT)
            }
            kind => kind == Kind::Iq(IqType::Set),
        };
        let Some(to) = stanza
            .to
            .as_ref()
            .filter(|to| is_meant && self.refuses(to, account))
        else {
            return Vec::new();
        };
        let mut correspondents: Correspondents = account.kept.get().cloned().unwrap_or_default();
        let update = DataUpdate {
            account: account.jid.clone(),
            writes: correspondents.add(to.bare_str().to_owned(), account.now),
            limit: self.settings.get().bytes_per_account,
        };
        vec![
            Order::Keep(Keep::new(Some(correspondents))),
            Order::Store(update),
        ]
    }
}

impl StanzaFilter for Strangers {
    fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> Verdict {
        let Kind::Message(MessageType::Chat | MessageType::Normal | MessageType::Headline) =
            stanza.kind
        else {
            return Verdict::Pass;
        };
        let own = account.jid.domain();
        let Some(from) = stanza.from.as_ref().filter(|from| from.domain() != own) else {
            return Verdict::Pass;
        };
        if !self.refuses(from, account) {
            return Verdict::Pass;
        }
        self.refused.increment();
        let error = StanzaError::new(Condition::PolicyViolation);
        Verdict::Refuse(error.with_text("this account takes messages from its contacts only"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Scene;

    #[test]
    fn messages_of_strangers_are_refused_where_the_operator_wants_that() {
        let message = |from: &str, kind: &str| {
            format!(
                "<message from='{from}' to='juliet@montague.lit' type='{kind}'><body>x</body></message>"
            )
        };
        let mut config = crate::Config::default();
        let scene = Scene::with_config(&config);
        let stranger = message("tybalt@capulet.lit/x", "chat");
        assert_eq!(scene.inbound(&stranger).0, Verdict::Pass);
        config.strangers.messages = Messages::Refuse;
        let scene = Scene::with_config(&config);
        let Verdict::Refuse(error) = scene.inbound(&stranger).0 else {
            panic!("it arrives");
        };
        assert_eq!(error.condition, Condition::PolicyViolation);
        for known in [
            message("romeo@montague.lit/x", "chat"),
            message("orchard@conference.capulet.lit/tybalt", "groupchat"),
            message("tybalt@capulet.lit/x", "error"),
        ] {
            assert_eq!(scene.inbound(&known).0, Verdict::Pass, "{known}");
        }
    }

    fn refusing() -> Scene {
        let mut config = crate::Config::default();
        config.strangers.messages = Messages::Refuse;
        Scene::with_config(&config)
    }

    fn is_heard(scene: &Scene, from: &str) -> bool {
        let message = format!("<message from='{from}' to='juliet@montague.lit'/>");
        scene.inbound(&message).0 == Verdict::Pass
    }

    #[test]
    fn who_was_written_to_may_answer_also_after_a_restart() {
        let scene = refusing();
        scene.send_to_other_server(
            "<message to='tybalt@capulet.lit/a' type='chat'><body>x</body></message>",
        );
        scene.send_to_other_server("<message to='sampson@capulet.lit'><received xmlns='urn:xmpp:receipts' id='1'/></message>");
        scene.send_to_other_server(
            "<iq to='news.capulet.lit' type='set' id='1'><a xmlns='b'/></iq>",
        );
        scene.send_to_other_server(
            "<iq to='sampson@capulet.lit' type='get' id='2'><a xmlns='b'/></iq>",
        );
        for _ in 0..2 {
            assert!(
                is_heard(&scene, "tybalt@capulet.lit/b") && is_heard(&scene, "news.capulet.lit")
            );
            assert!(!is_heard(&scene, "sampson@capulet.lit"));
            scene.load_again();
        }
    }

    #[test]
    fn of_too_many_who_were_written_to_the_earliest_is_a_stranger_again() {
        let scene = refusing();
        for number in (0..=CORRESPONDENTS).rev() {
            scene.at((CORRESPONDENTS - number) as u64);
            scene.send_to_other_server(&format!(
                "<message to='{number}@capulet.lit'><body>x</body></message>"
            ));
        }
        scene.load_again();
        let is_known = |number: &usize| is_heard(&scene, &format!("{number}@capulet.lit"));
        assert!((0..=CORRESPONDENTS).filter(is_known).eq(0..CORRESPONDENTS));
    }
}
