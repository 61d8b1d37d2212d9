//! Wire format of SASL2 (XEP-0388) and its inline requests (XEP-0386, XEP-0480, XEP-0484).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rookery_stanza::{BareJid, Jid, date, ns};
use rookery_xml::{Element, XML_NAMESPACE};

use crate::effect::{Bind2Options, FastLoginOptions, Sasl2Options};
use crate::input::GrantedFastToken;
use crate::sasl::{SaslCondition, SaslInitialResponse};

/// Software and device names are truncated to this many characters.
const MAX_NAME_CHARS: usize = 64;
/// Maximum number of `<upgrade/>` requests (XEP-0480) that are read from one `<authenticate/>`. It
/// is enough for every kind of upgrade that exists.
const MAX_UPGRADE_TASKS: usize = 4;

/// A SASL2 element from the client. It may contain a password and must not be logged.
pub(crate) enum Sasl2ClientElement {
    /// `<authenticate/>`, which starts a SASL2 exchange.
    Authenticate(Box<Sasl2Authenticate>),
    /// `<response/>`, with the client's decoded response to a challenge.
    Response(Vec<u8>),
    /// `<abort/>`: the client cancels the exchange.
    Abort,
    /// `<next/>`, with the name of the task that the client starts.
    Next(String),
    /// `<task-data/>`, with its child element.
    TaskData(Option<Element>),
}

/// The parsed content of a SASL2 `<authenticate/>`.
pub(crate) struct Sasl2Authenticate {
    /// The name of the chosen SASL mechanism; empty if the client named none.
    pub(crate) mechanism: String,
    /// The decoded initial response, or its base64 error. The client is told of that error only if
    /// its mechanism is one that the server offers.
    pub(crate) initial: SaslInitialResponse,
    /// Options for the authenticator.
    pub(crate) sasl2_options: Sasl2Options,
    /// The inline `<resume/>` request.
    pub(crate) resume: Option<Element>,
    /// The inline bind request.
    pub(crate) bind: Option<Bind2Request>,
}

/// The parsed content of an inline Bind 2 `<bind/>` (XEP-0386 §"Performing the bind").
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bind2Request {
    /// The text of `<tag/>`, with which the client names its software. It becomes the prefix of the
    /// resource.
    pub(crate) tag: Option<String>,
    /// Session features to enable.
    pub(crate) bind2: Bind2Options,
    /// Whether the session starts as inactive (XEP-0352).
    pub(crate) inactive: bool,
}

// === impl Sasl2ClientElement ===

impl Sasl2ClientElement {
    /// Parses a SASL2 element from the client; `None` if it is not one that a client may send.
    pub(crate) fn read(
        element: &Element,
        from: Option<&BareJid>,
    ) -> Option<Result<Self, SaslCondition>> {
        Some(Ok(match element.name() {
            "authenticate" => {
                Self::Authenticate(Box::new(Sasl2Authenticate::read(element, from.cloned())))
            }
            "response" => return Some(data(element).map(Self::Response)),
            "abort" => Self::Abort,
            "next" => Self::Next(element.attribute("task").unwrap_or_default().to_owned()),
            "task-data" => Self::TaskData(element.children().next().cloned()),
            _ => return None,
        }))
    }
}

// === impl Sasl2Authenticate ===

impl Sasl2Authenticate {
    fn read(element: &Element, from: Option<BareJid>) -> Self {
        let child = |name, namespace| element.child(name, namespace);
        let agent = child("user-agent", ns::SASL2);
        let name = |of| {
            let text = agent?.child(of, ns::SASL2)?.text();
            let text: String = text.trim().chars().take(MAX_NAME_CHARS).collect();
            Some(text).filter(|text| !text.is_empty())
        };
        let upgrades = element
            .children()
            .filter(|child| child.is("upgrade", ns::SASL_UPGRADE));
        let wishes = Sasl2Options {
            from,
            agent: agent.and_then(|agent| uuid(agent.attribute("id")?)),
            software: name("software"),
            device: name("device"),
            token: child("request-token", ns::FAST)
                .and_then(|request| request.attribute("mechanism").map(str::to_owned)),
            fast: child("fast", ns::FAST).map(token_use),
            upgrades: upgrades
                .take(MAX_UPGRADE_TASKS)
                .map(|upgrade| upgrade.text().into_owned())
                .collect(),
        };
        Self {
            mechanism: element
                .attribute("mechanism")
                .unwrap_or_default()
                .to_owned(),
            initial: child("initial-response", ns::SASL2).map(data).transpose(),
            sasl2_options: wishes,
            resume: child("resume", ns::STREAM_MANAGEMENT).cloned(),
            bind: child("bind", ns::BIND2).map(Bind2Request::read),
        }
    }
}

// === impl Bind2Request ===

