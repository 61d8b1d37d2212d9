//! Stream management elements (XEP-0198).

use rookery_xml::Element;

/// A stream management element (XEP-0198) received from the peer. Only the server that opened the
/// stream enables stream management.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StreamManagementElement {
    /// `<enable/>` (XEP-0198 §3), optionally with resumption.
    Enable {
        can_resume: bool,
    },
    /// `<resume/>` (XEP-0198 §5), with the stream id and the peer's handled count.
    Resume(String, u32),
    /// `<enabled/>`, with the id for resumption.
    Enabled(Option<String>),
    /// `<resumed/>` (XEP-0198 §5), with the number of our stanzas that the peer has handled.
    Resumed(u32),
    Failed(Option<u32>),
    /// `<r/>`: an ack request (XEP-0198 §4).
    AckRequest,
    /// `<a/>`, with the peer's handled count (XEP-0198 §4).
    Acknowledged(u32),
}

// === impl StreamManagementElement ===

impl StreamManagementElement {
    /// Parses a stream management element. `is_ours` is true if this server opened the stream. Returns `None` if the
    /// element is malformed, or is one that only our side of the stream may send.
    pub(super) fn read(element: &Element, is_ours: bool) -> Option<Self> {
        let is_true = |name| matches!(element.attribute(name), Some("true" | "1"));
        let count = element.attribute("h").and_then(|count| count.parse().ok());
        let id = || element.attribute("id").map(str::to_owned);
        match (element.name(), is_ours) {
            ("r", _) => Some(Self::AckRequest),
            ("a", _) => count.map(Self::Acknowledged),
            ("enable", false) => Some(Self::Enable {
                can_resume: is_true("resume"),
            }),
            ("resume", false) => {
                let id = element.attribute("previd").unwrap_or_default();
                Some(Self::Resume(id.to_owned(), count.unwrap_or_default()))
            }
            ("enabled", true) => Some(Self::Enabled(id().filter(|_| is_true("resume")))),
            ("resumed", true) => count.map(Self::Resumed),
            ("failed", true) => Some(Self::Failed(count)),
            _ => None,
        }
    }
}
