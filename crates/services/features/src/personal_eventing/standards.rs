//! Disco identity, features and supported standards of personal eventing.

use rookery_extension::{DiscoIdentity, SupportStatus, SupportedStandard};

/// The disco identity of an account's PEP service.
pub(super) const PEP: &[DiscoIdentity] = &[DiscoIdentity {
    category: "pubsub",
    kind: "pep",
    name: "",
}];

/// The standards that PEP supports. Many only define payloads and need no server code.
pub(super) const STANDARDS: &[SupportedStandard] = &[
    SupportedStandard {
        document: "XEP-0163",
        title: "Personal Eventing Protocol",
        version: "1.2.2",
        status: SupportStatus::Complete,
        note: "",
    },
    SupportedStandard {
        document: "XEP-0060",
        title: "Publish-Subscribe",
        version: "1.30.0",
        status: SupportStatus::Partial,
        note: "Not supported: collections, subscription options, multiple subscriptions per address, and temporary subscriptions.",
    },
    SupportedStandard {
        document: "XEP-0084",
        title: "User Avatar",
        version: "1.1.4",
        status: SupportStatus::Complete,
        note: "",
    },
    SupportedStandard {
        document: "XEP-0402",
        title: "PEP Native Bookmarks",
        version: "1.2.0",
        status: SupportStatus::Complete,
        note: "Kept in sync with XEP-0048 bookmarks, in private storage and at the `storage:bookmarks` node.",
    },
    SupportedStandard {
        document: "XEP-0048",
        title: "Bookmarks",
        version: "1.2",
        status: SupportStatus::Complete,
        note: "Converted to and from XEP-0402 bookmarks.",
    },
    SupportedStandard {
        document: "XEP-0411",
        title: "Bookmarks Conversion",
        version: "1.1.0",
        status: SupportStatus::Complete,
        note: "",
    },
    SupportedStandard {
        document: "XEP-0384",
        title: "OMEMO Encryption",
        version: "0.9.1",
        status: SupportStatus::Complete,
        note: "The server's part: keys in PEP, and encrypted messages stored and routed untouched.",
    },
    SupportedStandard {
        document: "XEP-0490",
        title: "Message Displayed Synchronization",
        version: "1.0.1",
        status: SupportStatus::Complete,
        note: "Without the optional server assist.",
    },
    SupportedStandard {
        document: "XEP-0492",
        title: "Chat notification settings",
        version: "0.2.0",
        status: SupportStatus::Complete,
        note: "The server applies a chat's setting to push notifications. A setting for phones takes precedence over the general one.",
    },
    SupportedStandard {
        document: "XEP-0222",
        title: "Persistent Storage of Public Data via PubSub",
        version: "1.0",
        status: SupportStatus::Complete,
        note: "",
    },
    SupportedStandard {
        document: "XEP-0223",
        title: "Persistent Storage of Private Data via PubSub",
        version: "1.1.1",
        status: SupportStatus::Complete,
        note: "",
    },
];

/// The PEP features that the host repeats.
///
/// COMPAT: Smack and other clients look for PEP, OMEMO and OpenPGP support in the host's disco#info, not the account's.
pub(super) const HOST_FEATURES: &[&str] = &[
    "http://jabber.org/protocol/pubsub",
    "http://jabber.org/protocol/pubsub#access-whitelist",
    "http://jabber.org/protocol/pubsub#publish-options",
];

/// The XEP-0060 §10 features that accounts support, followed by those for bookmarks.
///
/// COMPAT: XEP-0060 defines `access-*` as the default access model, but clients read it as a supported one (XEP-0373
/// §"Required PEP features").
pub(super) const FEATURES: &[&str] = &[
    "http://jabber.org/protocol/pubsub",
    "http://jabber.org/protocol/pubsub#access-authorize",
    "http://jabber.org/protocol/pubsub#access-open",
    "http://jabber.org/protocol/pubsub#access-presence",
    "http://jabber.org/protocol/pubsub#access-roster",
    "http://jabber.org/protocol/pubsub#access-whitelist",
    "http://jabber.org/protocol/pubsub#auto-create",
    "http://jabber.org/protocol/pubsub#auto-subscribe",
    "http://jabber.org/protocol/pubsub#config-node",
    "http://jabber.org/protocol/pubsub#config-node-max",
    "http://jabber.org/protocol/pubsub#create-and-configure",
    "http://jabber.org/protocol/pubsub#create-nodes",
    "http://jabber.org/protocol/pubsub#delete-items",
    "http://jabber.org/protocol/pubsub#delete-nodes",
    "http://jabber.org/protocol/pubsub#filtered-notifications",
    "http://jabber.org/protocol/pubsub#instant-nodes",
    "http://jabber.org/protocol/pubsub#item-ids",
    "http://jabber.org/protocol/pubsub#last-published",
    "http://jabber.org/protocol/pubsub#manage-subscriptions",
    "http://jabber.org/protocol/pubsub#member-affiliation",
    "http://jabber.org/protocol/pubsub#meta-data",
    "http://jabber.org/protocol/pubsub#modify-affiliations",
    "http://jabber.org/protocol/pubsub#multi-items",
    "http://jabber.org/protocol/pubsub#outcast-affiliation",
    "http://jabber.org/protocol/pubsub#persistent-items",
    "http://jabber.org/protocol/pubsub#presence-notifications",
    "http://jabber.org/protocol/pubsub#presence-subscribe",
    "http://jabber.org/protocol/pubsub#publish",
    "http://jabber.org/protocol/pubsub#publish-node-full",
    "http://jabber.org/protocol/pubsub#publish-only-affiliation",
    "http://jabber.org/protocol/pubsub#publish-options",
    "http://jabber.org/protocol/pubsub#publisher-affiliation",
    "http://jabber.org/protocol/pubsub#pubsub-on-a-jid",
    "http://jabber.org/protocol/pubsub#purge-nodes",
    "http://jabber.org/protocol/pubsub#retract-items",
    "http://jabber.org/protocol/pubsub#retrieve-affiliations",
    "http://jabber.org/protocol/pubsub#retrieve-default",
    "http://jabber.org/protocol/pubsub#retrieve-items",
    "http://jabber.org/protocol/pubsub#retrieve-subscriptions",
    "http://jabber.org/protocol/pubsub#rsm",
    "http://jabber.org/protocol/pubsub#subscribe",
    "http://jabber.org/protocol/pubsub#subscription-notifications",
    "urn:xmpp:bookmarks-conversion:0",
    "urn:xmpp:bookmarks:1#compat",
    "urn:xmpp:bookmarks:1#compat-pep",
];
