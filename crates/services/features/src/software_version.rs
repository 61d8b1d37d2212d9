//! XEP-0092: Software Version.

use rookery_extension::{
    EmptyPayloadIqSpec, Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqHandlerScope, IqMethod,
    SupportStatus, SupportedStandard,
};
use rookery_stanza::ns;
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[features.software_version]`: replies to software version requests (XEP-0092).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SoftwareVersionConfig {
    /// Whether replies include the operating system, which is mostly useful to attackers.
    pub operating_system: bool,
}

/// Reports the server's software name and version.
#[derive(Debug)]
pub struct SoftwareVersionFeature {
    operating_system: Option<&'static str>,
}

/// The IQ request that asks a host for its software version.
const VERSION: EmptyPayloadIqSpec = EmptyPayloadIqSpec {
    method: IqMethod::Get,
    name: "query",
    namespace: ns::VERSION,
    scope: IqHandlerScope {
        host: true,
        account: None,
    },
};

// === impl SoftwareVersionFeature ===

impl SoftwareVersionFeature {
    /// Creates the feature from its settings.
    pub fn new(config: &SoftwareVersionConfig) -> Self {
        Self {
            operating_system: config.operating_system.then_some(std::env::consts::OS),
        }
    }

    fn version(&self) -> Element {
        let said = |name: &'static str, text| Element::new(name, ns::VERSION).with_text(text);
        let version = Element::new("query", ns::VERSION)
            .with_child(said("name", "Rookery"))
            .with_child(said("version", env!("CARGO_PKG_VERSION")));
        match self.operating_system {
            Some(name) => version.with_child(said("os", name)),
            None => version,
        }
    }
}

// === impl SoftwareVersionFeature ===

impl Feature for SoftwareVersionFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "software_version",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0092",
                title: "Software Version",
                version: "1.1",
                status: SupportStatus::Complete,
                note: "The operating system is included only if configured.",
            }],
            host_features: &[ns::VERSION],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.answer(VERSION, move |_| IqAnswer::Now(Ok(Some(self.version()))));
    }
}

#[cfg(test)]
mod tests {
    use rookery_extension::SenderRelationToAccount;
    use rookery_stanza::Condition;

    use super::*;
    use crate::fixture::TestHost;

    const VERSION: &str = "<query xmlns='jabber:iq:version'/>";

    fn reported(fixture: &TestHost, name: &str) -> Option<String> {
        let version = fixture.host_reply(VERSION);
        version
            .child(name, ns::VERSION)
            .map(|reported| reported.text().into_owned())
    }

    #[test]
    fn host_returns_name_and_version_by_s2() {
        let fixture = TestHost::new();
        assert_eq!(reported(&fixture, "name").as_deref(), Some("Rookery"));
        assert_eq!(
            reported(&fixture, "version").as_deref(),
            Some(env!("CARGO_PKG_VERSION"))
        );
    }

    #[test]
    fn operating_system_is_disclosed_only_if_configured_by_s5() {
        assert_eq!(reported(&TestHost::new(), "os"), None);
        let config = SoftwareVersionConfig {
            operating_system: true,
        };
        let open = TestHost::with_config(&crate::FeaturesConfig {
            software_version: config,
            ..crate::FeaturesConfig::default()
        });
        assert_eq!(reported(&open, "os").as_deref(), Some(std::env::consts::OS));
    }

    #[test]
    fn accounts_do_not_answer_version_requests() {
        assert_eq!(
            TestHost::new().get_on_account(VERSION, SenderRelationToAccount::Own),
            None
        );
    }

    #[test]
    fn a_version_set_is_a_bad_request() {
        let refused = Some(Err(Condition::BadRequest.into()));
        assert_eq!(TestHost::new().set_on_host(VERSION), refused);
    }

    #[test]
    fn host_announces_software_version_by_s4() {
        assert!(TestHost::new().host_announces("jabber:iq:version"));
    }
}
