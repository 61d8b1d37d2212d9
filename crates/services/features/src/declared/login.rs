//! The authentication standards, which the `auth` and `stream` crates implement.

use super::{complete, rfc};
use rookery_extension::{FeatureSpec, SupportStatus, SupportedStandard};

pub(super) const AUTHENTICATION: FeatureSpec = FeatureSpec {
    name: "authentication",
    source: "crates/messaging/auth",
    standards: &[
        rfc(
            "RFC 4505",
            "Anonymous SASL Mechanism",
            SupportStatus::Complete,
            "Per host; off by default.",
        ),
        rfc(
            "RFC 4616",
            "PLAIN SASL Mechanism",
            SupportStatus::Complete,
            "Over TLS only.",
        ),
        rfc(
            "RFC 5802",
            "SCRAM SASL and GSS-API Mechanisms",
            SupportStatus::Partial,
            "SASL only.",
        ),
        rfc(
            "RFC 5929",
            "Channel Bindings for TLS",
            SupportStatus::Partial,
            "tls-server-end-point only.",
        ),
        rfc(
            "RFC 7628",
            "SASL Mechanisms for OAuth",
            SupportStatus::Partial,
            "OAUTHBEARER only, for hosts whose directory takes tokens. `host` and `port` are not compared.",
        ),
        rfc(
            "RFC 7677",
            "SCRAM-SHA-256 and SCRAM-SHA-256-PLUS",
            SupportStatus::Complete,
            "",
        ),
        rfc(
            "RFC 9266",
            "Channel Bindings for TLS 1.3",
            SupportStatus::Complete,
            "",
        ),
        complete(
            "XEP-0178",
            "Best Practices for Use of SASL EXTERNAL with Certificates",
            "1.2",
        ),
        complete("XEP-0440", "SASL Channel-Binding Type Capability", "1.0.0"),
        complete("XEP-0474", "SASL SCRAM Downgrade Protection", "0.5.0"),
        SupportedStandard {
            document: "XEP-0493",
            title: "OAuth Client Login",
            version: "0.1.1",
            status: SupportStatus::Partial,
            note: "With an external OpenID provider. An accepted token gives full access: there are no restricted scopes.",
        },
    ],
    ..FeatureSpec::EMPTY
};

pub(super) const SASL2: FeatureSpec = FeatureSpec {
    name: "sasl2",
    source: "crates/protocol/stream/src/sasl2.rs",
    standards: &[
        SupportedStandard {
            document: "XEP-0386",
            title: "Bind 2",
            version: "1.1.0",
            status: SupportStatus::Complete,
            note: "The bind request can enable stream management and carbons, and set the client state. The reply includes archive metadata. Offline messages that are not archived are sent to the client.",
        },
        SupportedStandard {
            document: "XEP-0388",
            title: "Extensible SASL Profile",
            version: "1.0.4",
            status: SupportStatus::Complete,
            note: "Over TLS only.",
        },
    ],
    ..FeatureSpec::EMPTY
};

pub(super) const TOKENS: FeatureSpec = FeatureSpec {
    name: "tokens",
    source: "crates/messaging/auth/src/clients",
    standards: &[
        SupportedStandard {
            document: "XEP-0480",
            title: "SASL Upgrade Tasks",
            version: "0.2.0",
            status: SupportStatus::Complete,
            note: "Upgrades SCRAM keys that have fewer iterations than `auth.iterations`. Accounts with up-to-date keys are given no upgrade task.",
        },
        SupportedStandard {
            document: "XEP-0484",
            title: "Fast Authentication Streamlining Tokens",
            version: "0.2.0",
            status: SupportStatus::Complete,
            note: "Without TLS 0-RTT, and without the channel binding tls-unique, which TLS 1.3 does not have.",
        },
    ],
    ..FeatureSpec::EMPTY
};

pub(super) const PASSWORDS: FeatureSpec = FeatureSpec {
    name: "passwords",
    source: "crates/messaging/auth",
    standards: &[SupportedStandard {
        document: "XEP-0438",
        title: "Best practices for password hashing and storage",
        version: "0.2.0",
        status: SupportStatus::Partial,
        note: "Without the recommended pepper.",
    }],
    ..FeatureSpec::EMPTY
};
