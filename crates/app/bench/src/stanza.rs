//! Reads single values from a serialised stanza, at a fraction of the cost of parsing it.

use memchr::{memchr, memchr3, memmem};

/// The value of an attribute of the first start tag, still escaped.
pub(crate) fn attribute<'a>(mut element: &'a [u8], name: &str) -> Option<&'a str> {
    loop {
        let (before, rest) = element.split_at(memchr3(b'\'', b'"', b'>', element)?);
        let (&quote, rest) = rest.split_first().filter(|(byte, _)| **byte != b'>')?;
        let (value, rest) = rest.split_at(memchr(quote, rest)?);
        let key = before
            .strip_suffix(b"=")?
            .rsplit(u8::is_ascii_whitespace)
            .next()?;
        if key == name.as_bytes() {
            return str::from_utf8(value).ok();
        }
        element = rest.get(1..)?;
    }
}

/// The rest of the stanza from the first occurrence of `opening`, such as `<result `.
pub(crate) fn descendant<'a>(stanza: &'a [u8], opening: &str) -> Option<&'a [u8]> {
    stanza.get(memmem::find(stanza, opening.as_bytes())?..)
}

pub(crate) fn is_error(stanza: &[u8]) -> bool {
    attribute(stanza, "type") == Some("error")
}

/// An error stanza without the echoed request that may precede its `<error/>`.
pub(crate) fn error_element(stanza: &str) -> &str {
    let error = descendant(stanza.as_bytes(), "<error");
    error
        .and_then(|error| str::from_utf8(error).ok())
        .and_then(|error| error.split_inclusive("</error>").next())
        .unwrap_or(stanza)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_read_from_the_first_tag_with_either_quote() {
        let stanza = br#"<message queryid='a>' id="b'"><x type='error'/></message>"#;
        assert_eq!(attribute(stanza, "id"), Some("b'"));
        assert!(!is_error(stanza));
        assert!(is_error(descendant(stanza, "<x ").unwrap()));
    }
}
