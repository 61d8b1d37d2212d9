//! XEP-0352: Client State Indication.
//!
//! The session implements the behaviour: `crates/messaging/session/src/client_state/mod.rs`.

use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, InstalledFeatures, StreamFeature, StreamFeatureStage,
    SupportStatus, SupportedStandard, VirtualHost,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_xml::Element;

/// Announces that clients may report being active or inactive (§4.1).
#[derive(Debug)]
pub struct CsiFeature;

// === impl CsiFeature ===

impl Feature for CsiFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "client_state",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0352",
                title: "Client State Indication",
                version: "1.0.0",
                status: SupportStatus::Complete,
                note: "Presence and chat states are held back, and only the latest from each sender is delivered.",
            }],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.stream_feature(*self);
    }
}

// === impl CsiFeature ===

impl StreamFeature for CsiFeature {
    fn advertise(
        &self,
        stage: StreamFeatureStage,
        _host: &VirtualHost,
        _features: &InstalledFeatures,
    ) -> Option<Element> {
        (stage == StreamFeatureStage::Binding).then(ClientState::feature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TestHost;

    #[test]
    fn csi_is_announced_after_authentication_by_s4_1() {
        let fixture = TestHost::new();
        let announced = |stage| {
            let features = fixture.features.stream_features(stage, &fixture.host);
            features.contains(&ClientState::feature())
        };
        assert!(
            announced(StreamFeatureStage::Binding)
                && !announced(StreamFeatureStage::Authentication)
        );
    }
}
