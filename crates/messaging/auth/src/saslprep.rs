//! SASLprep: preparing user names and passwords (RFC 4013, a profile of RFC 3454).

use std::borrow::Cow;

use stringprep::tables;
use unicode_normalization::UnicodeNormalization as _;

/// Whether a string will be stored or only compared. This decides whether SASLprep allows code points that are
/// unassigned in Unicode 3.2 (RFC 3454 §7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslprepMode {
    /// The string or its hash will be stored, so unassigned code points are prohibited.
    Stored,
    /// The string is only compared with a stored one, so unassigned code points are allowed.
    Query,
}

/// Why SASLprep rejects a user name or password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslprepError {
    /// A control character, or another that RFC 4013 §2.3 prohibits.
    #[error(
        "it contains a character that SASLprep (RFC 4013) prohibits, such as a control character"
    )]
    Prohibited,
    /// Right-to-left and left-to-right text are mixed (RFC 4013 §2.4).
    #[error("SASLprep (RFC 4013) prohibits mixing right-to-left and left-to-right characters")]
    Bidirectional,
    /// A code point that Unicode 3.2 does not know (RFC 4013 §2.5).
    #[error("SASLprep (RFC 4013) prohibits characters that are unassigned in Unicode 3.2")]
    Unassigned,
}

/// Normalises a user name or password with SASLprep (RFC 4013).
pub fn saslprep(text: &str, strings: SaslprepMode) -> Result<Cow<'_, str>, SaslprepError> {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Ok(Cow::Borrowed(text));
    }
    // Map spaces and drop ignorable characters (RFC 4013 §2.1), then normalise to NFKC (§2.2).
    let to_space = |c| {
        if tables::non_ascii_space_character(c) {
            ' '
        } else {
            c
        }
    };
    let prepared: String = text
        .chars()
        .map(to_space)
        .filter(|&c| !tables::commonly_mapped_to_nothing(c))
        .nfkc()
        .collect();
    if prepared.contains(is_prohibited) {
        return Err(SaslprepError::Prohibited);
    }
    if !is_bidi_ordered(&prepared) {
        return Err(SaslprepError::Bidirectional);
    }
    if strings == SaslprepMode::Stored && prepared.contains(tables::unassigned_code_point) {
        return Err(SaslprepError::Unassigned);
    }
    Ok(Cow::Owned(prepared))
}

/// Whether SASLprep prohibits the character. The tables are in the order of RFC 4013 §2.3.
fn is_prohibited(c: char) -> bool {
    tables::non_ascii_space_character(c)
        || tables::ascii_control_character(c)
        || tables::non_ascii_control_character(c)
        || tables::private_use(c)
        || tables::non_character_code_point(c)
        || tables::surrogate_code(c)
        || tables::inappropriate_for_plain_text(c)
        || tables::inappropriate_for_canonical_representation(c)
        || tables::change_display_properties_or_deprecated(c)
        || tables::tagging_character(c)
}

/// Whether the text follows stringprep's rule for bidirectional text (RFC 3454 §6).
pub(crate) fn is_bidi_ordered(text: &str) -> bool {
    !text.contains(tables::bidi_r_or_al)
        || (!text.contains(tables::bidi_l)
            && text.starts_with(tables::bidi_r_or_al)
            && text.ends_with(tables::bidi_r_or_al))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(text: &str) -> Result<Cow<'_, str>, SaslprepError> {
        saslprep(text, SaslprepMode::Stored)
    }

    #[test]
    fn the_examples_of_rfc_4013_s3() {
        assert_eq!(stored("I\u{AD}X").unwrap(), "IX");
        assert_eq!(stored("user").unwrap(), "user");
        assert_eq!(stored("USER").unwrap(), "USER");
        assert_eq!(stored("\u{AA}").unwrap(), "a");
        assert_eq!(stored("\u{2168}").unwrap(), "IX");
        assert_eq!(stored("\u{7}"), Err(SaslprepError::Prohibited));
        assert_eq!(stored("\u{627}1"), Err(SaslprepError::Bidirectional));
    }

    #[test]
    fn normalization_is_form_kc_as_rfc_5802_s3_advises_to_test() {
        assert_eq!(stored("\u{BD}").unwrap(), "1\u{2044}2");
        assert_eq!(stored("\u{B4}").unwrap(), " \u{301}");
    }

    #[test]
    fn spaces_become_the_ascii_space() {
        assert_eq!(stored("a\u{A0}b\u{3000}c").unwrap(), "a b c");
    }

    #[test]
    fn unassigned_code_points_are_for_queries_only_as_rfc_3454_s7_demands() {
        let newer = "\u{1F511}";
        assert_eq!(stored(newer), Err(SaslprepError::Unassigned));
        assert_eq!(saslprep(newer, SaslprepMode::Query).unwrap(), newer);
    }
}
