//! XEP-0198 elements. They are not stanzas and are never counted.

use bytes::Bytes;
use rookery_stanza::{Condition, ns};
use rookery_xml::Element;

use super::resumption::ResumptionId;

/// A stream management element from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SmClientElement {
    /// `<enable/>`: the client turns stream management on (§3).
    Enable(SmEnableRequest),
    /// `<resume/>`: the client asks to resume an earlier stream (§5).
    Resume(SmResumeRequest),
    /// `<r/>`: asks how many stanzas were handled (§4).
    AckRequest,
    /// `<a/>`: says how many stanzas the client has handled, modulo 2^32 (§4).
    Ack(u32),
}

/// The attributes of a client's `<enable/>` (XEP-0198 §3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SmEnableRequest {
    /// The client wants to be able to resume the stream.
    pub resume: bool,
    /// The longest resumption timeout that the client wants, in seconds.
    pub max: Option<u32>,
}

/// The attributes of a client's `<resume/>` (XEP-0198 §5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmResumeRequest {
    /// The stream to resume.
    pub previous: ResumptionId,
    /// How many stanzas of the earlier stream the client has handled, modulo 2^32.
    pub handled: u32,
}

/// A stream management element from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SmServerElement {
    /// `<enabled/>`, with the resumption attributes if the stream is resumable (§3).
    Enabled(Option<SmResumptionOffer>),
    /// `<resumed/>`: the earlier stream continues on this connection (§5).
    Resumed {
        /// The stream that was resumed.
        previous: ResumptionId,
        /// How many stanzas of the client were handled, modulo 2^32.
        handled: u32,
    },
    /// `<failed/>`: enabling or resuming was refused (§6).
    Failed(SmFailure),
    /// `<r/>`: asks the client for an acknowledgement (§4).
    AckRequest,
    /// `<a/>`: how many stanzas of the client were handled, modulo 2^32 (§4).
    Ack(u32),
}

/// The resumption attributes of `<enabled/>` (§3, §5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmResumptionOffer {
    /// The id with which the client can resume the stream.
    pub id: ResumptionId,
    /// Seconds for which the stream can be resumed after its connection is lost.
    pub max: u32,
    /// Where the client should connect to resume, as `host:port` or `host` (RFC 6120 §4.9.3.19).
    pub location: Option<Box<str>>,
}

/// `<failed/>`: why enabling or resuming failed (§6). The stream stays open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SmFailure {
    /// The stanza error condition inside `<failed/>`.
    pub condition: Condition,
    /// For a session that has ended, how many of the client's stanzas the server handled, modulo 2^32 (§5).
    pub handled: Option<u32>,
}

/// A stream management element that violates its schema (XEP-0198 §13).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SmElementError {
    /// A malformed `<enable/>`, which is answered with `<failed/>`.
    #[error("stream management <enable/> has an invalid 'resume' or 'max' attribute")]
    Enable,
    /// A malformed `<resume/>`, which is answered with `<failed/>`.
    #[error("stream management <resume/> needs a 'previd' attribute and a numeric 'h' attribute")]
    Resume,
    /// An `<a/>` without a valid count.
    #[error("a stream management acknowledgement needs a numeric 'h' attribute")]
    Ack,
}

// === impl SmClientElement ===

impl SmClientElement {
    /// Parses an element; `None` if it is not a stream management element that clients send.
    ///
    /// # Errors
    /// See [`SmElementError`].
    pub fn parse(element: &Element) -> Result<Option<Self>, SmElementError> {
        if element.namespace() != ns::STREAM_MANAGEMENT {
            return Ok(None);
        }
        let command = match element.name() {
            "enable" => {
                Self::Enable(SmEnableRequest::parse(element).ok_or(SmElementError::Enable)?)
            }
            "resume" => {
                Self::Resume(SmResumeRequest::parse(element).ok_or(SmElementError::Resume)?)
            }
            "r" => Self::AckRequest,
            "a" => Self::Ack(handled(element).ok_or(SmElementError::Ack)?),
            _ => return Ok(None),
        };
        Ok(Some(command))
    }
}

