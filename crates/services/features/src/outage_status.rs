//! XEP-0455: Service Outage Status.

use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, SupportStatus, SupportedStandard, VirtualHost,
};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};

/// The `FORM_TYPE` of the form (§2.1).
const FORM_TYPE: &str = "urn:xmpp:sos:0";

/// Publishes the URLs of outage status documents in the host's service discovery.
#[derive(Debug)]
pub struct OutageStatusFeature;

// === impl OutageStatusFeature ===

impl Feature for OutageStatusFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "outage_status",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0455",
                title: "Service Outage Status",
                version: "0.4.0",
                status: SupportStatus::Complete,
                note: "The server only announces the URIs of the status documents. Host the documents on another machine.",
            }],
            host_forms: &[form],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, _registry: &mut FeatureRegistry) {}
}

/// Builds the disco#info form with the URLs of the host's status documents (§2.1). `None` if none is configured.
fn form(host: &VirtualHost) -> Option<DataForm> {
    let known = !host.outages.is_empty();
    let addresses = FormField::new("external-status-addresses")
        .with_type(FormFieldType::ListMulti)
        .with_values(host.outages.iter().cloned());
    known.then(|| DataForm::of_kind(FormType::Result, FORM_TYPE).with_field(addresses))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{TestHost, montague};

    const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info'/>";

    #[test]
    fn host_publishes_its_status_addresses_in_a_form_s2_1() {
        let document = "https://status.example.net/montague.json";
        let fixture = TestHost::with_host(VirtualHost {
            outages: vec![document.to_owned()],
            ..montague()
        });
        let form = fixture
            .host_reply(INFO)
            .children()
            .find_map(DataForm::parse);
        let form = form.unwrap();
        assert_eq!(form.form_type, FormType::Result);
        assert_eq!(form.kind(), Some("urn:xmpp:sos:0"));
        assert_eq!(form.value("external-status-addresses"), Some(document));
    }

    #[test]
    fn host_without_status_addresses_has_no_form() {
        assert_eq!(form(&montague()), None);
    }
}
