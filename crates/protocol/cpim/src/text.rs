//! Human-readable text with its language.

use std::borrow::Borrow;

use rookery_stanza::ns;
use rookery_xml::{Element, XML_NAMESPACE};

/// Maximum length of a language tag (RFC 5646 §4.4.1).
const MAX_LANGUAGE_TAG_BYTES: usize = 35;

/// A subject, body or status text, with its language.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalisedText {
    /// The language tag. It has been validated, so it is safe to write into a SIP or CPIM header.
    pub language: Option<String>,
    /// The human-readable subject, body or status.
    pub text: String,
}

impl LocalisedText {
    /// Pairs `text` with its language tag. An invalid tag is dropped.
    pub fn new(text: impl Into<String>, language: Option<&str>) -> Self {
        Self {
            language: language.filter(|it| is_language_tag(it)).map(str::to_owned),
            text: text.into(),
        }
    }

    /// Collects the text and language of each element with this name and namespace.
    pub fn all<E: Borrow<Element>>(
        elements: impl IntoIterator<Item = E>,
        name: &str,
        namespace: &str,
    ) -> Vec<Self> {
        let text = |it: &Element| Self::new(it.text(), it.attribute_ns("lang", XML_NAMESPACE));
        let named = elements
            .into_iter()
            .filter(|it| it.borrow().is(name, namespace));
        named.map(|it| text(it.borrow())).collect()
    }

    /// Picks the text in the stanza's default language, or else the first (RFC 6121 §5.2.3). Empty texts come last.
    pub fn preferred(texts: &[Self]) -> Option<&Self> {
        texts
            .iter()
            .min_by_key(|it| (it.text.is_empty(), it.language.is_some()))
    }

    /// Converts the text to a stanza child element called `name`, such as `<body/>`.
    pub fn to_element(&self, name: &'static str) -> Element {
        let mut element = Element::new(name, ns::CLIENT).with_text(&self.text);
        if let Some(language) = &self.language {
            element.set_attribute_ns("lang", XML_NAMESPACE, language.clone());
        }
        element
    }
}

/// Whether `text` has only the characters and the length of a language tag.
pub fn is_language_tag(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (1..=MAX_LANGUAGE_TAG_BYTES).contains(&text.len()) && text.bytes().all(is_allowed)
}
