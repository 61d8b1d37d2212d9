//! RFC 6121: Instant Messaging and Presence. This module only announces the stream features.
//!
//! Rosters, presence and delivery are implemented in `crates/messaging/accounts`.

use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, InstalledFeatures, StreamFeature, StreamFeatureStage,
    SupportStatus, SupportedStandard, VirtualHost,
};
use rookery_stanza::ns;
use rookery_xml::Element;

/// Announces the optional parts of RFC 6121.
#[derive(Debug)]
pub struct InstantMessagingFeature;

/// Roster versioning (§2.6.1).
struct RosterVersioningStreamFeature;

/// Pre-approval of subscription requests (§3.4).
struct PreApprovalStreamFeature;

// === impl InstantMessagingFeature ===

impl Feature for InstantMessagingFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "instant_messaging",
            source: "crates/messaging/accounts",
            standards: &[
                SupportedStandard {
                    document: "RFC 6121",
                    title: "XMPP: Instant Messaging and Presence",
                    version: "",
                    status: SupportStatus::Complete,
                    note: "",
                },
                SupportedStandard {
                    document: "XEP-0237",
                    title: "Roster Versioning",
                    version: "1.3",
                    status: SupportStatus::Complete,
                    note: "Now part of RFC 6121.",
                },
            ],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.stream_feature(RosterVersioningStreamFeature);
        registry.stream_feature(PreApprovalStreamFeature);
    }
}

// === impl RosterVersioningStreamFeature ===

impl StreamFeature for RosterVersioningStreamFeature {
    fn advertise(
        &self,
        stage: StreamFeatureStage,
        _host: &VirtualHost,
        _features: &InstalledFeatures,
    ) -> Option<Element> {
        (stage == StreamFeatureStage::Binding).then(|| Element::new("ver", ns::ROSTER_VERSIONING))
    }
}

impl StreamFeature for PreApprovalStreamFeature {
    fn advertise(
        &self,
        stage: StreamFeatureStage,
        _host: &VirtualHost,
        _features: &InstalledFeatures,
    ) -> Option<Element> {
        (stage == StreamFeatureStage::Binding).then(|| Element::new("sub", ns::PRE_APPROVAL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TestHost;

    fn announced(stage: StreamFeatureStage, name: &str, namespace: &str) -> bool {
        let fixture = TestHost::new();
        let features = fixture.features.stream_features(stage, &fixture.host);
        features.iter().any(|feature| feature.is(name, namespace))
    }

    #[test]
    fn roster_versioning_is_announced_by_s2_6_1() {
        assert!(announced(
            StreamFeatureStage::Binding,
            "ver",
            "urn:xmpp:features:rosterver"
        ));
        assert!(!announced(
            StreamFeatureStage::Authentication,
            "ver",
            "urn:xmpp:features:rosterver"
        ));
    }

    #[test]
    fn pre_approval_is_announced_by_s3_4() {
        assert!(announced(
            StreamFeatureStage::Binding,
            "sub",
            "urn:xmpp:features:pre-approval"
        ));
        assert!(!announced(
            StreamFeatureStage::Authentication,
            "sub",
            "urn:xmpp:features:pre-approval"
        ));
    }
}
