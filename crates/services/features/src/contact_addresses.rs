//! XEP-0157: Contact Addresses for XMPP Services.

use rookery_extension::{
    ContactAddressKind, Feature, FeatureRegistry, FeatureSpec, SupportStatus, SupportedStandard,
    VirtualHost,
};
use rookery_stanza::ns;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};

/// Publishes the operator's contact addresses in the host's service discovery.
#[derive(Debug)]
pub struct ContactAddressesFeature;

// === impl ContactAddressesFeature ===

impl Feature for ContactAddressesFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "contact_addresses",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0157",
                title: "Contact Addresses for XMPP Services",
                version: "1.1.1",
                status: SupportStatus::Complete,
                note: "",
            }],
            host_forms: &[form],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, _registry: &mut FeatureRegistry) {}
}

/// Builds the disco#info form with the host's contact addresses (§3). `None` if none is configured.
fn form(host: &VirtualHost) -> Option<DataForm> {
    let known = host
        .contacts
        .addresses
        .iter()
        .filter(|(_, addresses)| !addresses.is_empty());
    let fields = known.map(|(kind, addresses)| {
        let field = FormField::new(variable(*kind)).with_type(FormFieldType::ListMulti);
        field.with_values(addresses.iter().cloned())
    });
    let mut fields = fields.peekable();
    fields.peek()?;
    Some(fields.fold(
        DataForm::of_kind(FormType::Result, ns::SERVER_INFO),
        DataForm::with_field,
    ))
}

/// The name of the form field for a kind of contact address (§7.1).
fn variable(kind: ContactAddressKind) -> &'static str {
    match kind {
        ContactAddressKind::Abuse => "abuse-addresses",
        ContactAddressKind::Admin => "admin-addresses",
        ContactAddressKind::Feedback => "feedback-addresses",
        ContactAddressKind::Sales => "sales-addresses",
        ContactAddressKind::Security => "security-addresses",
        ContactAddressKind::Status => "status-addresses",
        ContactAddressKind::Support => "support-addresses",
    }
}

#[cfg(test)]
mod tests {
    use rookery_extension::SenderRelationToAccount;

    use super::*;
    use crate::fixture::{TestHost, host_with_contacts};

    const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info'/>";

    #[test]
    fn host_publishes_its_contact_addresses_in_a_form_s3() {
        let fixture = TestHost::with_host(host_with_contacts());
        let info = fixture.host_reply(INFO);
        let form = info.children().find_map(DataForm::parse).unwrap();
        assert_eq!(form.form_type, FormType::Result);
        assert_eq!(form.kind(), Some("http://jabber.org/network/serverinfo"));
        let abuse = form.field("abuse-addresses").unwrap();
        assert_eq!(
            abuse.values,
            ["mailto:abuse@montague.lit", "xmpp:abuse@montague.lit"]
        );
        assert_eq!(
            form.value("status-addresses"),
            Some("https://status.montague.lit")
        );
        assert_eq!(form.field("sales-addresses"), None, "empty list");
    }

    #[test]
    fn host_without_contacts_has_no_form() {
        let info = TestHost::new().host_reply(INFO);
        assert_eq!(info.children().find_map(DataForm::parse), None);
    }

    #[test]
    fn accounts_have_no_contact_form() {
        let fixture = TestHost::with_host(host_with_contacts());
        let info = fixture.account_reply(INFO, SenderRelationToAccount::Own);
        assert_eq!(info.children().find_map(DataForm::parse), None);
    }
}
