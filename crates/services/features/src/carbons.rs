//! XEP-0280: Message Carbons.
//!
//! A client requests copies of the messages that the account's other clients send and receive. This
//! module only subscribes the client's session to the topic [`ns::CARBONS`]. The account's actor
//! makes the copies (§7, §8).

use futures_util::FutureExt;
use futures_util::future::ready;
use rookery_extension::{
    EmptyPayloadIqSpec, Feature, FeatureAction, FeatureRegistry, FeatureSpec, IqAnswer,
    IqAnswerWithActions, IqHandlerScope, IqMethod, SenderRelationToAccount, SupportStatus,
    SupportedStandard,
};
use rookery_stanza::ns;
use rookery_stanza::payload::carbon::CarbonsToggle;

/// The disco feature with which a server announces that it copies exactly the messages that XEP-0280 §6.1 recommends
/// (§6.2).
const RULES: &str = "urn:xmpp:carbons:rules:0";

/// Lets clients enable and disable carbons.
#[derive(Debug)]
pub struct CarbonsFeature;

/// Describes the IQ that enables (§4) or disables (§5) carbons. A client sends it to its own
/// account, and it affects only that client.
const fn switch_request(switch: CarbonsToggle) -> EmptyPayloadIqSpec {
    EmptyPayloadIqSpec {
        method: IqMethod::Set,
        name: switch.as_str(),
        namespace: ns::CARBONS,
        scope: IqHandlerScope {
            host: false,
            account: Some(SenderRelationToAccount::Own),
        },
    }
}

// === impl CarbonsFeature ===

impl Feature for CarbonsFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "carbons",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0280",
                title: "Message Carbons",
                version: "1.0.1",
                status: SupportStatus::Complete,
                note: "",
            }],
            host_features: &[ns::CARBONS, RULES],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        // Enabling or disabling carbons twice is not an error (XEP-0280 §10.1).
        registry.answer(switch_request(CarbonsToggle::Enable), |_| {
            apply_and_reply(FeatureAction::SubscribeToPushes(ns::CARBONS))
        });
        registry.answer(switch_request(CarbonsToggle::Disable), |_| {
            apply_and_reply(FeatureAction::UnsubscribeFromPushes(ns::CARBONS))
        });
    }
}

/// Builds an answer that switches carbons on or off for the session, and then sends an empty result.
fn apply_and_reply(order: FeatureAction) -> IqAnswer {
    let outcome = IqAnswerWithActions {
        answer: Ok(None),
        before: vec![order],
        after: Vec::new(),
    };
    IqAnswer::Ordered(ready(outcome).boxed())
}

#[cfg(test)]
mod tests {
    use rookery_stanza::Condition;

    use super::*;
    use crate::fixture::TestHost;

    const ENABLE: &str = "<enable xmlns='urn:xmpp:carbons:2'/>";
    const DISABLE: &str = "<disable xmlns='urn:xmpp:carbons:2'/>";

    /// Sends `request`, expects an empty result, and returns whether carbons are then on for the
    /// session.
    fn follows_after(fixture: &TestHost, request: &str) -> bool {
        assert_eq!(
            fixture.set_on_account(request, SenderRelationToAccount::Own),
            Some(Ok(None))
        );
        match fixture.orders()[..] {
            [FeatureAction::SubscribeToPushes(ns::CARBONS)] => true,
            [FeatureAction::UnsubscribeFromPushes(ns::CARBONS)] => false,
            ref others => panic!("{others:?}"),
        }
    }

    #[test]
    fn enable_and_disable_are_idempotent_by_s10_1() {
        let fixture = TestHost::new();
        assert!(follows_after(&fixture, ENABLE));
        assert!(follows_after(&fixture, ENABLE));
        assert!(!follows_after(&fixture, DISABLE));
        assert!(!follows_after(&fixture, DISABLE));
        assert!(follows_after(&fixture, ENABLE));
    }

    #[test]
    fn requests_are_sets_by_s4_and_s5() {
        for request in [ENABLE, DISABLE] {
            let refused = Some(Err(Condition::BadRequest.into()));
            assert_eq!(TestHost::new().get_on_own(request), refused);
        }
    }

    #[test]
    fn carbons_can_be_toggled_only_on_the_own_account_by_s5_1() {
        let fixture = TestHost::new();
        for request in [ENABLE, DISABLE] {
            assert_eq!(
                fixture.set_on_account(request, SenderRelationToAccount::Subscriber),
                None
            );
            assert_eq!(fixture.set_on_host(request), None);
        }
        assert!(fixture.orders().is_empty());
    }

    #[test]
    fn host_announces_carbons_and_their_rules_by_s3_and_s6_2() {
        let fixture = TestHost::new();
        assert!(fixture.host_announces(ns::CARBONS));
        assert!(fixture.host_announces(RULES));
    }
}
