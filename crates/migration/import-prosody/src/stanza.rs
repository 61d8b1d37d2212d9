//! Converts the tables of Prosody's `util.stanza` to XML.

use std::borrow::Cow;

use rookery_import_stream::xml_text;
use rookery_xml::{Element, XML_NAMESPACE};

use crate::value::{Invalid, Value};

const MAX_ATTRIBUTES: usize = 1024;
/// Each child holds a copy of the namespace that it inherits.
const MAX_NAMESPACE_BYTES: usize = 1024;
const INVALID: Invalid = "the table is not an XML element";

pub(crate) fn xml(table: &Value<'_>) -> Result<String, Invalid> {
    Ok(xml_text(&element(table)?))
}

pub(crate) fn element(table: &Value<'_>) -> Result<Element, Invalid> {
    build(table, "jabber:client")
}

/// Converts an item of a `.list` file, without the attributes that the storage has added.
pub(crate) fn list_element(table: &Value<'_>) -> Result<Element, Invalid> {
    let mut element = element(table)?;
    element.remove_attribute("stamp");
    element.remove_attribute("stamp_legacy");
    Ok(element)
}

/// Prosody sends carriage returns unescaped, so its clients have seen line feeds (XML 1.0 §2.11).
pub(crate) fn normalise_line_ends(text: &str) -> Cow<'_, str> {
    if text.contains('\r') {
        text.replace("\r\n", "\n").replace('\r', "\n").into()
    } else {
        text.into()
    }
}

fn build(table: &Value<'_>, inherited: &str) -> Result<Element, Invalid> {
    let attributes = table.get("attr");
    let namespace = attributes.get("xmlns").as_str().unwrap_or(inherited);
    if attributes.fields().count() > MAX_ATTRIBUTES || namespace.len() > MAX_NAMESPACE_BYTES {
        return Err("the element exceeds the XML limits");
    }
    let mut element = Element::new(
        table.get("name").text().ok_or(INVALID)?,
        namespace.to_owned(),
    );
    for (key, value) in attributes.fields() {
        // COMPAT: `|` is the separator in old data.
        let (namespace, name) = match (key.rsplit_once(['\u{1}', '|']), key.split_once(':')) {
            (Some(qualified), _) => qualified,
            (None, Some(("xml", name))) => (XML_NAMESPACE, name),
            (None, Some(("xmlns", _))) => continue,
            (None, _) => ("", key),
        };
        element.set_attribute_ns(
            name.to_owned(),
            namespace.to_owned(),
            value.text().ok_or(INVALID)?,
        );
    }
    for child in table.array() {
        match child.as_str() {
            Some(text) => element.push_text(normalise_line_ends(text)),
            None => element.push(build(child, namespace)?),
        }
    }
    Ok(element)
}
