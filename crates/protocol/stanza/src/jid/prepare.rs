//! Preparation of the three parts of an address (RFC 7622 §3.2 to §3.4, RFC 6122 §2).
//!
//! Each part is prepared by RFC 7622: the domain by IDNA, the localpart by UsernameCaseMapped, the resourcepart by
//! OpaqueString (RFC 8265). If PRECIS rejects a localpart or a resourcepart, Nodeprep or Resourceprep of RFC 6122
//! is tried instead, so that addresses which other servers accept stay routable. A fast path skips preparation for
//! common ASCII addresses.

use super::{JidError, JidPart, JidPartProblem};
use idna::AsciiDenyList;
use idna::uts46::{DnsLength, Hyphens, Uts46};
use precis_profiles::precis_core::profile::PrecisFastInvocation;
use precis_profiles::{OpaqueString, UsernameCaseMapped};
use std::borrow::Cow;
use std::net::Ipv6Addr;
use stringprep::tables;
use unicode_normalization::UnicodeNormalization;
use unicode_properties::{GeneralCategory, UnicodeGeneralCategory};

/// Maximum length of any part, in octets (RFC 7622 §3.2 to §3.4).
const MAX_PART: usize = 1023;
/// Maximum length of a domain name as text, in octets (RFC 1034 §3.1: 255 in wire format).
const MAX_DOMAIN: usize = 253;
/// Maximum length of a domain label, in octets (RFC 1034 §3.1).
const MAX_LABEL: usize = 63;

/// Fast path: whether the JID parts are plain ASCII that normalisation would not change. False does
/// not mean that they are invalid, only that they need the full normalisation.
pub(super) fn is_already_prepared(
    local: Option<&str>,
    domain: &str,
    resource: Option<&str>,
) -> bool {
    let has_length = |part: &str| matches!(part.len(), 1..=MAX_PART);
    let is_local = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_' | b'+' | b'=' | b'%' | b'\\');
    is_plain_domain(domain)
        && local.is_none_or(|local| has_length(local) && local.bytes().all(is_local))
        && resource.is_none_or(|resource| {
            has_length(resource) && resource.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        })
}

/// Whether a domain is already normalised: at most 63 lower-case ASCII letters, digits, dots and
/// hyphens, where no dot or hyphen is first, last or next to another. That last rule excludes empty
/// labels, hyphens at the ends of labels, and punycode (`xn--`).
fn is_plain_domain(domain: &str) -> bool {
    let mut after_separator = true;
    for byte in domain.bytes() {
        let separator = match byte {
            b'a'..=b'z' | b'0'..=b'9' => false,
            b'.' | b'-' if !after_separator => true,
            _ => return false,
        };
        after_separator = separator;
    }
    !after_separator && domain.len() <= MAX_LABEL
}

/// Prepares a localpart (RFC 7622 §3.3).
pub(super) fn localpart(text: &str) -> Result<Cow<'_, str>, JidError> {
    let prepared = if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        lowercase(text)
    } else {
        check_length(text, JidPart::Local)?;
        precis::<UsernameCaseMapped>(text)
            .or_else(|| nodeprep(text).map(reapply_precis::<UsernameCaseMapped>))
            .map(Cow::Owned)
            .ok_or(JidPart::Local.fault(JidPartProblem::NotAllowed))?
    };
    check_localpart(&prepared)?;
    Ok(prepared)
}

/// Prepares a resourcepart (RFC 7622 §3.4).
pub(super) fn resourcepart(text: &str) -> Result<Cow<'_, str>, JidError> {
    check_length(text, JidPart::Resource)?;
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Ok(Cow::Borrowed(text));
    }
    let prepared = precis::<OpaqueString>(text)
        .or_else(|| resourceprep(text).map(reapply_precis::<OpaqueString>))
        .ok_or(JidPart::Resource.fault(JidPartProblem::NotAllowed))?;
    check_length(&prepared, JidPart::Resource)?;
    Ok(Cow::Owned(prepared))
}

