//! The names of a stanza's first-level children.

use crate::ns;
use bytes::Bytes;
use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

/// Common child names, interned to avoid allocation.
const KNOWN_NAMES: &[&str] = &[
    "body",
    "query",
    "active",
    "composing",
    "paused",
    "inactive",
    "gone",
    "thread",
    "subject",
    "request",
    "received",
    "origin-id",
    "stanza-id",
    "markable",
    "displayed",
    "store",
    "no-store",
    "c",
    "show",
    "status",
    "priority",
    "x",
    "ping",
    "error",
    "delay",
    "encrypted",
    "bind",
    "time",
];

/// The expanded name of one first-level child.
#[derive(Clone, PartialEq, Eq)]
pub struct PayloadName {
    namespace: Cow<'static, str>,
    name: Cow<'static, str>,
    /// Byte offset of the child in the payload. A `u32` suffices, because a stanza is smaller than
    /// 4 GiB.
    start: u32,
    end: u32,
}

impl PayloadName {
    /// Creates the name of the child that occupies this range of the payload.
    pub fn new(namespace: &str, name: &str, range: Range<usize>) -> Self {
        Self {
            namespace: intern(namespace, ns::PAYLOAD_NAMESPACES),
            name: intern(name, KNOWN_NAMES),
            start: u32::try_from(range.start).unwrap_or(u32::MAX),
            end: u32::try_from(range.end).unwrap_or(u32::MAX),
        }
    }

    /// The child's namespace; `jabber:client` for an unprefixed child without a declaration.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The child's local name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// True if the child has this name.
    pub fn is(&self, name: &str, namespace: &str) -> bool {
        self.name == name && self.namespace == namespace
    }

    /// Returns namespace and name as bytes. Interned ones are not copied.
    pub fn to_bytes(&self) -> [Bytes; 2] {
        [&self.namespace, &self.name].map(|text| match text {
            Cow::Borrowed(text) => Bytes::from_static(text.as_bytes()),
            Cow::Owned(text) => Bytes::copy_from_slice(text.as_bytes()),
        })
    }

    /// The byte range of the child in the payload.
    pub fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }

    /// Returns a copy whose byte range starts `removed` bytes earlier, for use after preceding
    /// children were deleted from the payload.
    pub(super) fn moved_back(&self, removed: usize) -> Self {
        let removed = u32::try_from(removed).unwrap_or(u32::MAX);
        Self {
            start: self.start.saturating_sub(removed),
            end: self.end.saturating_sub(removed),
            ..self.clone()
        }
    }
}

impl fmt::Debug for PayloadName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}}}{}", self.namespace, self.name)
    }
}

/// Returns the entry of `known` that equals `text`, or else a copy.
fn intern(text: &str, known: &'static [&'static str]) -> Cow<'static, str> {
    match known.iter().find(|entry| **entry == text) {
        Some(entry) => Cow::Borrowed(entry),
        None => Cow::Owned(text.to_owned()),
    }
}
