//! XEP-0202: Entity Time.

use rookery_extension::{
    EmptyPayloadIqSpec, Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqHandlerScope, IqMethod,
    SupportStatus, SupportedStandard,
};
use rookery_lifecycle::Clock;
use rookery_stanza::date;
use rookery_xml::Element;

/// The namespace of XEP-0202: Entity Time.
const NAMESPACE: &str = "urn:xmpp:time";

/// Answers time requests to a host.
#[derive(Debug)]
pub struct EntityTimeFeature {
    clock: Clock,
}

/// The IQ request that asks a host for its time.
const TIME: EmptyPayloadIqSpec = EmptyPayloadIqSpec {
    method: IqMethod::Get,
    name: "time",
    namespace: NAMESPACE,
    scope: IqHandlerScope {
        host: true,
        account: None,
    },
};

// === impl EntityTimeFeature ===

impl EntityTimeFeature {
    /// Creates the feature with this clock.
    pub fn new(clock: Clock) -> Self {
        Self { clock }
    }

    /// Builds the reply (§2) in UTC (XEP-0082 §3.2). Whole seconds are precise enough.
    fn time(&self) -> Element {
        let whole_seconds = self.clock.unix_millis() / 1000 * 1000;
        let utc = date::format(i64::try_from(whole_seconds).unwrap_or(i64::MAX));
        Element::new("time", NAMESPACE)
            .with_child(Element::new("tzo", NAMESPACE).with_text("+00:00"))
            .with_child(Element::new("utc", NAMESPACE).with_text(utc))
    }
}

// === impl EntityTimeFeature ===

impl Feature for EntityTimeFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "entity_time",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0202",
                title: "Entity Time",
                version: "2.0",
                status: SupportStatus::Complete,
                note: "The offset is always UTC, regardless of the server's time zone.",
            }],
            host_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.answer(TIME, move |_| IqAnswer::Now(Ok(Some(self.time()))));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rookery_extension::SenderRelationToAccount;
    use rookery_stanza::Condition;

    use super::*;
    use crate::fixture::TestHost;

    const TIME: &str = "<time xmlns='urn:xmpp:time'/>";

    fn reported(fixture: &TestHost) -> (String, String) {
        let time = fixture.host_reply(TIME);
        let text = |name| time.child(name, NAMESPACE).unwrap().text().into_owned();
        (text("tzo"), text("utc"))
    }

    #[tokio::test(start_paused = true)]
    async fn host_returns_offset_and_utc_by_s2() {
        let fixture = TestHost::new();
        let now = i64::try_from(fixture.clock.unix_millis()).unwrap();
        let (tzo, utc) = reported(&fixture);
        assert_eq!(tzo, "+00:00");
        assert!(
            utc.ends_with('Z') && utc.len() == "2006-12-19T17:58:35Z".len(),
            "{utc}"
        );
        assert_eq!(date::parse(&utc), Some(now / 1000 * 1000));
    }

    #[tokio::test(start_paused = true)]
    async fn reported_time_follows_the_clock() {
        let fixture = TestHost::new();
        let before = date::parse(&reported(&fixture).1).unwrap();
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(date::parse(&reported(&fixture).1), Some(before + 3_600_000));
    }

    #[test]
    fn accounts_do_not_answer_time_requests() {
        assert_eq!(
            TestHost::new().get_on_account(TIME, SenderRelationToAccount::Own),
            None
        );
    }

    #[test]
    fn a_time_set_is_a_bad_request() {
        let refused = Some(Err(Condition::BadRequest.into()));
        assert_eq!(TestHost::new().set_on_host(TIME), refused);
    }

    #[test]
    fn host_announces_entity_time_by_s4() {
        let fixture = TestHost::new();
        assert!(fixture.host_announces("urn:xmpp:time"));
        assert!(!fixture.account_announces("urn:xmpp:time"));
    }
}
