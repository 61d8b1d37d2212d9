//! RFC 3921 §3: Session Establishment, a request that does nothing.
//!
//! RFC 6121 has no such step: binding a resource starts the session. COMPAT: clients that know only RFC 3921 wait
//! for the feature and send the request; newer ones see that it is optional.

use rookery_extension::{
    EmptyPayloadIqSpec, Feature, FeatureRegistry, FeatureSpec, InstalledFeatures, IqAnswer,
    IqHandlerScope, IqMethod, SenderRelationToAccount, StreamFeature, StreamFeatureStage,
    SupportStatus, SupportedStandard, VirtualHost,
};
use rookery_stanza::ns;
use rookery_xml::Element;

/// Advertises and answers the legacy session establishment request of RFC 3921.
#[derive(Debug)]
pub struct LegacySessionFeature;

/// The session request. Without `to`, it is addressed to the sender's own account.
const SESSION: EmptyPayloadIqSpec = EmptyPayloadIqSpec {
    method: IqMethod::Set,
    name: "session",
    namespace: ns::SESSION,
    scope: IqHandlerScope {
        host: true,
        account: Some(SenderRelationToAccount::Own),
    },
};

// === impl LegacySessionFeature ===

impl Feature for LegacySessionFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "session_request",
            source: file!(),
            standards: &[SupportedStandard {
                document: "RFC 3921",
                title: "XMPP: Instant Messaging and Presence (obsolete)",
                version: "",
                status: SupportStatus::Partial,
                note: "Replaced by RFC 6121, which also serves RFC 3921 clients. Their session request (§3) succeeds and does nothing. Privacy lists (§10) are a host setting.",
            }],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.stream_feature(Self);
        registry.answer(SESSION, |_| IqAnswer::Now(Ok(None)));
    }
}

// === impl LegacySessionFeature ===

impl StreamFeature for LegacySessionFeature {
    fn advertise(
        &self,
        stage: StreamFeatureStage,
        _host: &VirtualHost,
        _features: &InstalledFeatures,
    ) -> Option<Element> {
        let StreamFeatureStage::Binding = stage else {
            return None;
        };
        let optional = Element::new("optional", ns::SESSION);
        Some(Element::new("session", ns::SESSION).with_child(optional))
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::Condition;

    use super::*;
    use crate::fixture::TestHost;

    const SESSION: &str = "<session xmlns='urn:ietf:params:xml:ns:xmpp-session'/>";

    #[test]
    fn feature_is_announced_after_authentication_by_s3() {
        let fixture = TestHost::new();
        let announced = |stage| {
            let features = fixture.features.stream_features(stage, &fixture.host);
            features
                .into_iter()
                .find(|feature| feature.is("session", ns::SESSION))
        };
        assert_eq!(announced(StreamFeatureStage::Authentication), None);
        let session = announced(StreamFeatureStage::Binding).unwrap();
        assert!(session.child("optional", ns::SESSION).is_some());
    }

    #[test]
    fn session_is_granted_by_s3() {
        let fixture = TestHost::new();
        assert_eq!(fixture.set_on_host(SESSION), Some(Ok(None)));
        assert_eq!(
            fixture.set_on_account(SESSION, SenderRelationToAccount::Own),
            Some(Ok(None))
        );
    }

    #[test]
    fn a_session_get_is_a_bad_request_by_s3() {
        let refused = Some(Err(Condition::BadRequest.into()));
        assert_eq!(TestHost::new().get_on_host(SESSION), refused);
    }

    #[test]
    fn a_session_request_to_another_account_is_not_handled() {
        assert_eq!(
            TestHost::new().set_on_account(SESSION, SenderRelationToAccount::Subscriber),
            None
        );
    }
}
