//! XML for streams: resumable boundary scanner, strict reader, element tree and writer.
//!
//! An XMPP stream is one endless document in a restricted XML 1.0 (RFC 6120 §11). The work is split so that every
//! byte is read as few times as possible:
//!
//! 1. [`FrameScanner`] finds where the stream header, each stanza and the closing tag end, however the
//!    network splits them, and limits the buffered bytes.
//! 2. [`read_header`] reads the stream header; [`read_outline`] checks one whole stanza strictly and
//!    returns what routing needs, without building a tree; [`Element::parse`] makes the same checks
//!    and builds the tree.
//! 3. [`Element::write`] writes a tree; it cannot write anything that is not well-formed.
//!
//! The crate does not know JIDs, stanzas or stream errors. It accepts only well-formed and namespace-well-formed
//! XML (RFC 6120 §11.3), by the rules that client parsers apply: accepted bytes are forwarded, and anything else
//! would make the recipient close its own stream. [`ShallowParsedStanza::is_unusual`] flags legal but rare syntax, and
//! [`write_normalised`] normalises it. [`repair_names`] repairs XML that was stored when more names were allowed.

mod chars;
mod element;
mod error;
mod escape;
mod header;
mod limits;
mod mend;
mod names;
mod namespaces;
mod parse;
mod plain;
mod reader;
mod scanner;
mod shallow;
mod skipper;
mod tag;
mod write;

pub use chars::is_xml_text;
pub use element::Element;
pub use error::XmlError;
pub use escape::{escape_attribute, escape_text};
pub use header::{StreamHeaderAttribute, XmlStreamHeader, read_header};
pub use limits::XmlLimits;
pub use mend::repair_names;
pub use namespaces::{StreamNamespaces, XML_NAMESPACE};
pub use plain::write_normalised;
pub use scanner::{FrameScanner, ScannedFrame};
pub use shallow::{
    ChildElementSpan, NamespaceDeclaration, ResolvedAttribute, ShallowParsedStanza, read_outline,
};
pub use skipper::ElementSkipper;
