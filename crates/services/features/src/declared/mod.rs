//! Standards that other crates implement, and that have no handler in this crate.

mod gateway;
mod login;

use rookery_extension::{FeatureSpec, SupportStatus, SupportedStandard};
use rookery_stanza::ns;

use self::gateway::{CPIM, SIP};
use self::login::{AUTHENTICATION, PASSWORDS, SASL2, TOKENS};

/// Declares the standards that other crates implement, so that service discovery and the protocol
/// support table list them. Ordered from low-level crates to high-level ones.
pub const SPECS: &[FeatureSpec] = &[
    ADDRESSES,
    PAYLOADS,
    ENCRYPTION,
    DIRECT_TLS,
    STREAMS,
    FEDERATION,
    STREAM_LIMITS,
    PRACTICES,
    AUTHENTICATION,
    SASL2,
    TOKENS,
    PASSWORDS,
    STREAM_MANAGEMENT,
    PASSING_THROUGH,
    COMPONENTS,
    PRIVILEGED_ENTITY,
    ROOMS,
    RELAY,
    CPIM,
    SIP,
    WEB,
    OFFLINE,
];

const RELAY: FeatureSpec = FeatureSpec {
    name: "relay",
    source: "crates/services/relay",
    standards: &[
        SupportedStandard {
            document: "XEP-0003",
            title: "Proxy Accept Socket Service (PASS)",
            version: "1.4",
            status: SupportStatus::Complete,
            note: "Historical and obsolete. Off by default; every port expires.",
        },
        SupportedStandard {
            document: "XEP-0065",
            title: "SOCKS5 Bytestreams",
            version: "1.8.2",
            status: SupportStatus::Partial,
            note: "The server acts as the proxy for file transfers, over TCP. The optional UDP mode is not supported.",
        },
    ],
    ..FeatureSpec::EMPTY
};

const WEB: FeatureSpec = FeatureSpec {
    name: "web",
    source: "crates/listeners/web/src/clients",
    standards: &[
        rfc(
            "RFC 7395",
            "XMPP Subprotocol for WebSocket",
            SupportStatus::Complete,
            "",
        ),
        SupportedStandard {
            document: "XEP-0124",
            title: "Bidirectional-streams Over Synchronous HTTP (BOSH)",
            version: "1.11.2",
            status: SupportStatus::Partial,
            note: "Two optional parts are missing: acknowledgements of HTTP requests, and several XMPP streams in one BOSH session.",
        },
        complete(
            "XEP-0156",
            "Discovering Alternative XMPP Connection Methods",
            "1.4.0",
        ),
        complete("XEP-0206", "XMPP Over BOSH", "1.4"),
    ],
    ..FeatureSpec::EMPTY
};

const ADDRESSES: FeatureSpec = FeatureSpec {
    name: "addresses",
    source: "crates/protocol/stanza/src/jid",
    standards: &[rfc(
        "RFC 7622",
        "XMPP: Address Format",
        SupportStatus::Complete,
        "",
    )],
    ..FeatureSpec::EMPTY
};

const PAYLOADS: FeatureSpec = FeatureSpec {
    name: "payloads",
    source: "crates/protocol/stanza",
    standards: &[
        SupportedStandard {
            document: "XEP-0004",
            title: "Data Forms",
            version: "2.13.2",
            status: SupportStatus::Partial,
            note: "The server uses forms in its own protocols. It sends forms with several result rows, such as search results, but does not parse them.",
        },
        complete("XEP-0068", "Field Standardization for Data Forms", "1.3.0"),
        complete("XEP-0082", "XMPP Date and Time Profiles", "1.1.1"),
    ],
    ..FeatureSpec::EMPTY
};

const ENCRYPTION: FeatureSpec = FeatureSpec {
    name: "encryption",
    source: "crates/foundation/tls",
    standards: &[rfc(
        "RFC 7590",
        "Use of TLS in XMPP",
        SupportStatus::Complete,
        "",
    )],
    ..FeatureSpec::EMPTY
};

