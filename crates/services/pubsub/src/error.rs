//! The stanza errors of pubsub requests, with the conditions that XEP-0060 §6 to §8 specify.

use rookery_stanza::{Condition, StanzaError, StanzaErrorType};
use rookery_xml::Element;

use crate::ERRORS;

/// A stanza error with a pubsub-specific condition.
pub(crate) fn specific(condition: Condition, name: &'static str) -> StanzaError {
    StanzaError::new(condition).with_application(Element::new(name, ERRORS))
}

/// The error for an unsupported feature.
pub(crate) fn unsupported(feature: &'static str) -> StanzaError {
    let unsupported = Element::new("unsupported", ERRORS).with_attribute("feature", feature);
    StanzaError::new(Condition::FeatureNotImplemented).with_application(unsupported)
}

/// The error for a node or item that does not exist.
pub(crate) fn not_found() -> StanzaError {
    Condition::ItemNotFound.into()
}

/// The error for a JID that is not subscribed to the node (§6.2.3.2, §6.3.4.2).
pub(crate) fn no_such_subscriber() -> StanzaError {
    specific(Condition::UnexpectedRequest, "not-subscribed").with_type(StanzaErrorType::Cancel)
}
