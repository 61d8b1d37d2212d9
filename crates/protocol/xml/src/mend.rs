//! Repairs stored XML that an earlier version accepted but the current rules reject.

use crate::chars::{is_space, split_before};
use crate::element::legal_uri;
use crate::escape::escape_attribute;
use crate::names::{is_name_char, is_name_start};
use crate::tag::{AttributeParser, RawAttribute};

/// Replaces names that clients reject (`<x😀/>` becomes `<x_x1F600_/>`) and escapes namespaces as URIs.
///
/// Returns `None` if the tags cannot be delimited. All other checks are left to the readers.
pub fn repair_names(xml: &[u8]) -> Option<Vec<u8>> {
    let mut rest = std::str::from_utf8(xml).ok()?;
    let mut out = Vec::with_capacity(xml.len() + 64);
    while let Some(begin) = rest.find('<') {
        let (text, markup) = rest.split_at_checked(begin)?;
        out.extend_from_slice(text.as_bytes());
        if markup.starts_with("<![CDATA[") {
            let (section, after) = markup.split_at_checked(markup.find("]]>")?)?;
            out.extend_from_slice(section.as_bytes());
            rest = after;
        } else {
            let (tag, after) = markup.split_at_checked(end_of_tag(markup)?)?;
            write_tag(tag.strip_prefix('<')?, &mut out)?;
            rest = after;
        }
    }
    out.extend_from_slice(rest.as_bytes());
    Some(out)
}

/// Finds the `>` that ends the tag at the start of `markup`.
fn end_of_tag(markup: &str) -> Option<usize> {
    let mut quote = None;
    markup.bytes().position(|b| {
        match quote {
            Some(_) if quote == Some(b) => quote = None,
            None if matches!(b, b'\'' | b'"') => quote = Some(b),
            _ => {}
        }
        quote.is_none() && b == b'>'
    })
}

/// Writes a tag with its names repaired. Omits the closing `>`, which the caller copies together
/// with the text that follows.
fn write_tag(tag: &str, out: &mut Vec<u8>) -> Option<()> {
    let (end, tag) = tag.strip_prefix('/').map_or(("", tag), |tag| ("/", tag));
    let (tag, empty) = tag.strip_suffix('/').map_or((tag, ""), |tag| (tag, "/"));
    let (name, attributes) = split_before(tag, is_space);
    out.push(b'<');
    out.extend_from_slice(end.as_bytes());
    write_name(name, out);
    for attribute in AttributeParser::new(attributes, attributes.len(), true) {
        write_attribute(attribute.ok()?, out);
    }
    out.extend_from_slice(empty.as_bytes());
    Some(())
}

fn write_attribute(attribute: RawAttribute<'_>, out: &mut Vec<u8>) {
    let RawAttribute { key, value, .. } = attribute;
    let is_declaration = key == "xmlns" || key.starts_with("xmlns:");
    let value = if is_declaration {
        legal_uri(value)
    } else {
        value
    };
    out.push(b' ');
    write_name(key, out);
    out.extend_from_slice(b"='");
    escape_attribute(&value, out);
    out.push(b'\'');
}

/// Writes a name, replacing each illegal non-ASCII character by its code point.
fn write_name(name: &str, out: &mut Vec<u8>) {
    let mut begins = true;
    for c in name.chars() {
        if c.is_ascii() || is_name_start(c) || (!begins && is_name_char(c)) {
            out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        } else {
            out.extend_from_slice(format!("_x{:04X}_", u32::from(c)).as_bytes());
        }
        begins = c == ':';
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Element;

    fn mended(xml: &str) -> Option<String> {
        repair_names(xml.as_bytes()).map(|it| String::from_utf8(it).unwrap())
    }

    #[test]
    fn names_that_clients_reject_are_escaped_in_every_position() {
        for (stored, expected) in [
            ("<x><😀/></x>", "<x><_x1F600_/></x>"),
            ("<x😀>ü</x😀 >", "<x_x1F600_>ü</x_x1F600_>"),
            (
                "<x 😀='1' 🦀=\"'\" />",
                "<x _x1F600_='1' _x1F980_='&apos;'/>",
            ),
            (
                "<😀:x xmlns:😀='urn:x' 😀:y=''/>",
                "<_x1F600_:x xmlns:_x1F600_='urn:x' _x1F600_:y=''/>",
            ),
            ("<\u{300}a\u{300}/>", "<_x0300_a\u{300}/>"),
            (
                "<x xmlns='a}b c' d='a}b c'/>",
                "<x xmlns='a%7Db%20c' d='a}b c'/>",
            ),
        ] {
            assert_eq!(Element::parse_str(stored).ok(), None, "{stored}");
            assert_eq!(mended(stored).as_deref(), Some(expected));
            assert!(Element::parse_str(expected).is_ok(), "{expected}");
        }
    }

    #[test]
    fn valid_names_are_unchanged_and_malformed_xml_is_rejected() {
        for stays in [
            "<x a='&lt;&#9;'><![CDATA[<😀>]]>&amp;<y/>😀 </x>",
            "<漢:a/>",
        ] {
            assert_eq!(mended(stays).as_deref(), Some(stays));
        }
        for no_xml in ["<a", "<a b='>", "<a b/>", "<a><![CDATA[</a>", "<!-- -->"] {
            assert_eq!(mended(no_xml), None, "{no_xml}");
        }
    }
}
