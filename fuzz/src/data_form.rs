//! Data forms (XEP-0004): a parsed form is unchanged after it is serialised and parsed again.

use rookery_stanza::payload::data_form::DataForm;
use rookery_xml::Element;

/// Parses the fuzzer's input as a data form, and checks that the form survives a round trip.
pub fn check(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let form = Element::parse_str(text)
        .ok()
        .and_then(|element| DataForm::parse(&element));
    let Some(form) = form else { return };
    let written = form.to_element();
    assert_eq!(
        DataForm::parse(&written).as_ref(),
        Some(&form),
        "form changed"
    );
    let bytes = written.to_bytes("");
    let read = std::str::from_utf8(&bytes)
        .ok()
        .and_then(|text| Element::parse_str(text).ok());
    assert_eq!(
        read.as_ref(),
        Some(&written),
        "the element changed in a round trip"
    );
    if let Some(field) = form.fields.first() {
        field.boolean();
        form.kind();
    }
}
