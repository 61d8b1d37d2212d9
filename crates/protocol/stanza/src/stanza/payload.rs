//! Access to a stanza's payload: parsing, adding and removing children.

use std::borrow::Cow;

use super::content::PayloadNames;
use super::{PayloadName, Stanza};
use crate::ns;
use rookery_xml::{Element, StreamNamespaces, XmlError, XmlLimits};

/// Disables all XML limits. For XML that was already checked when it arrived, or that this server
/// generated.
pub(crate) const NO_LIMITS: XmlLimits = XmlLimits {
    max_stanza_bytes: usize::MAX,
    max_depth: usize::MAX,
    max_attributes: usize::MAX,
    max_namespaces: usize::MAX,
    max_name_bytes: usize::MAX,
};

impl Stanza {
    /// Parses the first-level children into trees.
    ///
    /// # Errors
    /// Never fails for a parsed stanza, whose payload has already been checked.
    pub fn children(&self) -> Result<Vec<Element>, XmlError> {
        if self.content.attributes().is_empty() {
            return self.names().iter().map(|it| self.read(it)).collect();
        }
        Ok(self.to_element()?.into_children().collect())
    }

    /// Parses the first child of this name into a tree.
    ///
    /// # Errors
    /// As for [`children`](Self::children).
    pub fn child(&self, name: &str, namespace: &str) -> Result<Option<Element>, XmlError> {
        let Some(payload) = self
            .names()
            .iter()
            .find(|payload| payload.is(name, namespace))
        else {
            return Ok(None);
        };
        if self.content.attributes().is_empty() {
            return self.read(payload).map(Some);
        }
        // The child may use namespace prefixes from the stanza's start tag, so parse the whole
        // stanza.
        let mut children = self.to_element()?.into_children();
        Ok(children.find(|child| child.is(name, namespace)))
    }

    /// The text of the first child of this name.
    ///
    /// # Errors
    /// As for [`children`](Self::children).
    pub fn child_text(
        &self,
        name: &str,
        namespace: &str,
    ) -> Result<Option<Cow<'_, str>>, XmlError> {
        let child = self.names().iter().find(|it| it.is(name, namespace));
        let xml = child.and_then(|it| self.payload().get(it.range()));
        if let Some(text) = xml.and_then(|xml| literal_text(xml, name)) {
            return Ok(Some(text.into()));
        }
        Ok(self
            .child(name, namespace)?
            .map(|it| it.text().to_string().into()))
    }

    /// Parses the children that have this name. Returns one entry per child of the stanza, in
    /// order; the entry is `None` if the child has another name.
    ///
    /// # Errors
    /// As for [`children`](Self::children).
    pub(crate) fn children_named(
        &self,
        name: &str,
        namespace: &str,
    ) -> Result<Vec<Option<Element>>, XmlError> {
        let names = self.names().iter();
        if self.content.attributes().is_empty() {
            let read = |it: &PayloadName| it.is(name, namespace).then(|| self.read(it));
            return names.map(|it| read(it).transpose()).collect();
        }
        let children = self.children()?.into_iter();
        Ok(children
            .map(|it| it.is(name, namespace).then_some(it))
            .collect())
    }

    /// Parses one child into an element tree. The child must not use namespace prefixes that the
    /// stanza's start tag declares.
    fn read(&self, child: &PayloadName) -> Result<Element, XmlError> {
        let bytes = self.payload().get(child.range()).unwrap_or_default();
        Element::parse(bytes, &content_namespaces(), &NO_LIMITS)
    }

    /// The whole stanza as a tree, for instance to wrap it into another one.
    ///
    /// # Errors
    /// As for [`children`](Self::children).
    pub fn to_element(&self) -> Result<Element, XmlError> {
        let mut bytes = Vec::with_capacity(self.size());
        self.write(&mut bytes);
        Element::parse(&bytes, &content_namespaces(), &NO_LIMITS)
    }

    /// Adds a child at the end. Copies the payload, which other stanzas may share.
    pub fn append(&mut self, child: Element) {
        self.add(&child);
    }

    /// Adds a child at the end.
    pub(super) fn add(&mut self, child: &Element) {
        self.add_written(child.namespace(), child.name(), |payload| {
            child.write(ns::CLIENT, payload);
        });
    }

    /// Appends a child with this name, whose XML the callback `write` produces. That XML must be
    /// valid where the default namespace is `jabber:client`.
    pub(crate) fn add_written(
        &mut self,
        namespace: &str,
        name: &str,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let before = self.payload().len();
        let mut payload = Vec::with_capacity(before + 256);
        payload.extend_from_slice(self.payload());
        write(&mut payload);
        let name = PayloadName::new(namespace, name, before..payload.len());
        let names = self.names().iter().cloned().chain([name]).collect();
        self.content = self.content.with_payload(payload.into(), names);
    }

    /// Keeps only the children for which `keep` returns true. Copies the payload only if one is removed.
    pub fn retain(&mut self, mut keep: impl FnMut(&PayloadName) -> bool) {
        let mut kept = PayloadNames::new();
        let mut payload = Vec::new();
        let mut copied = 0;
        let mut removed = 0;
        for name in self.names() {
            if keep(name) {
                kept.push(name.moved_back(removed));
                continue;
            }
            let range = name.range();
            payload.extend_from_slice(self.payload().get(copied..range.start).unwrap_or_default());
            copied = range.end;
            removed += range.len();
        }
        if removed == 0 {
            return;
        }
        payload.extend_from_slice(self.payload().get(copied..).unwrap_or_default());
        self.content = self.content.with_payload(payload.into(), kept);
    }
}

/// The text of `<name>text</name>`, if it needs no parsing.
fn literal_text<'a>(xml: &'a [u8], name: &str) -> Option<&'a str> {
    let rest = xml
        .strip_prefix(b"<")?
        .strip_prefix(name.as_bytes())?
        .strip_prefix(b">")?;
    let (text, end) = rest.split_at(rest.iter().position(|it| b"<&\r".contains(it))?);
    str::from_utf8(text).ok().filter(|_| end.starts_with(b"</"))
}

/// The namespaces for parsing a payload if the stanza's start tag declares none: only the default,
/// `jabber:client`.
fn content_namespaces() -> StreamNamespaces {
    StreamNamespaces::with_default(ns::CLIENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_and_their_text_equal_those_of_the_whole_tree() {
        for declaration in ["", " xmlns:c='jabber:client'"] {
            for start in ["<status>", "<status >", "<status a='>'>"] {
                for text in [
                    "",
                    " ü ",
                    "a&amp;b",
                    "a\r\nb",
                    "a<![CDATA[<]]>",
                    "a<b>c</b>d",
                ] {
                    let xml = format!(
                        "<presence{declaration}> <x xmlns='x'/>{start}{text}</status></presence>"
                    );
                    let stanza = Stanza::parse_trusted(xml.into()).unwrap();
                    let expected: Vec<_> = stanza.to_element().unwrap().into_children().collect();
                    assert_eq!(stanza.children().unwrap(), expected);
                    assert_eq!(
                        stanza.child_text("status", ns::CLIENT).unwrap().unwrap(),
                        expected[1].text()
                    );
                    assert_eq!(stanza.child_text("x", ns::CLIENT).unwrap(), None);
                }
            }
        }
    }
}
