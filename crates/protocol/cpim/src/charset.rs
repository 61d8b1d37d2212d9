//! Decodes headers and XML documents that are not in UTF-8.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};

use crate::SipMappingError;

/// Decodes text as UTF-8 if it is valid, and otherwise as Latin-1, which older phones send.
pub fn decode_utf8_or_latin1(bytes: &[u8]) -> Cow<'_, str> {
    let latin1 = |_| WINDOWS_1252.decode_without_bom_handling(bytes).0;
    str::from_utf8(bytes).map_or_else(latin1, Cow::Borrowed)
}

/// Decodes an XML document by its byte order mark, or else its MIME `charset`, or else its XML declaration.
pub(crate) fn decode_xml<'a>(
    bytes: &'a [u8],
    charset: Option<&str>,
) -> Result<Cow<'a, str>, SipMappingError> {
    let encoding = match (Encoding::for_bom(bytes), charset) {
        (Some((encoding, _)), _) => encoding,
        (None, Some(label)) => {
            Encoding::for_label(label.as_bytes()).ok_or(SipMappingError::ContentType)?
        }
        (None, None) => declared_encoding(bytes).unwrap_or(UTF_8),
    };
    // ASCII and Latin-1 are often declared by a fixed template that is filled with UTF-8.
    if encoding == WINDOWS_1252 {
        return Ok(decode_utf8_or_latin1(bytes));
    }
    let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);
    text.ok_or(SipMappingError::Malformed(
        "the document is not valid in its charset",
    ))
}

fn declared_encoding(document: &[u8]) -> Option<&'static Encoding> {
    let rest = document.trim_ascii_start().strip_prefix(b"<?xml")?;
    let declaration = str::from_utf8(rest.split(|byte| *byte == b'>').next()?).ok()?;
    let label = declaration
        .split_once("encoding")?
        .1
        .split(['"', '\''])
        .nth(1)?;
    // A declaration that is readable as ASCII is not in UTF-16. `output_encoding` turns that into UTF-8.
    Encoding::for_label(label.as_bytes()).map(Encoding::output_encoding)
}
