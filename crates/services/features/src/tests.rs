//! Tests of the whole catalog: its features do not conflict, and everything announced is implemented.

use std::collections::BTreeSet;
use std::path::Path;

use rookery_extension::{
    Feature, FeatureConflictError, FeatureRegistry, FeatureSpec, SupportStatus, SupportedStandard,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::ns;
use rookery_xml::Element;

use crate::fixture::TestHost;
use crate::{FeaturesConfig, catalog, disco, ping};

/// The host's disco features that cannot be tested by sending an IQ get in their namespace. Each is paired with the
/// name of the module that advertises it.
const WITHOUT_REQUEST: [(&str, &str); 11] = [
    (ns::COMMANDS, "commands"),
    (ns::CAPS, "caps"),
    (ns::OFFLINE, "offline"),
    (ns::CARBONS, "carbons"),
    ("urn:xmpp:carbons:rules:0", "carbons"),
    (ns::FLEXIBLE_OFFLINE, "flexible_offline"),
    ("urn:xmpp:blocking", "blocking"),
    ("urn:xmpp:reporting:1", "reports"),
    ("urn:xmpp:reporting:0", "reports"),
    ("jabber:iq:private", "private_storage"),
    ("http://jabber.org/protocol/address", "extended_addressing"),
];

/// Prefixes of disco features that name a sub-feature of a standard.
const SUB_FEATURE_PREFIXES: [&str; 4] = [
    "http://jabber.org/protocol/pubsub",
    "urn:xmpp:bookmarks-conversion:0",
    "urn:xmpp:bookmarks:1#",
    "urn:xmpp:pep-vcard-conversion:0",
];

fn standards(specs: &[FeatureSpec]) -> impl Iterator<Item = &'static SupportedStandard> {
    specs.iter().flat_map(|spec| spec.standards)
}

/// Handles the same requests as [`ping::PingFeature`].
struct DuplicatePingFeature;

impl Feature for DuplicatePingFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "twin",
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        Box::new(ping::PingFeature).install(registry);
    }
}

/// Whether the server answers an IQ in `namespace`. Uses `ask` to send payloads with common names, such as `<query/>`.
fn is_answered(namespace: &str, ask: impl Fn(&str) -> bool) -> bool {
    ["query", "ping", "time", "vCard"]
        .iter()
        .any(|name| ask(&format!("<{name} xmlns='{namespace}'/>")))
}

#[test]
fn every_announced_host_feature_is_implemented() {
    let fixture = TestHost::new();
    for spec in fixture.features.specs() {
        for feature in spec.host_features {
            let by_request = is_answered(feature, |request| {
                matches!(fixture.get_on_host(request), Some(Ok(_)))
            });
            // The host repeats the PEP features that its accounts implement.
            let is_pep =
                spec.name == "personal_eventing" && spec.account_features.contains(feature);
            let otherwise = is_pep || WITHOUT_REQUEST.contains(&(feature, spec.name));
            assert!(by_request != otherwise, "{feature} of {}", spec.name);
        }
    }
}

#[test]
fn every_announced_account_feature_is_implemented() {
    let fixture = TestHost::new();
    for feature in fixture
        .features
        .specs()
        .iter()
        .flat_map(|spec| spec.account_features)
    {
        let answered = |request: &str| matches!(fixture.get_on_own(request), Some(Ok(_)));
        // Push (XEP-0357) has no IQ get, so test it with an IQ set.
        let set = "<disable xmlns='urn:xmpp:push:0' jid='push.example.net'/>";
        let is_set = *feature == "urn:xmpp:push:0" && fixture.set_on_own(set).is_some();
        // Skip disco features that name only a part of a standard; the conformance tests cover those.
        let is_part = SUB_FEATURE_PREFIXES
            .iter()
            .any(|whole| feature.starts_with(whole));
        assert!(
            is_answered(feature, answered) || is_set || is_part,
            "{feature}"
        );
    }
}

#[test]
fn two_handlers_for_the_same_request_are_refused() {
    let mut registry = FeatureRegistry::new();
    registry.install(Box::new(ping::PingFeature));
    registry.install(Box::new(DuplicatePingFeature));
    let taken = FeatureConflictError::IqHandler {
        namespace: "urn:xmpp:ping",
        name: "ping",
        feature: "twin",
    };
    assert_eq!(registry.freeze().unwrap_err(), taken);
}

#[test]
fn a_feature_that_is_installed_twice_is_refused() {
    let mut registry = FeatureRegistry::new();
    registry.install(Box::new(disco::DiscoFeature));
    registry.install(Box::new(disco::DiscoFeature));
    assert_eq!(
        registry.freeze().unwrap_err(),
        FeatureConflictError::FeatureName("disco")
    );
}

#[test]
fn every_standard_is_declared_once_and_partial_support_has_a_note() {
    let fixture = TestHost::new();
    let mut seen = BTreeSet::new();
    for standard in standards(fixture.features.specs()) {
        assert!(
            seen.insert(standard.document),
            "{} twice",
            standard.document
        );
        assert!(
            standard.status == SupportStatus::Complete || !standard.note.is_empty(),
            "{} is partial: which part?",
            standard.document
        );
        let is_xep = standard.document.starts_with("XEP-");
        assert_eq!(
            is_xep,
            !standard.version.is_empty(),
            "{}",
            standard.document
        );
    }
}

#[test]
fn the_source_path_of_every_feature_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    for spec in TestHost::new().features.specs() {
        assert!(
            root.join(spec.source).exists(),
            "{} in {}",
            spec.name,
            spec.source
        );
    }
}

/// The first line of a feature's file names what it implements.
#[test]
fn every_feature_file_begins_with_its_standard() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    for feature in catalog(
        &ReloadableSettings::new(FeaturesConfig::default()),
        &crate::fixture::parts(),
    ) {
        let spec = feature.spec();
        if !spec.source.starts_with("crates/services/features/") {
            continue;
        }
        let file = root.join(spec.source);
        let file = if file.is_dir() {
            file.join("mod.rs")
        } else {
            file
        };
        let text = std::fs::read_to_string(file).unwrap();
        // Skip features that implement no XEP or RFC: their first line has no standard to name.
        let Some(SupportedStandard { document, .. }) = spec.standards.first() else {
            continue;
        };
        let first = text.lines().next().unwrap();
        assert!(
            first.starts_with(&format!("//! {document}")),
            "{}: {first}",
            spec.name
        );
    }
}

#[test]
fn unknown_requests_are_not_handled() {
    let fixture = TestHost::new();
    let rpc = Element::new("query", ns::RPC).to_bytes("");
    assert_eq!(
        fixture.get_on_host(std::str::from_utf8(&rpc).unwrap()),
        None
    );
}
