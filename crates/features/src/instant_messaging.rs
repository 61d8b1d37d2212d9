//! RFC 6121: Instant Messaging and Presence. This module only announces the stream features.
//!
//! Account homes implement rosters, presence and delivery, in `crates/accounts`.

use rookery_extension::{
    Feature, Features, Host, Registry, Spec, Stage, Standard, Status, StreamFeature,
};
use rookery_stanza::ns;
use rookery_xml::Element;

/// Announces the optional parts of RFC 6121.
#[derive(Debug)]
pub struct InstantMessaging;

/// Roster versioning (§2.6.1).
struct RosterVersioning;

/// Pre-approval of subscription requests (§3.4).
struct PreApproval;

// === impl InstantMessaging ===

impl Feature for InstantMessaging {
    fn spec(&self) -> Spec {
        Spec {
            name: "instant_messaging",
            source: "crates/accounts",
            standards: &[
                Standard {
                    document: "RFC 6121",
                    title: "XMPP: Instant Messaging and Presence",
                    version: "",
                    status: Status::Complete,
                    note: "",
                },
                Standard {
                    document: "XEP-0237",
                    title: "Roster Versioning",
                    version: "1.3",
                    status: Status::Complete,
                    note: "Now part of RFC 6121.",
                },
            ],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.stream_feature(RosterVersioning);
        registry.stream_feature(PreApproval);
    }
}

// === impl RosterVersioning ===

impl StreamFeature for RosterVersioning {
    fn advertise(&self, stage: Stage, _host: &Host, _features: &Features) -> Option<Element> {
        (stage == Stage::Binding).then(|| Element::new("ver", ns::ROSTER_VERSIONING))
    }
}

impl StreamFeature for PreApproval {
    fn advertise(&self, stage: Stage, _host: &Host, _features: &Features) -> Option<Element> {
        (stage == Stage::Binding).then(|| Element::new("sub", ns::PRE_APPROVAL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TestHost;

    fn announced(stage: Stage, name: &str, namespace: &str) -> bool {
        let fixture = TestHost::new();
        let features = fixture.features.stream_features(stage, &fixture.host);
        features.iter().any(|feature| feature.is(name, namespace))
    }

    #[test]
    fn roster_versioning_is_announced_by_s2_6_1() {
        assert!(announced(
            Stage::Binding,
            "ver",
            "urn:xmpp:features:rosterver"
        ));
        assert!(!announced(
            Stage::Authentication,
            "ver",
            "urn:xmpp:features:rosterver"
        ));
    }

    #[test]
    fn pre_approval_is_announced_by_s3_4() {
        assert!(announced(
            Stage::Binding,
            "sub",
            "urn:xmpp:features:pre-approval"
        ));
        assert!(!announced(
            Stage::Authentication,
            "sub",
            "urn:xmpp:features:pre-approval"
        ));
    }
}
