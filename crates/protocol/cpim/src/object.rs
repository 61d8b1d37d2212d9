//! `message/cpim` objects (RFC 3862), and their mapping to stanzas (RFC 3922 §4, §5).

use rookery_stanza::{Jid, MessageType, Stanza, ns};
use rookery_xml::Element;

use crate::header::split_unquoted;
use crate::mime::split_header_lines;
use crate::{
    HeaderValue, LocalisedText, MimeEntity, SipMappingError, UriScheme, jid_to_uri, parse_pidf,
    uri_to_jid,
};

/// The media type of a CPIM object.
pub const CPIM: &str = "message/cpim";

/// A `message/cpim` object. It keeps only the headers that XMPP can express, so `cc`, `DateTime` and extensions
/// never reach a recipient (RFC 3922 §4.2.3 to §4.2.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CpimObject {
    from: String,
    to: String,
    subjects: Vec<LocalisedText>,
    has_require_header: bool,
    /// The encapsulated content.
    pub content: MimeEntity,
}

impl CpimObject {
    /// Creates a CPIM object with this sender, recipient and content. The resources of both JIDs
    /// are dropped (RFC 3922 §4.1.1, §4.1.2).
    ///
    /// # Errors
    /// A JID has no URI.
    pub fn new(
        from: &Jid,
        to: &Jid,
        scheme: UriScheme,
        content: MimeEntity,
    ) -> Result<Self, SipMappingError> {
        Ok(Self {
            from: jid_to_uri(from.bare().as_jid(), scheme)?,
            to: jid_to_uri(to.bare().as_jid(), scheme)?,
            subjects: Vec::new(),
            has_require_header: false,
            content,
        })
    }

    /// Converts a message stanza's addresses, subjects and body to a CPIM object (RFC 3922 §4.1).
    /// The addresses become URIs with the given `scheme`.
    ///
    /// # Errors
    /// The message has no body, or an address is missing or has no URI.
    pub fn from_message(message: &Stanza, scheme: UriScheme) -> Result<Self, SipMappingError> {
        let (Some(from), Some(to)) = (&message.from, &message.to) else {
            return Err(SipMappingError::Address);
        };
        let children = message.children().unwrap_or_default();
        let bodies = LocalisedText::all(&children, "body", ns::CLIENT);
        let body = LocalisedText::preferred(&bodies);
        let body = body.ok_or(SipMappingError::Malformed("the message has no body"))?;
        Ok(Self {
            subjects: LocalisedText::all(&children, "subject", ns::CLIENT),
            ..Self::new(from, to, scheme, MimeEntity::plain_text(&body.text))?
        })
    }

    /// Converts a CPIM object with plain-text content to a message stanza (RFC 3922 §4.2).
    ///
    /// # Errors
    /// The content is not plain text, an address has no JID, or the object requires an extension.
    pub fn to_message(&self) -> Result<Stanza, SipMappingError> {
        self.to_message_between(uri_to_jid(&self.from)?, uri_to_jid(&self.to)?)
    }

    /// Converts the object to a message stanza with these addresses, and ignores its own.
    ///
    /// # Errors
    /// The content is not plain text, or the object requires an extension.
    pub fn to_message_between(&self, from: Jid, to: Jid) -> Result<Stanza, SipMappingError> {
        if self.has_require_header {
            return Err(SipMappingError::RequiredExtension);
        }
        let body = Element::new("body", ns::CLIENT).with_text(self.content.text("text/plain")?);
        let subjects = self.subjects.iter().map(|it| it.to_element("subject"));
        let children: Vec<_> = subjects.chain([body]).collect();
        let message = Stanza::message(MessageType::Normal)
            .with_from(from)
            .with_to(to);
        Ok(self.with_content_id(message.with_payloads(&children)))
    }

    /// Maps an object with a PIDF document to one presence stanza per tuple (RFC 3922 §5.2).
    ///
    /// # Errors
    /// The content is not PIDF, or an address has no JID.
    pub fn to_presences(&self) -> Result<Vec<Stanza>, SipMappingError> {
        let (from, to) = (uri_to_jid(&self.from)?.bare(), uri_to_jid(&self.to)?);
        let tuples = parse_pidf(&self.content)?;
        let stanzas = tuples
            .iter()
            .map(|it| it.to_stanza(&from).with_to(to.clone()));
        Ok(stanzas.map(|it| self.with_content_id(it)).collect())
    }