impl SmEnableRequest {
    fn parse(element: &Element) -> Option<Self> {
        let resume = match element.attribute("resume") {
            None | Some("false" | "0") => false,
            Some("true" | "1") => true,
            Some(_) => return None,
        };
        let max = match element.attribute("max") {
            None => None,
            Some(seconds) => Some(positive(seconds)?),
        };
        Some(Self { resume, max })
    }
}

impl SmResumeRequest {
    fn parse(element: &Element) -> Option<Self> {
        Some(Self {
            previous: ResumptionId::new(element.attribute("previd")?),
            handled: handled(element)?,
        })
    }
}

// === impl SmServerElement ===

impl SmServerElement {
    /// Serialises the element. Acknowledgements and their requests are as frequent as messages, so they build no tree.
    pub(crate) fn to_bytes(&self) -> Bytes {
        match self {
            Self::AckRequest => Bytes::from_static(b"<r xmlns='urn:xmpp:sm:3'/>"),
            Self::Ack(handled) => format!("<a xmlns='urn:xmpp:sm:3' h='{handled}'/>").into(),
            _ => self.to_element().to_bytes(ns::CLIENT),
        }
    }

    /// Builds the XML element to send to the client.
    pub fn to_element(&self) -> Element {
        let named = |name: &'static str| Element::new(name, ns::STREAM_MANAGEMENT);
        match self {
            Self::Enabled(None) => named("enabled"),
            Self::Enabled(Some(resumable)) => {
                let enabled = named("enabled")
                    .with_attribute("id", resumable.id.as_str().to_owned())
                    .with_attribute("resume", "true")
                    .with_attribute("max", resumable.max.to_string());
                match &resumable.location {
                    Some(location) => enabled.with_attribute("location", location.to_string()),
                    None => enabled,
                }
            }
            Self::Resumed { previous, handled } => named("resumed")
                .with_attribute("h", handled.to_string())
                .with_attribute("previd", previous.as_str().to_owned()),
            Self::Failed(failed) => failed.to_element(),
            Self::AckRequest => named("r"),
            Self::Ack(handled) => named("a").with_attribute("h", handled.to_string()),
        }
    }
}

// === impl SmFailure ===

impl SmFailure {
    /// The failure for a request that comes at the wrong time, such as before binding or a second time (§3).
    pub const OUT_OF_ORDER: Self = Self::new(Condition::UnexpectedRequest);

    /// Creates a `<failed/>` with this condition and no handled count.
    pub const fn new(condition: Condition) -> Self {
        Self {
            condition,
            handled: None,
        }
    }

    fn to_element(self) -> Element {
        let reason = Element::new(self.condition.as_str(), ns::STANZA_ERRORS);
        let failed = Element::new("failed", ns::STREAM_MANAGEMENT).with_child(reason);
        match self.handled {
            Some(handled) => failed.with_attribute("h", handled.to_string()),
            None => failed,
        }
    }
}

/// Parses the handled count in the attribute `h`, an `xs:unsignedInt`.
fn handled(element: &Element) -> Option<u32> {
    digits(element.attribute("h")?)?.parse().ok()
}

/// Parses an `xs:positiveInteger`, saturating at `u32::MAX`.
fn positive(text: &str) -> Option<u32> {
    let digits = digits(text)?.trim_start_matches('0');
    (!digits.is_empty()).then(|| digits.parse().unwrap_or(u32::MAX))
}