const DIRECT_TLS: FeatureSpec = FeatureSpec {
    name: "direct_tls",
    source: "crates/listeners/c2s",
    standards: &[complete(
        "XEP-0368",
        "SRV records for XMPP over TLS",
        "1.1.0",
    )],
    ..FeatureSpec::EMPTY
};

const STREAMS: FeatureSpec = FeatureSpec {
    name: "streams",
    source: "crates/protocol/stream",
    standards: &[
        rfc(
            "RFC 3920",
            "XMPP: Core (obsolete)",
            SupportStatus::Partial,
            "Replaced by RFC 6120, whose streams also serve RFC 3920 clients. They must offer TLS 1.2 and SCRAM or PLAIN: there is no DIGEST-MD5.",
        ),
        rfc("RFC 6120", "XMPP: Core", SupportStatus::Complete, ""),
    ],
    ..FeatureSpec::EMPTY
};

const FEDERATION: FeatureSpec = FeatureSpec {
    name: "federation",
    source: "crates/listeners/s2s",
    standards: &[
        rfc(
            "RFC 7673",
            "Using DANE TLSA Records with SRV Records",
            SupportStatus::Complete,
            "With `federation.dnssec`.",
        ),
        complete("XEP-0220", "Server Dialback", "1.1.1"),
        complete("XEP-0185", "Dialback Key Generation and Validation", "1.0"),
        complete(
            "XEP-0288",
            "Bidirectional Server-to-Server Connections",
            "1.0.1",
        ),
    ],
    ..FeatureSpec::EMPTY
};

const STREAM_LIMITS: FeatureSpec = FeatureSpec {
    name: "stream_limits",
    source: "crates/protocol/stream",
    standards: &[complete("XEP-0478", "Stream Limits Advertisement", "0.2.0")],
    ..FeatureSpec::EMPTY
};

/// Best-practice XEPs that the server follows, such as the order of stream features.
const PRACTICES: FeatureSpec = FeatureSpec {
    name: "practices",
    source: "crates/protocol/stream",
    standards: &[
        complete(
            "XEP-0170",
            "Recommended Order of Stream Feature Negotiation",
            "1.0",
        ),
        SupportedStandard {
            document: "XEP-0175",
            title: "Best Practices for Use of SASL ANONYMOUS",
            version: "1.2",
            status: SupportStatus::Complete,
            note: "Off by default.",
        },
        SupportedStandard {
            document: "XEP-0182",
            title: "Application-Specific Error Conditions",
            version: "1.1",
            status: SupportStatus::Complete,
            note: "Sends `stanza-too-big`.",
        },
        SupportedStandard {
            document: "XEP-0205",
            title: "Best Practices to Discourage Denial of Service Attacks",
            version: "1.0.2",
            status: SupportStatus::Partial,
            note: "Limits connections, time to log in, resources, stanza size, bandwidth and offline storage, but not the number of recipients.",
        },
    ],
    ..FeatureSpec::EMPTY
};

const PASSING_THROUGH: FeatureSpec = FeatureSpec {
    name: "passing_through",
    source: "crates/messaging/accounts",
    standards: &[
        rfc(
            "RFC 3923",
            "XMPP: End-to-End Signing and Object Encryption",
            SupportStatus::Complete,
            "Clients sign and encrypt. The server delivers, stores and federates their objects unchanged, and the SIP gateway unwraps and wraps them (§8).",
        ),
        SupportedStandard {
            document: "XEP-0085",
            title: "Chat State Notifications",
            version: "2.1",
            status: SupportStatus::Complete,
            note: "Routed untouched. A chat state alone is neither stored nor archived.",
        },
        SupportedStandard {
            document: "XEP-0249",
            title: "Direct MUC Invitations",
            version: "1.2",
            status: SupportStatus::Complete,
            note: ROUTED,
        },
        SupportedStandard {
            document: "XEP-0333",
            title: "Displayed Markers",
            version: "1.0.0",
            status: SupportStatus::Complete,
            note: ROUTED,
        },
        SupportedStandard {
            document: "XEP-0009",
            title: "Jabber-RPC",
            version: "2.2.1",
            status: SupportStatus::Complete,
            note: ROUTED,
        },
    ],
    ..FeatureSpec::EMPTY
};