    /// Uses the MIME `Content-ID` as the stanza's id (RFC 3922 §4.2.8, §5.2.8).
    fn with_content_id(&self, mut stanza: Stanza) -> Stanza {
        let id = self.content.header("Content-ID").map(|it| it.value);
        stanza.id = id
            .filter(|it| it.is_ascii() && !it.is_empty())
            .map(Into::into);
        stanza
    }

    /// Parses a CPIM object. More lenient than RFC 3862 §2.2: header names may have any case, and
    /// lines may end in LF.
    ///
    /// # Errors
    /// The object is malformed, or has no sender or recipient.
    pub fn parse(bytes: &[u8]) -> Result<Self, SipMappingError> {
        let (mut lines, mut rest) = split_header_lines(bytes)?;
        // Skip a leading `Content-Type` header block. The examples in RFC 3862 start with one, and
        // some senders copy that.
        if lines
            .first()
            .is_some_and(|it| it.to_ascii_lowercase().starts_with("content-type:"))
        {
            (lines, rest) = split_header_lines(rest)?;
        }
        let (mut from, mut to, mut subjects, mut has_require_header) =
            (None, None, Vec::new(), false);
        for line in lines {
            let header = line.split_once(':');
            let (name, value) =
                header.ok_or(SipMappingError::Malformed("a CPIM header has no colon"))?;
            let address = || Some(HeaderValue::parse(value).value.to_owned());
            match name.to_ascii_lowercase().as_str() {
                "from" => from = from.or_else(address),
                "to" => to = to.or_else(address),
                "subject" => subjects.push(parse_subject(value)),
                "require" => has_require_header = true,
                _ => {}
            }
        }
        Ok(Self {
            from: from.ok_or(SipMappingError::Malformed(
                "the CPIM object has no From header",
            ))?,
            to: to.ok_or(SipMappingError::Malformed(
                "the CPIM object has no To header",
            ))?,
            subjects,
            has_require_header,
            content: MimeEntity::parse(rest)?,
        })
    }

    /// Serialises the CPIM object as a MIME entity, for the body of a SIP request.
    pub fn to_entity(&self) -> MimeEntity {
        let mut head = format!("From: <{}>\r\nTo: <{}>\r\n", self.from, self.to);
        for subject in self.subjects.iter().filter(|it| !it.text.trim().is_empty()) {
            head.push_str("Subject:");
            if let Some(language) = &subject.language {
                head.extend([";lang=", language]);
            }
            head.extend([" ", &escape(subject.text.trim_matches(' ')), "\r\n"]);
        }
        let content = [head.as_bytes(), b"\r\n", &self.content.to_bytes()].concat();
        MimeEntity::new(CPIM, content)
    }
}

/// Parses the part of a `Subject` header after the colon: optional parameters, a space and the text (RFC 3862 §3.6).
fn parse_subject(value: &str) -> LocalisedText {
    let (parameters, text) = match split_unquoted(value, ' ') {
        (parameters, text) if parameters.starts_with(';') => (parameters, text.unwrap_or_default()),
        _ => ("", value),
    };
    let language = HeaderValue::parse(parameters).parameter("lang");
    LocalisedText::new(unescape(text.trim_matches(' ')), language)
}

/// Escapes backslashes and control characters, so that text cannot start another header (RFC 3862 §2.3.1).
fn escape(text: &str) -> String {
    let escaped = text.chars().map(|character| match character {
        '\\' => r"\\".to_owned(),
        '\u{8}' => r"\b".to_owned(),
        '\t' => r"\t".to_owned(),
        '\n' => r"\n".to_owned(),
        '\r' => r"\r".to_owned(),
        _ if character.is_ascii_control() => format!(r"\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    });
    escaped.collect()
}

fn unescape(text: &str) -> String {
    let mut unescaped = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            unescaped.push(character);
            continue;
        }
        unescaped.extend(characters.next().map(|escaped| match escaped {
            'b' => '\u{8}',
            't' => '\t',
            'n' => '\n',
            'r' => '\r',
            'u' => take_code_point(&mut characters).unwrap_or('u'),
            other => other,
        }));
    }
    unescaped
}

/// Consumes the four hexadecimal digits of a `\u` escape.
fn take_code_point(characters: &mut std::str::Chars<'_>) -> Option<char> {
    let (digits, rest) = characters.as_str().split_at_checked(4)?;
    let code_point = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
    *characters = rest.chars();
    Some(code_point)
}
