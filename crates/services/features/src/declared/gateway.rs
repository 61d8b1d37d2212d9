//! The standards of the SIP gateway.

use rookery_extension::FeatureSpec;
use rookery_extension::SupportStatus::{Complete, Partial};

use super::{complete, rfc};

pub(super) const CPIM: FeatureSpec = FeatureSpec {
    name: "cpim",
    source: "crates/protocol/cpim",
    standards: &[
        rfc(
            "RFC 3862",
            "CPIM: Message Format",
            Partial,
            "In the SIP gateway. Only the headers that XMPP can express.",
        ),
        rfc(
            "RFC 3863",
            "Presence Information Data Format (PIDF)",
            Complete,
            "In the SIP gateway.",
        ),
        rfc(
            "RFC 3922",
            "Mapping XMPP to CPIM",
            Complete,
            "In the SIP gateway. Addresses are escaped as in the later RFC 7247.",
        ),
        complete("XEP-0106", "JID Escaping", "1.1.1"),
    ],
    ..FeatureSpec::EMPTY
};

pub(super) const SIP: FeatureSpec = FeatureSpec {
    name: "sip",
    source: "crates/services/sip",
    standards: &[
        rfc(
            "RFC 3428",
            "SIP Extension for Instant Messaging",
            Complete,
            "In the SIP gateway, which is off by default.",
        ),
        rfc(
            "RFC 6665",
            "SIP-Specific Event Notification",
            Partial,
            "Only the `presence` event package.",
        ),
        rfc(
            "RFC 7247",
            "SIP and XMPP Interworking: Architecture, Addresses, and Error Handling",
            Partial,
            "The operator configures the SIP domains; they are not discovered in DNS. A refused message gets 404 instead of 403.",
        ),
        rfc(
            "RFC 7572",
            "SIP and XMPP Interworking: Instant Messaging",
            Partial,
            "Messages in `text/html` are refused. Each message gets its own Call-ID, prefixed with the message's thread id. The sender's resource is sent only with `sip.send_resource`.",
        ),
        rfc(
            "RFC 8048",
            "SIP and XMPP Interworking: Presence",
            Complete,
            "",
        ),
    ],
    ..FeatureSpec::EMPTY
};