const COMPONENTS: FeatureSpec = FeatureSpec {
    name: "components",
    source: "crates/listeners/component",
    standards: &[SupportedStandard {
        document: "XEP-0114",
        title: "Jabber Component Protocol",
        version: "1.6",
        status: SupportStatus::Complete,
        note: "Components connect to the server (`jabber:component:accept`).",
    }],
    ..FeatureSpec::EMPTY
};

const PRIVILEGED_ENTITY: FeatureSpec = FeatureSpec {
    name: "privileged_entity",
    source: "crates/messaging/accounts/src/account/privileged.rs",
    standards: &[SupportedStandard {
        document: "XEP-0356",
        title: "Privileged Entity",
        version: "0.4.1",
        status: SupportStatus::Partial,
        note: "Components get no access to presence, and cannot query an account's archive.",
    }],
    ..FeatureSpec::EMPTY
};

const ROOMS: FeatureSpec = FeatureSpec {
    name: "rooms",
    source: "crates/services/muc",
    standards: &[
        SupportedStandard {
            document: "XEP-0045",
            title: "Multi-User Chat",
            version: "1.35.5",
            status: SupportStatus::Complete,
            note: "",
        },
        SupportedStandard {
            document: "XEP-0317",
            title: "Hats",
            version: "0.3.1",
            status: SupportStatus::Complete,
            note: "In rooms. Room administrators manage hats with ad-hoc commands.",
        },
        complete("XEP-0410", "MUC Self-Ping", "1.1.0"),
        complete(
            "XEP-0421",
            "Occupant identifiers for semi-anonymous MUCs",
            "1.0.1",
        ),
        complete("XEP-0425", "Moderated Message Retraction", "0.3.0"),
        SupportedStandard {
            document: "XEP-0433",
            title: "Extended Channel Search",
            version: "0.1.0",
            status: SupportStatus::Complete,
            note: "Each room service searches its own public rooms.",
        },
        complete("XEP-0452", "MUC Mention Notifications", "0.2.2"),
        complete("XEP-0486", "MUC Avatars", "0.1.0"),
    ],
    ..FeatureSpec::EMPTY
};

const STREAM_MANAGEMENT: FeatureSpec = FeatureSpec {
    name: "stream_management",
    source: "crates/messaging/session/src/stream_management",
    standards: &[complete("XEP-0198", "Stream Management", "1.6.3")],
    ..FeatureSpec::EMPTY
};

const OFFLINE: FeatureSpec = FeatureSpec {
    name: "offline",
    source: "crates/messaging/accounts",
    standards: &[
        complete(
            "XEP-0160",
            "Best Practices for Handling Offline Messages",
            "1.0.1",
        ),
        complete("XEP-0203", "Delayed Delivery", "2.0"),
        complete("XEP-0334", "Message Processing Hints", "1.0.0"),
    ],
    // A server that stores offline messages advertises the `msgoffline` feature (XEP-0160 §4).
    host_features: &[ns::OFFLINE],
    ..FeatureSpec::EMPTY
};

const ROUTED: &str = "Routed between clients untouched.";

const fn complete(
    document: &'static str,
    title: &'static str,
    version: &'static str,
) -> SupportedStandard {
    SupportedStandard {
        document,
        title,
        version,
        status: SupportStatus::Complete,
        note: "",
    }
}

const fn rfc(
    document: &'static str,
    title: &'static str,
    status: SupportStatus,
    note: &'static str,
) -> SupportedStandard {
    SupportedStandard {
        document,
        title,
        version: "",
        status,
        note,
    }
}
