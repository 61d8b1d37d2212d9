//! Policy for messages from strangers: users of other servers that an account does not know.

use std::collections::BTreeMap;

use rookery_extension::{
    AccountData, AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec,
    FeatureStateUpdate, FilterVerdict, SessionEventHandler, StanzaFilter, VirtualHosts,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{Condition, IqType, Jid, MessageType, Stanza, StanzaError, StanzaType, ns};
use rookery_storage::{
    AccountRecord, AccountRecordUpdate, AccountRecordWrite, StoreError, Subscription,
};
use rookery_telemetry::Counter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::FeatureDependencies;

/// An account remembers up to this many non-contacts that it has written to, so that their replies
/// are accepted.
const MAX_CORRESPONDENTS: usize = 500;

/// `[features.strangers]`: messages from strangers. A stranger is a user of another server who is not in the
/// account's roster, shares no presence or room with it, and has not been written to by it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct StrangersConfig {
    /// Whether to accept or refuse messages from strangers. Subscription requests are always allowed.
    pub messages: StrangerMessagePolicy,
}

/// Policy for messages from strangers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StrangerMessagePolicy {
    /// Deliver the messages.
    #[default]
    Accept,
    /// Bounce the messages with `policy-violation`.
    Refuse,
}

/// Refuses messages from strangers, if so configured.
#[derive(Clone, Debug)]
pub(crate) struct StrangerFilter {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    hosts: ReloadableSettings<VirtualHosts>,
    refused: Counter,
}

/// The non-contacts that an account has written to, so that their replies are accepted.
///
/// Maps bare JID to time in unix milliseconds. Each is stored as a record named by the JID, with the time as a
/// big-endian `u64`.
#[derive(Clone, Debug, Default)]
struct ContactedStrangers(BTreeMap<String, u64>);

// === impl ContactedStrangers ===

impl AccountData for ContactedStrangers {
    const KIND: &'static str = "correspondent";

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let read = |record: &AccountRecord| {
            let time = record.value.first_chunk().copied().unwrap_or_default();
            (record.name.clone(), u64::from_be_bytes(time))
        };
        Ok((!records.is_empty()).then(|| Self(records.iter().map(read).collect())))
    }
}

impl ContactedStrangers {
    /// Records that the account wrote to this bare JID, evicting the oldest entry if the list is
    /// full. Returns the store writes.
    fn add(&mut self, name: String, now: u64) -> Vec<AccountRecordWrite> {
        let (kind, mut writes) = (Self::KIND, Vec::new());
        let earliest = self.0.iter().min_by_key(|(_, time)| **time);
        if let Some((name, _)) = earliest.filter(|_| self.0.len() >= MAX_CORRESPONDENTS) {
            let name = name.clone();
            self.0.remove(&name);
            writes.push(AccountRecordWrite::Remove { kind, name });
        }
        self.0.insert(name.clone(), now);
        writes.push(AccountRecordWrite::Put {
            kind,
            name,
            value: now.to_be_bytes().to_vec(),
            terms: Vec::new(),
        });
        writes
    }
}

// === impl StrangerFilter ===

impl StrangerFilter {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        parts: &FeatureDependencies,
    ) -> Self {
        Self {
            settings: settings.clone(),
            hosts: parts.hosts.clone(),
            refused: parts.metrics.counter(
                "strangers_messages_refused_total",
                "Messages refused under `features.strangers.messages`: the sender is a user of \
                 another server with whom the recipient has had no contact.",
            ),
        }
    }

    /// Whether messages from this address are refused.
    fn refuses(&self, from: &Jid, account: AccountView<'_>) -> bool {
        let roster = account.roster;
        let has_written = |to: &ContactedStrangers| to.0.contains_key(from.bare_str());
        self.settings.get().strangers.messages == StrangerMessagePolicy::Refuse
            && !self.hosts.get().is_local_domain(from.domain())
            && !roster.has_contact(from)
            && roster.subscription(from) == Subscription::None
            && !account.feature_state.get().is_some_and(has_written)
            && !account.sessions.sent_directed_presence_to(from)
    }
}

impl Feature for StrangerFilter {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "strangers",
            source: file!(),
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<ContactedStrangers>();
        registry.session_events((*self).clone());
        registry.filter(*self);
    }
}

