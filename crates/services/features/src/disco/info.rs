//! XEP-0030 §3: builds the disco#info of a host or an account from the declarations of all features.

use std::collections::BTreeSet;

use rookery_extension::{DiscoIdentity, InstalledFeatures, VirtualHost};
use rookery_stanza::ns;
use rookery_xml::Element;

/// Builds a host's disco#info reply, including its forms (XEP-0128).
pub(crate) fn of_host(host: &VirtualHost, features: &InstalledFeatures) -> Element {
    let specs = features.specs();
    let allowed = specs
        .iter()
        .flat_map(|spec| (spec.conditional_host_features)(host));
    let mut info = of(
        specs.iter().flat_map(|spec| {
            let switched = (spec.conditional_host_identities)(host);
            spec.host_identities.iter().chain(switched)
        }),
        specs
            .iter()
            .flat_map(|spec| spec.host_features)
            .chain(allowed),
    );
    add_app_features(&mut info, host, features);
    let forms = specs.iter().flat_map(|spec| spec.host_forms);
    for form in forms.filter_map(|form| form(host)) {
        info.push(form.to_element());
    }
    info
}

/// Builds an account's disco#info reply.
pub(crate) fn of_account(host: &VirtualHost, features: &InstalledFeatures) -> Element {
    let specs = features.specs();
    let allowed = specs
        .iter()
        .flat_map(|spec| (spec.conditional_account_features)(host));
    let mut info = of(
        specs.iter().flat_map(|spec| spec.account_identities),
        specs
            .iter()
            .flat_map(|spec| spec.account_features)
            .chain(allowed),
    );
    add_app_features(&mut info, host, features);
    info
}

/// Adds the namespaces that the provider's backend answers.
fn add_app_features(info: &mut Element, host: &VirtualHost, features: &InstalledFeatures) {
    for namespace in features.app_request_kinds(host).namespaces {
        if !info
            .children()
            .any(|it| it.attribute("var") == Some(&namespace))
        {
            info.push(Element::new("feature", ns::DISCO_INFO).with_attribute("var", namespace));
        }
    }
}

/// Builds a reply without duplicate identities or features, which would make it ill-formed (XEP-0115 §5.4).
pub(crate) fn of<'a>(
    identities: impl Iterator<Item = &'a DiscoIdentity>,
    features: impl Iterator<Item = &'a &'static str>,
) -> Element {
    let mut info = Element::new("query", ns::DISCO_INFO);
    for identity in identities.collect::<BTreeSet<_>>() {
        info.push(identity_element(identity));
    }
    let mut features: Vec<_> = features.collect();
    features.sort_unstable();
    features.dedup();
    for feature in features {
        info.push(Element::new("feature", ns::DISCO_INFO).with_attribute("var", *feature));
    }
    info
}

fn identity_element(identity: &DiscoIdentity) -> Element {
    let element = Element::new("identity", ns::DISCO_INFO)
        .with_attribute("category", identity.category)
        .with_attribute("type", identity.kind);
    if identity.name.is_empty() {
        element
    } else {
        element.with_attribute("name", identity.name)
    }
}
