//! The parts of a stanza that routing does not read, shared between its clones.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::PayloadName;

/// The names of the first-level children. Most stanzas have few.
pub(super) type PayloadNames = SmallVec<[PayloadName; 3]>;

/// A stanza's payload and extra attributes, shared by its clones and so never modified in place. Empty content needs no
/// allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct StanzaContent(Option<Arc<SharedStanzaContent>>);

#[derive(Debug)]
struct SharedStanzaContent {
    /// The rest of the stanza's start tag, as raw XML: its namespace declarations, and all
    /// attributes except `to`, `from`, `id`, `type` and `xml:lang`. Each is preceded by a space.
    attributes: Bytes,
    /// The raw XML between the stanza's start and end tags. It relies on the default namespace
    /// `jabber:client` and on the prefixes that `attributes` declares.
    payload: Bytes,
    /// The names and byte ranges of the payload's first-level children.
    names: PayloadNames,
}

/// Empty bytes to borrow when there is no content.
static EMPTY: Bytes = Bytes::new();

// === impl StanzaContent ===

impl StanzaContent {
    pub(super) fn new(attributes: Bytes, payload: Bytes, names: PayloadNames) -> Self {
        if attributes.is_empty() && payload.is_empty() {
            return Self(None);
        }
        Self(Some(Arc::new(SharedStanzaContent {
            attributes,
            payload,
            names,
        })))
    }

    /// Returns content with the same attributes and another payload.
    pub(super) fn with_payload(&self, payload: Bytes, names: PayloadNames) -> Self {
        Self::new(self.attributes().clone(), payload, names)
    }

    pub(super) fn attributes(&self) -> &Bytes {
        self.0.as_ref().map_or(&EMPTY, |parts| &parts.attributes)
    }

    pub(super) fn payload(&self) -> &Bytes {
        self.0.as_ref().map_or(&EMPTY, |parts| &parts.payload)
    }

    pub(super) fn names(&self) -> &[PayloadName] {
        self.0.as_ref().map_or(&[], |parts| &parts.names)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Stanza;

    #[test]
    fn stanza_fits_in_two_cache_lines() {
        let size = size_of::<Stanza>();
        assert!(size <= 80, "{size}");
    }
}