/// Prepares a domainpart (RFC 7622 §3.2): a name, whose A-labels become U-labels, or an IP address.
pub(super) fn domainpart(text: &str) -> Result<Cow<'_, str>, JidError> {
    // RFC 7622 §3.2: strip a trailing dot from the domain before any other step.
    let domain = text.strip_suffix('.').unwrap_or(text);
    check_length(domain, JidPart::Domain)?;
    if let Some(address) = domain.strip_prefix('[') {
        return ipv6(address);
    }
    if domain.is_ascii() && !domain.split('.').any(is_a_label) {
        check_ascii_domain(domain)?;
        return Ok(lowercase(domain));
    }
    let idna = Uts46::new();
    let not_allowed = JidPart::Domain.fault(JidPartProblem::NotAllowed);
    let (unicode, valid) = idna.to_unicode(
        domain.as_bytes(),
        AsciiDenyList::STD3,
        Hyphens::CheckFirstLast,
    );
    valid.map_err(|_| not_allowed)?;
    // The limits of RFC 1034 apply to the ASCII form of the name.
    idna.to_ascii(
        unicode.as_bytes(),
        AsciiDenyList::STD3,
        Hyphens::CheckFirstLast,
        DnsLength::Verify,
    )
    .map_err(|_| not_allowed)?;
    Ok(unicode)
}

/// Checks and maps a localpart by RFC 7622 §3.3 alone: UsernameCaseMapped, and the characters excluded in
/// §3.3.1. The name of a new account must pass this check.
///
/// # Errors
/// When the localpart is empty, too long, or has characters that are not allowed.
pub fn enforce_localpart(text: &str) -> Result<String, JidError> {
    check_length(text, JidPart::Local)?;
    let enforced = precis::<UsernameCaseMapped>(text)
        .ok_or(JidPart::Local.fault(JidPartProblem::NotAllowed))?;
    check_localpart(&enforced)?;
    Ok(enforced)
}

/// Checks and maps a resourcepart by RFC 7622 §3.4 alone: OpaqueString, and no space at its beginning
/// (§3.5, example 18). A resource that a client requests must pass this check.
///
/// # Errors
/// When the resourcepart is empty, too long, or has characters that are not allowed.
pub fn enforce_resourcepart(text: &str) -> Result<String, JidError> {
    check_length(text, JidPart::Resource)?;
    let enforced = precis::<OpaqueString>(text)
        .filter(|enforced| !enforced.starts_with(' '))
        .ok_or(JidPart::Resource.fault(JidPartProblem::NotAllowed))?;
    check_length(&enforced, JidPart::Resource)?;
    Ok(enforced)
}

/// Applies a PRECIS profile until the result is stable. Rejects text that still changes after three more rounds
/// (RFC 8264 §7).
fn precis<Profile: PrecisFastInvocation>(text: &str) -> Option<String> {
    let mut current = Profile::enforce(text).ok()?;
    for _ in 0..3 {
        let again = Profile::enforce(current.as_ref()).ok()?.into_owned();
        if again == current {
            return Some(again);
        }
        current = Cow::Owned(again);
    }
    None
}

/// Normalises a JID part with PRECIS (RFC 7622) after the older stringprep rules (RFC 6122) have
/// accepted it. Otherwise the JID could change when it is parsed a second time. Returns the text
/// unchanged if PRECIS rejects it.
fn reapply_precis<Profile: PrecisFastInvocation>(prepared: String) -> String {
    precis::<Profile>(&prepared).unwrap_or(prepared)
}

/// Applies Nodeprep (RFC 6122 Appendix A). Like Prosody, it also accepts characters that were added to Unicode after
/// version 3.2, such as emoji (RFC 3454 §7), but only if they need no mapping, because its tables have none for them.
pub(super) fn nodeprep(text: &str) -> Option<String> {
    let is_usable = |c: char| !tables::unassigned_code_point(c) || needs_no_mapping(c);
    let prepared: String = text
        .chars()
        .filter(|&c| !tables::commonly_mapped_to_nothing(c))
        .flat_map(tables::case_fold_for_nfkc)
        .nfkc()
        .collect();
    let allowed =
        text.chars().all(is_usable) && prepared.chars().all(|c| c != ' ' && !is_prohibited(c));
    (allowed && is_bidi_ordered(&prepared)).then_some(prepared)
}

/// Whether a character is assigned and visible, and is changed by neither case folding nor normalisation.
fn needs_no_mapping(c: char) -> bool {
    let is_variation_selector = matches!(c, '\u{180f}' | '\u{e0100}'..='\u{e01ef}');
    !matches!(
        c.general_category(),
        GeneralCategory::Unassigned | GeneralCategory::Format
    ) && !is_variation_selector
        && c.to_lowercase().nfkc().eq([c])
}

