//! XEP-0352: Client State Indication.
//!
//! The session implements the behaviour: `crates/session/src/client_state/mod.rs`.

use rookery_extension::{
    Feature, Features, Host, Registry, Spec, Stage, Standard, Status, StreamFeature,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_xml::Element;

/// Announces that clients may report being active or inactive (§4.1).
#[derive(Debug)]
pub struct ClientStateIndication;

// === impl ClientStateIndication ===

impl Feature for ClientStateIndication {
    fn spec(&self) -> Spec {
        Spec {
            name: "client_state",
            source: file!(),
            standards: &[Standard {
                document: "XEP-0352",
                title: "Client State Indication",
                version: "1.0.0",
                status: Status::Complete,
                note: "Presence and chat states are held back, and only the latest from each sender is delivered.",
            }],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.stream_feature(*self);
    }
}

// === impl ClientStateIndication ===

impl StreamFeature for ClientStateIndication {
    fn advertise(&self, stage: Stage, _host: &Host, _features: &Features) -> Option<Element> {
        (stage == Stage::Binding).then(ClientState::feature)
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
        assert!(announced(Stage::Binding) && !announced(Stage::Authentication));
    }
}
