//! XEP-0115 §6.3: the server's own capabilities, which save clients a disco#info query.

use rookery_extension::{InstalledFeatures, StreamFeature, StreamFeatureStage, VirtualHost};
use rookery_stanza::ns;
use rookery_xml::Element;

use super::verification::{CapsHashAlgorithm, SortedDiscoInfo};
use crate::disco::info;

/// The caps `node` attribute, which identifies this server software (§4).
pub(super) const SOFTWARE: &str = "urn:uuid:6d7f0f6e-3c07-4b51-9d0c-7a1f5e2b8c44";

/// Announces the server's capabilities in the stream features.
#[derive(Debug)]
pub(super) struct ServerCapsStreamFeature;

// === impl ServerCapsStreamFeature ===

impl StreamFeature for ServerCapsStreamFeature {
    /// Advertises the hash of the host's disco#info once the client has authenticated (§6.3).
    fn advertise(
        &self,
        stage: StreamFeatureStage,
        host: &VirtualHost,
        features: &InstalledFeatures,
    ) -> Option<Element> {
        let StreamFeatureStage::Binding = stage else {
            return None;
        };
        let info = info::of_host(host, features);
        let caps = Element::new("c", ns::CAPS)
            .with_attribute("hash", "sha-1")
            .with_attribute("node", SOFTWARE)
            .with_attribute("ver", verification_string(&info));
        Some(caps)
    }
}

/// Returns the `node#ver` string under which clients query this disco#info (XEP-0115 §6.2).
pub(crate) fn node(info: &Element) -> String {
    format!("{SOFTWARE}#{}", verification_string(info))
}

/// Computes the verification string with SHA-1, which all clients support (§9.1).
pub(super) fn verification_string(info: &Element) -> String {
    SortedDiscoInfo::read(info).verification_string(CapsHashAlgorithm::Sha1)
}