/// Whether a prepared localpart is valid only because [`nodeprep`] accepts newer characters.
pub(super) fn is_extended_localpart(local: &str) -> bool {
    !local.is_ascii()
        && local.contains(tables::unassigned_code_point)
        && precis::<UsernameCaseMapped>(local).is_none()
}

/// Applies Resourceprep (RFC 6122 Appendix B), but also accepts characters that were added to
/// Unicode after version 3.2, such as emoji in nicknames. RFC 3454 §7 allows such characters in
/// strings that are only compared (its "queries").
fn resourceprep(text: &str) -> Option<String> {
    let prepared: String = text
        .chars()
        .filter(|&c| !tables::commonly_mapped_to_nothing(c))
        .nfkc()
        .collect();
    let allowed = prepared
        .chars()
        .all(|c| !is_prohibited(c) && c.general_category() != GeneralCategory::Unassigned);
    (allowed && is_bidi_ordered(&prepared)).then_some(prepared)
}

/// Whether Resourceprep prohibits a character (RFC 6122 §B.5): tables C.1.2 and C.2.1 to C.9 of RFC 3454.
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

/// Checks the rule for bidirectional text (RFC 3454 §6).
fn is_bidi_ordered(text: &str) -> bool {
    !text.contains(tables::bidi_r_or_al)
        || (!text.contains(tables::bidi_l)
            && text.starts_with(tables::bidi_r_or_al)
            && text.ends_with(tables::bidi_r_or_al))
}

/// Checks the length of a normalised localpart, and that it has none of the forbidden characters.
fn check_localpart(prepared: &str) -> Result<(), JidError> {
    check_length(prepared, JidPart::Local)?;
    // RFC 7622 §3.3.1 excludes these characters from a localpart.
    if prepared.contains(['"', '&', '\'', '/', ':', '<', '>', '@']) {
        return Err(JidPart::Local.fault(JidPartProblem::NotAllowed));
    }
    Ok(())
}

/// Checks that a JID part has between 1 and 1023 octets.
fn check_length(text: &str, part: JidPart) -> Result<(), JidError> {
    match text.len() {
        0 => Err(part.fault(JidPartProblem::Empty)),
        1..=MAX_PART => Ok(()),
        _ => Err(part.fault(JidPartProblem::TooLong)),
    }
}

/// Checks that an ASCII domain is within the DNS length limits, and that its labels have only
/// letters, digits and inner hyphens (RFC 7622 §3.2.1, RFC 5890 §2.3.1).
fn check_ascii_domain(domain: &str) -> Result<(), JidError> {
    let is_ldh = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    for label in domain.split('.') {
        if label.len() > MAX_LABEL {
            return Err(JidPart::Domain.fault(JidPartProblem::TooLong));
        }
        let ldh = !label.is_empty() && label.bytes().all(is_ldh);
        if !ldh || label.starts_with('-') || label.ends_with('-') {
            return Err(JidPart::Domain.fault(JidPartProblem::NotAllowed));
        }
    }
    if domain.len() > MAX_DOMAIN {
        return Err(JidPart::Domain.fault(JidPartProblem::TooLong));
    }
    Ok(())
}

/// Whether a domain label is in punycode (`xn--`): an A-label of RFC 5890 §2.3.2.1.
fn is_a_label(label: &str) -> bool {
    label
        .get(..4)
        .is_some_and(|prefix| prefix.eq_ignore_ascii_case("xn--"))
}

/// Prepares an IPv6 address, given without its opening bracket (RFC 7622 §3.2, RFC 3986 §3.2.2).
fn ipv6(text: &str) -> Result<Cow<'_, str>, JidError> {
    text.strip_suffix(']')
        .and_then(|address| address.parse::<Ipv6Addr>().ok())
        .map(|address| Cow::Owned(format!("[{address}]")))
        .ok_or(JidPart::Domain.fault(JidPartProblem::NotAllowed))
}

/// Converts ASCII to lower case, allocating only if something changes.
fn lowercase(text: &str) -> Cow<'_, str> {
    if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(text.to_ascii_lowercase())
    } else {
        Cow::Borrowed(text)
    }
}
