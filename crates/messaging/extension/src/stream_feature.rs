//! The extension point for elements among the stream features (RFC 6120 §4.3.2).

use rookery_xml::Element;

use crate::features::InstalledFeatures;
use crate::host::VirtualHost;

/// The point in stream negotiation at which `<stream:features/>` is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamFeatureStage {
    /// The stream is secure enough, and the client has yet to authenticate.
    Authentication,
    /// The client is authenticated and has yet to bind a resource.
    Binding,
}

/// Adds an element to `<stream:features/>`, either purely informational or for an extension to negotiate.
pub trait StreamFeature: Send + Sync + 'static {
    /// The element to announce at this stage, if any.
    fn advertise(
        &self,
        stage: StreamFeatureStage,
        host: &VirtualHost,
        features: &InstalledFeatures,
    ) -> Option<Element>;
}