impl SessionEventHandler for StrangerFilter {
    /// Remembers the recipient of a message or an IQ set (such as a pubsub subscription), so that their replies are
    /// accepted. Receipts and IQ gets do not count, because clients send them automatically, even to strangers.
    fn on_send_to_remote(&self, stanza: &Stanza, account: AccountView<'_>) -> Vec<FeatureAction> {
        let is_meant = match stanza.kind {
            StanzaType::Message(MessageType::Chat | MessageType::Normal) => {
                stanza.has("body", ns::CLIENT)
            }
            kind => kind == StanzaType::Iq(IqType::Set),
        };
        let Some(to) = stanza
            .to
            .as_ref()
            .filter(|to| is_meant && self.refuses(to, account))
        else {
            return Vec::new();
        };
        let mut correspondents: ContactedStrangers =
            account.feature_state.get().cloned().unwrap_or_default();
        let update = AccountRecordUpdate {
            account: account.jid.clone(),
            writes: correspondents.add(to.bare_str().to_owned(), account.now),
            limit: self.settings.get().bytes_per_account,
        };
        vec![
            FeatureAction::UpdateState(FeatureStateUpdate::new(Some(correspondents))),
            FeatureAction::Store(update),
        ]
    }
}

impl StanzaFilter for StrangerFilter {
    fn rule(&self) -> &'static str {
        "the setting features.strangers"
    }

    fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        let StanzaType::Message(MessageType::Chat | MessageType::Normal | MessageType::Headline) =
            stanza.kind
        else {
            return FilterVerdict::Pass;
        };
        let own = account.jid.domain();
        let Some(from) = stanza.from.as_ref().filter(|from| from.domain() != own) else {
            return FilterVerdict::Pass;
        };
        if !self.refuses(from, account) {
            return FilterVerdict::Pass;
        }
        self.refused.increment();
        let error = StanzaError::new(Condition::PolicyViolation);
        FilterVerdict::Refuse(error.with_text("this account only accepts messages from contacts"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TestHost;

    #[test]
    fn messages_from_strangers_are_refused_if_configured() {
        let message = |from: &str, kind: &str| {
            format!(
                "<message from='{from}' to='juliet@montague.lit' type='{kind}'><body>x</body></message>"
            )
        };
        let mut config = crate::FeaturesConfig::default();
        let fixture = TestHost::with_config(&config);
        let stranger = message("tybalt@capulet.lit/x", "chat");
        assert_eq!(fixture.inbound(&stranger).0, FilterVerdict::Pass);
        config.strangers.messages = StrangerMessagePolicy::Refuse;
        let fixture = TestHost::with_config(&config);
        let FilterVerdict::Refuse(error) = fixture.inbound(&stranger).0 else {
            panic!("the message was not refused");
        };
        assert_eq!(error.condition, Condition::PolicyViolation);
        for known in [
            message("romeo@montague.lit/x", "chat"),
            message("orchard@conference.capulet.lit/tybalt", "groupchat"),
            message("tybalt@capulet.lit/x", "error"),
        ] {
            assert_eq!(fixture.inbound(&known).0, FilterVerdict::Pass, "{known}");
        }
    }

    fn refusing() -> TestHost {
        let mut config = crate::FeaturesConfig::default();
        config.strangers.messages = StrangerMessagePolicy::Refuse;
        TestHost::with_config(&config)
    }

    fn is_accepted(fixture: &TestHost, from: &str) -> bool {
        let message = format!("<message from='{from}' to='juliet@montague.lit'/>");
        fixture.inbound(&message).0 == FilterVerdict::Pass
    }

    #[test]
    fn a_past_recipient_may_reply_even_after_a_restart() {
        let fixture = refusing();
        fixture.send_to_other_server(
            "<message to='tybalt@capulet.lit/a' type='chat'><body>x</body></message>",
        );
        fixture.send_to_other_server("<message to='sampson@capulet.lit'><received xmlns='urn:xmpp:receipts' id='1'/></message>");
        fixture.send_to_other_server(
            "<iq to='news.capulet.lit' type='set' id='1'><a xmlns='b'/></iq>",
        );
        fixture.send_to_other_server(
            "<iq to='sampson@capulet.lit' type='get' id='2'><a xmlns='b'/></iq>",
        );
        for _ in 0..2 {
            assert!(
                is_accepted(&fixture, "tybalt@capulet.lit/b")
                    && is_accepted(&fixture, "news.capulet.lit")
            );
            assert!(!is_accepted(&fixture, "sampson@capulet.lit"));
            fixture.reload();
        }
    }

    #[test]
    fn the_oldest_correspondent_is_evicted_at_the_limit() {
        let fixture = refusing();
        for number in (0..=MAX_CORRESPONDENTS).rev() {
            fixture.at((MAX_CORRESPONDENTS - number) as u64);
            fixture.send_to_other_server(&format!(
                "<message to='{number}@capulet.lit'><body>x</body></message>"
            ));
        }
        fixture.reload();
        let is_known = |number: &usize| is_accepted(&fixture, &format!("{number}@capulet.lit"));
        assert!(
            (0..=MAX_CORRESPONDENTS)
                .filter(is_known)
                .eq(0..MAX_CORRESPONDENTS)
        );
    }
}