impl Bind2Request {
    fn read(element: &Element) -> Self {
        let tag = element.child("tag", ns::BIND2).map(Element::text);
        Self {
            tag: tag
                .filter(|tag| !tag.is_empty())
                .map(std::borrow::Cow::into_owned),
            bind2: Bind2Options {
                carbons: element.child("enable", ns::CARBONS).is_some(),
                enable: element.child("enable", ns::STREAM_MANAGEMENT).cloned(),
            },
            inactive: element.child("inactive", ns::CLIENT_STATE).is_some(),
        }
    }

    /// Builds the resource `<tag>/<made>`, where `made` is generated by the server (XEP-0386
    /// §"Resource identifier generation"). Omits the client's tag if it would make the resource
    /// invalid.
    pub(crate) fn resource(&self, account: &BareJid, made: String) -> String {
        let tagged = self.tag.as_ref().map(|tag| format!("{tag}/{made}"));
        tagged
            .filter(|resource| account.with_resource(resource).is_ok())
            .unwrap_or(made)
    }
}

/// Parses the `<fast/>` element of a token login (XEP-0484 §"Client authenticates using FAST").
fn token_use(fast: &Element) -> FastLoginOptions {
    FastLoginOptions {
        count: fast
            .attribute("count")
            .and_then(|count| count.trim().parse().ok()),
        invalidate: matches!(fast.attribute("invalidate"), Some("1" | "true")),
    }
}

