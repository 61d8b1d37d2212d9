//! XEP-0334: Message Processing Hints.

use crate::ns;
use rookery_xml::Element;

/// A sender's hint on how to process a message. Hints in an error are ignored (§5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProcessingHint {
    /// Do not archive the message (§4.1).
    NoPermanentStore,
    /// Do not store the message, not even for offline delivery (§4.2).
    NoStore,
    /// Do not copy the message to other addresses (§4.3).
    NoCopy,
    /// Store the message regardless of its content (§4.4).
    Store,
}

impl ProcessingHint {
    /// All hints, in the order of the standard.
    pub const ALL: [Self; 4] = [
        Self::NoPermanentStore,
        Self::NoStore,
        Self::NoCopy,
        Self::Store,
    ];

    /// The name of the hint's element.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoPermanentStore => "no-permanent-store",
            Self::NoStore => "no-store",
            Self::NoCopy => "no-copy",
            Self::Store => "store",
        }
    }

    /// Returns the hint with this element name, if any.
    pub fn of(namespace: &str, name: &str) -> Option<Self> {
        if namespace != ns::HINTS {
            return None;
        }
        Self::ALL.into_iter().find(|hint| hint.as_str() == name)
    }

    /// Builds the hint's element.
    pub fn to_element(self) -> Element {
        Element::new(self.as_str(), ns::HINTS)
    }

    /// Parses an element. Returns `None` if it is not a hint.
    pub fn parse(element: &Element) -> Option<Self> {
        Self::of(element.namespace(), element.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Stanza;

    #[test]
    fn hints_of_the_example_of_s3_1_are_found_by_name() {
        let xml = "<message from='romeo@montague.lit/laptop' to='juliet@capulet.lit/laptop'>\
            <body>V unir avtug'f pybnx</body><no-copy xmlns='urn:xmpp:hints'/>\
            <no-store xmlns='urn:xmpp:hints'/></message>";
        let stanza = Stanza::parse_trusted(xml.into()).unwrap();
        let hints = stanza
            .names()
            .iter()
            .filter_map(|payload| ProcessingHint::of(payload.namespace(), payload.name()));
        assert_eq!(
            hints.collect::<Vec<_>>(),
            [ProcessingHint::NoCopy, ProcessingHint::NoStore]
        );
    }

    #[test]
    fn hints_round_trip_and_other_elements_are_not_hints_s4() {
        for hint in ProcessingHint::ALL {
            assert_eq!(ProcessingHint::parse(&hint.to_element()), Some(hint));
        }
        assert_eq!(ProcessingHint::of(ns::HINTS, "no-storage"), None);
        assert_eq!(ProcessingHint::of(ns::CLIENT, "store"), None);
    }
}
