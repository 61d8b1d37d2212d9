//! Escaping of untrusted text for the log and for terminals.

use std::borrow::Cow;

/// Replaces the characters that can forge a line, control a terminal or reorder text with escape sequences.
///
/// The notation is JSON's (`\n`, `\u009b`), so an escaped JSON string keeps its value.
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            c if needs_escape(c) => escaped.extend([format!("\\u{:04x}", u32::from(c))]),
            c => escaped.push(c),
        }
    }
    Cow::Owned(escaped)
}

/// Whether `c` must be escaped: a C0 or C1 control, a line or paragraph separator, or a `Bidi_Control` character.
fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_line_break_and_bidi_characters_are_escaped() {
        assert_eq!(
            escape(
                "a\r\n\t\0\x1b[2J\x7f\u{85}\u{9b}\u{2028}\u{2029}\u{202e}\u{2066}\u{200f}\u{61c}z"
            ),
            r"a\r\n\t\u0000\u001b[2J\u007f\u0085\u009b\u2028\u2029\u202e\u2066\u200f\u061cz"
        );
    }

    #[test]
    fn ordinary_text_in_any_script_is_unchanged() {
        let text = "o\\27brien Grüße 東京 שלום 👩\u{200d}💻";
        assert!(matches!(escape(text), Cow::Borrowed(same) if same == text));
    }
}
