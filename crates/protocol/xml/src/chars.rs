//! Which characters XML 1.0 allows in text, and which begin markup.

/// Whether every character of `text` is allowed in an XML document (Char, production 2).
///
/// [`Element`](crate::Element) replaces illegal characters. Code that writes text directly must check it here.
pub fn is_xml_text(text: &str) -> bool {
    has_controls_in_xml(text).is_some()
}

/// Checks the characters of `text`. Returns `None` if XML forbids one of them, and otherwise whether the text contains
/// tabs or line ends.
pub(crate) fn has_controls_in_xml(text: &str) -> Option<bool> {
    // No early exit, so that the compiler can vectorise the loop.
    let (lowest, highest) = text
        .bytes()
        .fold((u8::MAX, 0), |(low, high), b| (b.min(low), b.max(high)));
    let has_controls = lowest < b' ';
    if has_controls && text.bytes().any(|b| b < b' ' && !is_space(b)) {
        return None;
    }
    // Apart from control characters, U+FFFE and U+FFFF are the only characters in a `str` that XML
    // forbids. Both begin with the byte 0xEF in UTF-8.
    if highest >= 0xEF && text.contains(['\u{FFFE}', '\u{FFFF}']) {
        return None;
    }
    Some(has_controls)
}

/// Whether XML allows the character (XML 1.0, production 2: Char).
pub(crate) fn is_xml_char(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | '\u{20}'..='\u{FFFD}' | '\u{10000}'..)
}

/// Whether the byte is XML white space (XML 1.0, production 3: S).
pub(crate) fn is_space(b: u8) -> bool {
    matches!(b, b' ' | b'\t' | b'\r' | b'\n')
}

/// Whether `text` is white space only, or empty.
pub(crate) fn is_blank(text: &str) -> bool {
    text.bytes().all(is_space)
}

/// `text` without the white space at its start.
pub(crate) fn trim_start(text: &str) -> &str {
    split_before(text, |b| !is_space(b)).1
}

/// Splits `text` before the first byte for which `stops` returns true. `stops` must give the same
/// result for all non-ASCII bytes, so that the split is at a character boundary.
pub(crate) fn split_before(text: &str, stops: impl Fn(u8) -> bool) -> (&str, &str) {
    let at = text.bytes().position(stops).unwrap_or(text.len());
    text.split_at_checked(at).unwrap_or((text, ""))
}

/// Whether this byte after `<!` starts `DOCTYPE`, `ENTITY`, `ELEMENT`, `ATTLIST` or `NOTATION`.
pub(crate) fn begins_declaration(b: u8) -> bool {
    matches!(b, b'D' | b'E' | b'A' | b'N')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_must_match_the_xml_char_production() {
        assert!(is_xml_text(
            "tab\t line\n return\r und ü 漢 \u{1F600} \u{FFFD}\u{FEFF}"
        ));
        for bad in ["\0", "\u{1}", "\u{1F}", "\u{FFFE}", "\u{FFFF}", "ab\u{8}"] {
            assert!(!is_xml_text(bad), "{bad:?}");
            assert!(bad.chars().any(|c| !is_xml_char(c)), "{bad:?}");
        }
        assert!(is_xml_text("\u{7F}\u{85}"), "discouraged, but allowed");
    }
}
