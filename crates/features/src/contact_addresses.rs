//! XEP-0157: Contact Addresses for XMPP Services.

use rookery_extension::{ContactKind, Feature, Host, Registry, Spec, Standard, Status};
use rookery_stanza::ns;
use rookery_stanza::payload::data_form::{Field, FieldType, Form, FormType};

/// Publishes the operator's contact addresses in the host's service discovery.
#[derive(Debug)]
pub struct ContactAddresses;

// === impl ContactAddresses ===

impl Feature for ContactAddresses {
    fn spec(&self) -> Spec {
        Spec {
            name: "contact_addresses",
            source: file!(),
            standards: &[Standard {
                document: "XEP-0157",
                title: "Contact Addresses for XMPP Services",
                version: "1.1.1",
                status: Status::Complete,
                note: "",
            }],
            host_forms: &[form],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, _registry: &mut Registry) {}
}

/// Builds the disco#info form with the host's contact addresses (§3). `None` if none is configured.
fn form(host: &Host) -> Option<Form> {
    let known = host
        .contacts
        .addresses
        .iter()
        .filter(|(_, addresses)| !addresses.is_empty());
    let fields = known.map(|(kind, addresses)| {
        let field = Field::new(variable(*kind)).with_type(FieldType::ListMulti);
        field.with_values(addresses.iter().cloned())
    });
    let mut fields = fields.peekable();
    fields.peek()?;
    Some(fields.fold(
        Form::of_kind(FormType::Result, ns::SERVER_INFO),
        Form::with_field,
    ))
}

/// The name of the form field for a kind of contact address (§7.1).
fn variable(kind: ContactKind) -> &'static str {
    match kind {
        ContactKind::Abuse => "abuse-addresses",
        ContactKind::Admin => "admin-addresses",
        ContactKind::Feedback => "feedback-addresses",
        ContactKind::Sales => "sales-addresses",
        ContactKind::Security => "security-addresses",
        ContactKind::Status => "status-addresses",
        ContactKind::Support => "support-addresses",
    }
}

#[cfg(test)]
mod tests {
    use rookery_extension::Relation;

    use super::*;
    use crate::fixture::{TestHost, host_with_contacts};

    const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info'/>";

    #[test]
    fn host_publishes_its_contact_addresses_in_a_form_s3() {
        let fixture = TestHost::with_host(host_with_contacts());
        let info = fixture.host_reply(INFO);
        let form = info.children().find_map(Form::parse).unwrap();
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
        assert_eq!(info.children().find_map(Form::parse), None);
    }

    #[test]
    fn accounts_have_no_contact_form() {
        let fixture = TestHost::with_host(host_with_contacts());
        let info = fixture.account_reply(INFO, Relation::Own);
        assert_eq!(info.children().find_map(Form::parse), None);
    }
}
