//! XEP-0199: XMPP Ping.
//!
//! Pings to full JIDs are delivered like any other request and answered by the client.

use rookery_extension::{
    EmptyPayloadIqSpec, Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqHandlerScope, IqMethod,
    SenderRelationToAccount, SupportStatus, SupportedStandard,
};
use rookery_stanza::ns;

/// Answers pings to hosts and accounts.
#[derive(Debug)]
pub struct PingFeature;

/// The ping request (XEP-0199 §3). A ping to the sender's own account counts as a ping to the
/// server (§4.2). The server also answers for other accounts, but only to their presence
/// subscribers (§4.4).
const PING: EmptyPayloadIqSpec = EmptyPayloadIqSpec {
    method: IqMethod::Get,
    name: "ping",
    namespace: ns::PING,
    scope: IqHandlerScope {
        host: true,
        account: Some(SenderRelationToAccount::Subscriber),
    },
};

// === impl PingFeature ===

impl Feature for PingFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "ping",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0199",
                title: "XMPP Ping",
                version: "2.0.1",
                status: SupportStatus::Complete,
                note: "",
            }],
            host_features: &[ns::PING],
            account_features: &[ns::PING],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.answer(PING, |_| IqAnswer::Now(Ok(None)));
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::Condition;

    use super::*;
    use crate::fixture::TestHost;

    const PING: &str = "<ping xmlns='urn:xmpp:ping'/>";

    #[test]
    fn host_answers_with_an_empty_result_by_s4_2() {
        assert_eq!(TestHost::new().get_on_host(PING), Some(Ok(None)));
    }

    #[test]
    fn a_ping_to_the_own_account_is_answered_by_s4_2() {
        assert_eq!(TestHost::new().get_on_own(PING), Some(Ok(None)));
    }

    #[test]
    fn an_account_answers_pings_from_subscribers_but_not_strangers_by_s4_4() {
        let fixture = TestHost::new();
        assert_eq!(
            fixture.get_on_account(PING, SenderRelationToAccount::Subscriber),
            Some(Ok(None))
        );
        assert_eq!(
            fixture.get_on_account(PING, SenderRelationToAccount::Stranger),
            None
        );
    }

    #[test]
    fn ping_is_a_get_by_s3() {
        let refused = Some(Err(Condition::BadRequest.into()));
        assert_eq!(TestHost::new().set_on_host(PING), refused);
    }

    #[test]
    fn host_and_accounts_announce_ping_by_s5() {
        let fixture = TestHost::new();
        assert!(fixture.host_announces("urn:xmpp:ping"));
        assert!(fixture.account_announces("urn:xmpp:ping"));
    }
}