/// Validates a user agent id as a UUID (XEP-0388 schema) and lower-cases it. An invalid id is treated as absent.
fn uuid(text: &str) -> Option<String> {
    const LENGTH: usize = 36;
    let fits = |(at, byte): (usize, u8)| match at {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    let is_uuid = text.len() == LENGTH && text.bytes().enumerate().all(fits);
    is_uuid.then(|| text.to_ascii_lowercase())
}

/// Decodes an element's base64, which may not contain white space. No text means empty data (§"SASL Data Encoding").
fn data(element: &Element) -> Result<Vec<u8>, SaslCondition> {
    if element.children().next().is_some() {
        return Err(SaslCondition::MalformedRequest);
    }
    STANDARD
        .decode(&*element.text())
        .map_err(|_| SaslCondition::IncorrectEncoding)
}

/// Serialises a SASL2 `<challenge/>`.
pub(crate) fn challenge(data: &[u8]) -> Bytes {
    element("challenge")
        .with_text(STANDARD.encode(data))
        .to_bytes(ns::CLIENT)
}

/// Serialises a SASL2 `<continue/>` that names one task.
pub(crate) fn proceed(data: Option<&[u8]>, task: &str) -> Bytes {
    let tasks = element("tasks").with_child(element("task").with_text(task));
    with_data(element("continue"), data)
        .with_child(tasks)
        .to_bytes(ns::CLIENT)
}

/// Serialises a SASL2 `<task-data/>` with this payload.
pub(crate) fn task_data(payload: Element) -> Bytes {
    element("task-data")
        .with_child(payload)
        .to_bytes(ns::CLIENT)
}

/// Builds Bind 2's `<bound/>` (XEP-0386 §"Performing the bind"). `outcomes` are its children: the archive metadata and
/// the reply to `<enable/>`.
pub(crate) fn bound(outcomes: Vec<Element>) -> Element {
    let bound = Element::new("bound", ns::BIND2);
    outcomes.into_iter().fold(bound, Element::with_child)
}

/// Serialises a SASL2 `<success/>`, with any FAST token and the results of inline binding or resumption.
pub(crate) fn success(
    data: Option<&[u8]>,
    identity: &Jid,
    token: Option<GrantedFastToken>,
    outcomes: Vec<Element>,
) -> Bytes {
    let identity = element("authorization-identifier").with_text(identity.as_str());
    let mut success = with_data(element("success"), data).with_child(identity);
    for outcome in outcomes {
        success.push(outcome);
    }
    if let Some(GrantedFastToken { token, expiry }) = token {
        let granted = Element::new("token", ns::FAST)
            .with_attribute("expiry", date::format(expiry))
            .with_attribute("token", token);
        success.push(granted);
    }
    success.to_bytes(ns::CLIENT)
}

/// Serialises a SASL2 `<failure/>`, which uses the conditions of RFC 6120 §6.5.
pub(crate) fn failure(condition: SaslCondition, text: Option<&str>) -> Bytes {
    let mut failure = element("failure").with_child(Element::new(condition.as_str(), ns::SASL));
    if let Some(text) = text {
        let text = element("text")
            .with_attribute_ns("lang", XML_NAMESPACE, "en")
            .with_text(text);
        failure.push(text);
    }
    failure.to_bytes(ns::CLIENT)
}

fn with_data(element: Element, data: Option<&[u8]>) -> Element {
    match data {
        None => element,
        Some(data) => {
            let additional = Element::new("additional-data", ns::SASL2);
            element.with_child(additional.with_text(STANDARD.encode(data)))
        }
    }
}

fn element(name: &'static str) -> Element {
    Element::new(name, ns::SASL2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(inside: &str) -> Sasl2Authenticate {
        let xml = format!(
            "<authenticate xmlns='{}' mechanism='PLAIN'>{inside}</authenticate>",
            ns::SASL2
        );
        let element = Element::parse_str(&xml).unwrap();
        match Sasl2ClientElement::read(&element, None).unwrap().unwrap() {
            Sasl2ClientElement::Authenticate(authenticate) => *authenticate,
            _ => panic!("not <authenticate/>"),
        }
    }

    #[test]
    fn initial_response_may_be_absent_empty_or_present_xep0388() {
        let initial = |inside: &str| read(inside).initial;
        assert_eq!(initial(""), Ok(None));
        assert_eq!(initial("<initial-response/>"), Ok(Some(vec![])));
        assert_eq!(
            initial("<initial-response>AGE=</initial-response>"),
            Ok(Some(b"\0a".to_vec()))
        );
        for bad in ["=", "A", " AGE=", "AGE=\n"] {
            assert_eq!(
                initial(&format!("<initial-response>{bad}</initial-response>")),
                Err(SaslCondition::IncorrectEncoding),
                "{bad:?}"
            );
        }
        assert_eq!(
            initial("<initial-response><x/></initial-response>"),
            Err(SaslCondition::MalformedRequest)
        );
    }

    #[test]
    fn user_agent_id_must_be_a_uuid_xep0388() {
        let agent = |id: &str| {
            let inside = format!(
                "<user-agent id='{id}'><software> AwesomeXMPP</software><device>{}</device></user-agent>",
                "\u{e4}".repeat(100)
            );
            read(&inside).sasl2_options
        };
        let known = agent("D4565fa7-4d72-4749-b3d3-740edbf87770");
        assert_eq!(
            known.agent.as_deref(),
            Some("d4565fa7-4d72-4749-b3d3-740edbf87770")
        );
        assert_eq!(known.software.as_deref(), Some("AwesomeXMPP"));
        assert_eq!(known.device.unwrap().chars().count(), MAX_NAME_CHARS);
        for id in ["", "d4565fa7", "d4565fa7-4d72-4749-b3d3-740edbf8777g"] {
            assert_eq!(agent(id).agent, None, "{id:?}");
        }
        assert_eq!(read("").sasl2_options, Sasl2Options::default());
    }

    #[test]
    fn inline_requests_are_parsed_xep0386_xep0480_xep0484() {
        let asked = read(
            "<bind xmlns='urn:xmpp:bind:0'><tag>AwesomeXMPP</tag><enable xmlns='urn:xmpp:carbons:2'/>\
             <inactive xmlns='urn:xmpp:csi:0'/></bind>\
             <request-token xmlns='urn:xmpp:fast:0' mechanism='HT-SHA-256-ENDP'/>\
             <fast xmlns='urn:xmpp:fast:0' count='123' invalidate='true'/>\
             <upgrade xmlns='urn:xmpp:sasl:upgrade:0'>UPGR-SCRAM-SHA-256</upgrade>",
        );
        let bind = asked.bind.unwrap();
        assert_eq!(bind.tag.as_deref(), Some("AwesomeXMPP"));
        assert!(bind.bind2.carbons && bind.inactive);
        assert_eq!(
            asked.sasl2_options.token.as_deref(),
            Some("HT-SHA-256-ENDP")
        );
        let fast = FastLoginOptions {
            count: Some(123),
            invalidate: true,
        };
        assert_eq!(asked.sasl2_options.fast, Some(fast));
        assert_eq!(asked.sasl2_options.upgrades, ["UPGR-SCRAM-SHA-256"]);
    }

    #[test]
    fn resource_starts_with_the_tag_unless_the_tag_is_invalid_xep0386() {
        let account = BareJid::parse("juliet@example.com").unwrap();
        let resource = |tag: &str| {
            let bind = Bind2Request {
                tag: Some(tag.to_owned()),
                ..Bind2Request::default()
            };
            bind.resource(&account, "rQ7L".to_owned())
        };
        assert_eq!(resource("AwesomeXMPP"), "AwesomeXMPP/rQ7L");
        assert_eq!(resource("\u{7}"), "rQ7L");
        assert_eq!(resource(&"x".repeat(1023)), "rQ7L");
    }

    #[test]
    fn success_carries_the_jid_bind_result_and_token_xep0388_xep0484() {
        let jid = Jid::parse("juliet@example.com/a").unwrap();
        let token = GrantedFastToken {
            token: "secret".to_owned(),
            expiry: 1_584_023_775_000,
        };
        let text = success(Some(b"v=1"), &jid, Some(token), vec![bound(Vec::new())]);
        assert_eq!(
            String::from_utf8(text.to_vec()).unwrap(),
            "<success xmlns='urn:xmpp:sasl:2'><additional-data>dj0x</additional-data>\
             <authorization-identifier>juliet@example.com/a</authorization-identifier>\
             <bound xmlns='urn:xmpp:bind:0'/>\
             <token xmlns='urn:xmpp:fast:0' expiry='2020-03-12T14:36:15Z' token='secret'/></success>"
        );
    }
}
