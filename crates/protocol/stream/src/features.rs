//! Stream features on the wire (RFC 6120 §4.3.2).

use std::borrow::Cow;

use bytes::Bytes;
use rookery_stanza::ns;
use rookery_xml::Element;

use crate::config::ClientStreamConfig;
use crate::service::{OfferedSaslMechanisms, Sasl2InlineFeatures};

/// Start tag of the stream features. It relies on the server's stream header declaring the prefix
/// `stream`.
pub(crate) const START: &[u8] = b"<stream:features>";
/// End tag of the features.
pub(crate) const END: &[u8] = b"</stream:features>";

/// Serialises features as the content of `<stream:features/>` on a client stream.
pub fn write_features(features: &[Element]) -> Bytes {
    let mut out = Vec::new();
    for feature in features {
        feature.write(ns::CLIENT, &mut out);
    }
    out.into()
}

/// Builds the STARTTLS stream feature (RFC 6120 §5.4.1).
pub(crate) fn starttls(required: bool) -> Element {
    let starttls = Element::new("starttls", ns::TLS);
    if required {
        starttls.with_child(Element::new("required", ns::TLS))
    } else {
        starttls
    }
}

/// Builds the stream features that list SASL mechanisms (RFC 6120 §6.4.1) and channel binding types (XEP-0440).
/// Returns none if no mechanism is offered.
pub(crate) fn mechanisms(offer: &OfferedSaslMechanisms) -> Vec<Element> {
    if offer.names.is_empty() {
        return Vec::new();
    }
    let mut mechanisms = Element::new("mechanisms", ns::SASL);
    for name in &offer.names {
        mechanisms.push(Element::new("mechanism", ns::SASL).with_text(name));
    }
    let mut features = vec![mechanisms];
    if !offer.channel_bindings.is_empty() {
        let mut types = Element::new("sasl-channel-binding", ns::CHANNEL_BINDING);
        for name in &offer.channel_bindings {
            let binding = Element::new("channel-binding", ns::CHANNEL_BINDING);
            types.push(binding.with_attribute("type", Cow::Borrowed(*name)));
        }
        features.push(types);
    }
    features
}

/// SASL2 (XEP-0388) with its inline features: Bind 2 (XEP-0386), resumption (XEP-0198) and FAST (XEP-0484).
/// Returns `None` if no mechanism is offered.
pub(crate) fn authentication(
    offer: &OfferedSaslMechanisms,
    inline: &Sasl2InlineFeatures,
) -> Option<Element> {
    if offer.names.is_empty() {
        return None;
    }
    let named = |names: &mut dyn Iterator<Item = &str>, into: Element, name, namespace| {
        names.fold(into, |into, text| {
            into.with_child(Element::new(name, namespace).with_text(text))
        })
    };
    let mut names = offer.names.iter().map(|name| &**name);
    let authentication = Element::new("authentication", ns::SASL2);
    let mut authentication = named(&mut names, authentication, "mechanism", ns::SASL2);
    let mut features = Element::new("inline", ns::BIND2);
    for namespace in &inline.bind {
        let feature = Element::new("feature", ns::BIND2);
        features.push(feature.with_attribute("var", Cow::Borrowed(*namespace)));
    }
    let bind = Element::new("bind", ns::BIND2).with_child(features);
    let mut along = Element::new("inline", ns::SASL2).with_child(bind);
    if inline.resume {
        along.push(Element::new("sm", ns::STREAM_MANAGEMENT));
    }
    if !offer.tokens.is_empty() {
        let fast = Element::new("fast", ns::FAST);
        let mut tokens = offer.tokens.iter().copied();
        along.push(named(&mut tokens, fast, "mechanism", ns::FAST));
    }
    authentication.push(along);
    let mut upgrades = offer.upgrades.iter().copied();
    Some(named(
        &mut upgrades,
        authentication,
        "upgrade",
        ns::SASL_UPGRADE,
    ))
}

/// Builds the resource binding stream feature (RFC 6120 §7.4).
pub(crate) fn bind() -> Element {
    Element::new("bind", ns::BIND)
}

/// Builds the stream management feature (XEP-0198 §2).
pub(crate) fn stream_management() -> Element {
    Element::new("sm", ns::STREAM_MANAGEMENT)
}

/// Builds the stream feature that advertises the stanza size limit and idle time (XEP-0478).
pub fn limits(config: &ClientStreamConfig, authenticated: bool) -> Element {
    let number =
        |name: &'static str, value: String| Element::new(name, ns::STREAM_LIMITS).with_text(value);
    let max_bytes = config.limits(authenticated).max_stanza_bytes.to_string();
    let limits =
        Element::new("limits", ns::STREAM_LIMITS).with_child(number("max-bytes", max_bytes));
    match config.keepalive() {
        Some(idle) if authenticated => {
            limits.with_child(number("idle-seconds", idle.as_secs().to_string()))
        }
        _ => limits,
    }
}
