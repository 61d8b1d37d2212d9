//! XEP-0441: Message Archive Management Preferences.

use crate::{Condition, Jid, ns};
use rookery_xml::Element;

/// Which of an account's conversations are archived (§2.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MamPreferences {
    /// The archiving policy for addresses that are in neither `always` nor `never`.
    pub default: ArchivePolicy,
    /// Addresses whose messages are always archived.
    pub always: Vec<Jid>,
    /// Addresses whose messages are never archived.
    pub never: Vec<Jid>,
}

/// Which messages are archived if their address is on neither the `always` nor the `never` list (XEP-0441 §2.1.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ArchivePolicy {
    /// Archive all messages.
    Always,
    /// Archive no messages.
    Never,
    /// Archive messages exchanged with roster contacts.
    Roster,
}

/// Why a `<prefs/>` element is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MamPreferencesError {
    /// The element has the wrong name or namespace.
    #[error("expected a MAM <prefs/> element")]
    OtherElement,
    /// `default` is missing or unknown.
    #[error("in the archive preferences, default must be always, never or roster")]
    BadDefault,
    /// The `<always/>` or `<never/>` list occurs twice.
    #[error("the <{0}/> list is given twice in the archive preferences")]
    Repeated(&'static str),
    /// A list entry is not a valid JID.
    #[error("an entry of the <{0}/> list in the archive preferences is not a valid JID")]
    BadJid(&'static str),
}

impl ArchivePolicy {
    /// The policy as written in the `default` attribute.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Never => "never",
            Self::Roster => "roster",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        [Self::Always, Self::Never, Self::Roster]
            .into_iter()
            .find(|policy| policy.as_str() == name)
    }
}

impl MamPreferences {
    /// The name of the `<prefs/>` element, which both the request and the reply use.
    pub const NAME: &'static str = "prefs";

    /// Creates preferences with empty lists.
    pub fn new(default: ArchivePolicy) -> Self {
        Self {
            default,
            always: Vec::new(),
            never: Vec::new(),
        }
    }

    /// Builds the `<prefs/>` element. It has both lists, even if they are empty (§2.1).
    pub fn to_element(&self) -> Element {
        Element::new(Self::NAME, ns::ARCHIVE)
            .with_attribute("default", self.default.as_str())
            .with_child(list("always", &self.always))
            .with_child(list("never", &self.never))
    }

    /// Parses a `<prefs/>` element; a list that is missing is empty (§2.1.2, §2.1.3).
    ///
    /// # Errors
    /// See [`MamPreferencesError`].
    pub fn parse(element: &Element) -> Result<Self, MamPreferencesError> {
        if !element.is(Self::NAME, ns::ARCHIVE) {
            return Err(MamPreferencesError::OtherElement);
        }
        let default = element
            .attribute("default")
            .and_then(ArchivePolicy::from_name);
        Ok(Self {
            default: default.ok_or(MamPreferencesError::BadDefault)?,
            always: entries(element, "always")?,
            never: entries(element, "never")?,
        })
    }
}

impl MamPreferencesError {
    /// The stanza error condition for the reply (RFC 6120 §8.3.3).
    pub fn condition(self) -> Condition {
        match self {
            Self::BadJid(_) => Condition::JidMalformed,
            Self::OtherElement | Self::BadDefault | Self::Repeated(_) => Condition::BadRequest,
        }
    }
}

fn list(name: &'static str, jids: &[Jid]) -> Element {
    let mut list = Element::new(name, ns::ARCHIVE);
    for jid in jids {
        list.push(Element::new("jid", ns::ARCHIVE).with_text(jid.as_str()));
    }
    list
}

fn entries(preferences: &Element, name: &'static str) -> Result<Vec<Jid>, MamPreferencesError> {
    let mut lists = preferences
        .children()
        .filter(|child| child.is(name, ns::ARCHIVE));
    let Some(list) = lists.next() else {
        return Ok(Vec::new());
    };
    if lists.next().is_some() {
        return Err(MamPreferencesError::Repeated(name));
    }
    list.children()
        .filter(|child| child.is("jid", ns::ARCHIVE))
        .map(|jid| Jid::parse(jid.text().trim()).map_err(|_| MamPreferencesError::BadJid(name)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(xml: &str) -> Result<MamPreferences, MamPreferencesError> {
        MamPreferences::parse(&Element::parse_str(xml).unwrap())
    }

    #[test]
    fn examples_of_s2_1_read_and_write() {
        let empty = "<prefs xmlns='urn:xmpp:mam:2' default='roster'><always/><never/></prefs>";
        let roster = MamPreferences::new(ArchivePolicy::Roster);
        assert_eq!(roster.to_element().to_bytes(""), empty.as_bytes());
        assert_eq!(parse(empty), Ok(roster.clone()));
        let lists = "<prefs xmlns='urn:xmpp:mam:2' default='roster'><always><jid>romeo@montague.lit</jid></always>\
            <never><jid>montague@montague.lit</jid></never></prefs>";
        let with_lists = MamPreferences {
            always: vec![Jid::parse("romeo@montague.lit").unwrap()],
            never: vec![Jid::parse("montague@montague.lit").unwrap()],
            ..roster
        };
        assert_eq!(with_lists.to_element().to_bytes(""), lists.as_bytes());
        assert_eq!(parse(lists), Ok(with_lists));
    }

    #[test]
    fn a_missing_list_is_empty_s2_1_2() {
        let xml = "<prefs xmlns='urn:xmpp:mam:2' default='never'/>";
        assert_eq!(parse(xml), Ok(MamPreferences::new(ArchivePolicy::Never)));
    }

    #[test]
    fn invalid_preferences_are_rejected() {
        let rows = [
            (
                "<prefs xmlns='urn:xmpp:mam:2'/>",
                MamPreferencesError::BadDefault,
            ),
            (
                "<prefs xmlns='urn:xmpp:mam:2' default='maybe'/>",
                MamPreferencesError::BadDefault,
            ),
            (
                "<prefs xmlns='urn:xmpp:mam:1' default='never'/>",
                MamPreferencesError::OtherElement,
            ),
            (
                "<prefs xmlns='urn:xmpp:mam:2' default='never'><always/><always/></prefs>",
                MamPreferencesError::Repeated("always"),
            ),
            (
                "<prefs xmlns='urn:xmpp:mam:2' default='never'><never><jid>@</jid></never></prefs>",
                MamPreferencesError::BadJid("never"),
            ),
        ];
        for (xml, expected) in rows {
            assert_eq!(parse(xml), Err(expected), "{xml}");
        }
        assert_eq!(
            MamPreferencesError::BadJid("never").condition(),
            Condition::JidMalformed
        );
        assert_eq!(
            MamPreferencesError::BadDefault.condition(),
            Condition::BadRequest
        );
    }

    fn jids() -> impl Strategy<Value = Vec<Jid>> {
        let jid = "[a-z]{1,8}@[a-z]{1,8}(/[a-z]{1,8})?";
        prop::collection::vec(jid.prop_map(|jid| Jid::parse(&jid).unwrap()), 0..4)
    }

    proptest! {
        #[test]
        fn preferences_round_trip(
            default in prop::sample::select(vec![ArchivePolicy::Always, ArchivePolicy::Never, ArchivePolicy::Roster]),
            always in jids(),
            never in jids(),
        ) {
            let preferences = MamPreferences { default, always, never };
            prop_assert_eq!(MamPreferences::parse(&preferences.to_element()), Ok(preferences));
        }
    }
}