/// Returns the text without surrounding XML white space, if it has only decimal digits.
fn digits(text: &str) -> Option<&str> {
    let text = text.trim_matches([' ', '\t', '\n', '\r']);
    let all = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    all.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_are_written_as_their_elements_are() {
        let acks = [0, u32::MAX].map(SmServerElement::Ack);
        for it in acks.into_iter().chain([SmServerElement::AckRequest]) {
            assert_eq!(it.to_bytes(), it.to_element().to_bytes(ns::CLIENT));
        }
    }

    fn parse(xml: &str) -> Result<Option<SmClientElement>, SmElementError> {
        let with_namespace = xml.replacen(' ', " xmlns='urn:xmpp:sm:3' ", 1);
        SmClientElement::parse(&Element::parse_str(&with_namespace).unwrap())
    }

    fn written(reply: &SmServerElement) -> String {
        String::from_utf8(reply.to_element().to_bytes("").to_vec()).unwrap()
    }

    #[test]
    fn client_enables_with_or_without_resumption_s3() {
        let enable = |resume, max| {
            Ok(Some(SmClientElement::Enable(SmEnableRequest {
                resume,
                max,
            })))
        };
        assert_eq!(parse("<enable />"), enable(false, None));
        assert_eq!(parse("<enable resume='true'/>"), enable(true, None));
        assert_eq!(
            parse("<enable resume='1' max='600'/>"),
            enable(true, Some(600))
        );
        assert_eq!(parse("<enable resume='0'/>"), enable(false, None));
        assert_eq!(
            parse("<enable max='99999999999999999999'/>"),
            enable(false, Some(u32::MAX))
        );
        for bad in ["resume='yes'", "max='0'", "max='-1'", "max=''", "max='1.5'"] {
            assert_eq!(
                parse(&format!("<enable {bad}/>")),
                Err(SmElementError::Enable)
            );
        }
    }

    #[test]
    fn client_resumes_by_id_and_count_s5() {
        assert_eq!(
            parse("<resume h='4294967295' previd='some-long-sm-id'/>"),
            Ok(Some(SmClientElement::Resume(SmResumeRequest {
                previous: ResumptionId::new("some-long-sm-id"),
                handled: u32::MAX,
            })))
        );
        for bad in [
            "h='1'",
            "previd='a'",
            "h='x' previd='a'",
            "h='4294967296' previd='a'",
        ] {
            assert_eq!(
                parse(&format!("<resume {bad}/>")),
                Err(SmElementError::Resume)
            );
        }
    }

    #[test]
    fn acknowledgements_have_a_count_s4() {
        assert_eq!(parse("<r />"), Ok(Some(SmClientElement::AckRequest)));
        assert_eq!(parse("<a h='0'/>"), Ok(Some(SmClientElement::Ack(0))));
        assert_eq!(parse("<a h=' 7 '/>"), Ok(Some(SmClientElement::Ack(7))));
        for bad in ["", "h=''", "h='-1'", "h='+1'", "h='4294967296'", "h='1e3'"] {
            assert_eq!(parse(&format!("<a {bad}/>")), Err(SmElementError::Ack));
        }
        assert_eq!(parse("<enabled />"), Ok(None));
        let other = Element::parse_str("<r xmlns='urn:xmpp:sm:2'/>").unwrap();
        assert_eq!(SmClientElement::parse(&other), Ok(None));
    }

    #[test]
    fn server_writes_the_examples_of_s3_to_s6() {
        let id = ResumptionId::new("some-long-sm-id");
        let rows = [
            (
                SmServerElement::Enabled(None),
                "<enabled xmlns='urn:xmpp:sm:3'/>",
            ),
            (
                SmServerElement::Enabled(Some(SmResumptionOffer {
                    id: id.clone(),
                    max: 600,
                    location: Some("[2001:41D0:1:A49b::1]:9222".into()),
                })),
                "<enabled xmlns='urn:xmpp:sm:3' id='some-long-sm-id' resume='true' max='600' \
                 location='[2001:41D0:1:A49b::1]:9222'/>",
            ),
            (
                SmServerElement::Resumed {
                    previous: id,
                    handled: 7,
                },
                "<resumed xmlns='urn:xmpp:sm:3' h='7' previd='some-long-sm-id'/>",
            ),
            (
                SmServerElement::Failed(SmFailure::OUT_OF_ORDER),
                "<failed xmlns='urn:xmpp:sm:3'>\
                 <unexpected-request xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></failed>",
            ),
            (
                SmServerElement::Failed(SmFailure {
                    handled: Some(9),
                    ..SmFailure::new(Condition::ItemNotFound)
                }),
                "<failed xmlns='urn:xmpp:sm:3' h='9'>\
                 <item-not-found xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></failed>",
            ),
            (SmServerElement::AckRequest, "<r xmlns='urn:xmpp:sm:3'/>"),
            (
                SmServerElement::Ack(10),
                "<a xmlns='urn:xmpp:sm:3' h='10'/>",
            ),
        ];
        for (reply, expected) in rows {
            assert_eq!(written(&reply), expected);
        }
    }
}
