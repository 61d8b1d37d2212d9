//! Parses the service's answers: its verdicts on checks, its rewrites, and its replies to an app's requests.
//!
//! The service's XML is parsed like a client's, and never becomes a stanza's envelope.

use rookery_stanza::{Condition, Stanza, StanzaError, StanzaType, ns};
use rookery_xml::{StreamNamespaces, XmlLimits};
use serde::Deserialize;

use crate::content::listed_recipients;
use crate::endpoint::RequestError;

const MAX_REASON_CHARS: usize = 200;

/// The service's decision on one entry of a request.
#[derive(Clone, Debug)]
pub(crate) enum Decision {
    Allow,
    Refuse(Box<StanzaError>),
    Rewrite(String),
}

#[derive(Deserialize)]
struct CheckAnswer {
    refuse: Option<Vec<Refusal>>,
    rewrite: Option<Vec<Rewrite>>,
}

#[derive(Deserialize)]
struct Refusal {
    id: String,
    reason: Option<String>,
}

#[derive(Deserialize)]
struct Rewrite {
    id: String,
    xml: String,
}

#[derive(Deserialize)]
struct RequestAnswer {
    replies: [Reply; 1],
}

/// A mistyped field must not turn an error into an empty result.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reply {
    id: String,
    xml: Option<String>,
    error: Option<String>,
    reason: Option<String>,
}

/// Parses the answer to checks into one decision for each id.
pub(crate) fn parse_decisions(body: &[u8], ids: &[&str]) -> Result<Vec<Decision>, RequestError> {
    let answer = serde_json::from_slice::<CheckAnswer>(body).ok();
    let answer = answer.filter(|it| it.refuse.is_some() || it.rewrite.is_some());
    let CheckAnswer { refuse, rewrite } = answer.ok_or(RequestError::Invalid(
        "expected a JSON object with the list \"refuse\" or \"rewrite\"",
    ))?;
    let rewrites = rewrite.into_iter().flatten();
    let refusals = refuse.into_iter().flatten().map(|it| {
        let error = with_reason(Condition::PolicyViolation, it.reason);
        (it.id, Decision::Refuse(Box::new(error)))
    });
    let mut decisions = vec![Decision::Allow; ids.len()];
    for (id, new) in rewrites
        .map(|it| (it.id, Decision::Rewrite(it.xml)))
        .chain(refusals)
    {
        let found = ids.iter().zip(&mut decisions).find(|(it, _)| **it == id);
        *found
            .ok_or(RequestError::Invalid("it names an unknown id"))?
            .1 = new;
    }
    Ok(decisions)
}

/// Gives a message or presence the payload in `xml`, which is either a whole stanza or only its children.
pub(crate) fn rewrite(
    original: &Stanza,
    xml: &str,
    limits: &XmlLimits,
) -> Result<Stanza, &'static str> {
    let (name, xml) = (original.kind.name(), without_declaration(xml));
    if matches!(original.kind, StanzaType::Iq(_)) {
        return Err("only a message or presence can be rewritten");
    }
    let whole = parse(xml.trim().to_owned(), limits).filter(|it| it.kind.name() == name);
    let parsed = whole.or_else(|| parse(format!("<{name}>{xml}</{name}>"), limits));
    let parsed = (parsed.filter(has_only_payloads))
        .ok_or("the XML is malformed, exceeds a client's limits, or is no stanza's payload")?;
    let (attributes, payload) = (parsed.attributes().clone(), parsed.payload().clone());
    let mut new = Stanza::of_parts(original.kind, attributes, payload, parsed.names().to_vec());
    (new.from, new.to) = (original.from.clone(), original.to.clone());
    (new.id, new.lang) = (original.id.clone(), original.lang.clone());
    let has_same_recipients = listed_recipients(&new) == listed_recipients(original);
    (has_same_recipients.then_some(new))
        .ok_or("it changes the recipients of a multicast or an invitation")
}

/// Builds the IQ result or error from the answer to the request with the event id `id`.
pub(crate) fn parse_reply(
    body: &[u8],
    id: &str,
    request: &Stanza,
    limits: &XmlLimits,
) -> Result<Option<Stanza>, RequestError> {
    let invalid = RequestError::Invalid;
    let RequestAnswer { replies: [reply] } = serde_json::from_slice(body).map_err(|_| {
        invalid("expected a JSON object whose list \"replies\" has one entry, with no fields but id, xml, error and reason")
    })?;
    if reply.id != id {
        return Err(invalid("it names an unknown id"));
    }
    let xml = reply.xml.unwrap_or_default();
    // RFC 6120 §8.2.3 allows a result one payload, but ejabberd's modules send several, and their apps expect that.
    let most = if reply.error.is_some() { 1 } else { usize::MAX };
    let mut payloads = parse(
        format!("<message>{}</message>", without_declaration(&xml)),
        limits,
    )
    .filter(|it| has_only_payloads(it) && it.names().len() <= most && !it.has("error", ns::CLIENT))
    .and_then(|it| it.children().ok())
    .ok_or(invalid(
        "xml must be payload elements within a client's limits, and at most one for an error",
    ))?;
    let Some(name) = reply.error else {
        let result = request.result_reply(None);
        return Ok(Some(
            payloads.into_iter().fold(result, Stanza::with_payload),
        ));
    };
    let mut error = with_reason(Condition::from_name(&name), reply.reason);
    if error.condition.as_str() != name {
        return Err(invalid("error must be a condition of RFC 6120 §8.3.3"));
    }
    error.application = payloads.pop().map(Box::new);
    Ok(request.error_reply(&error))
}

/// Many serialisers start with an XML declaration.
fn without_declaration(xml: &str) -> &str {
    let rest = xml
        .strip_prefix("<?xml ")
        .and_then(|it| it.split_once("?>"));
    rest.map_or(xml, |(_, rest)| rest)
}

fn parse(xml: String, limits: &XmlLimits) -> Option<Stanza> {
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    let fits = xml.len() <= limits.max_stanza_bytes;
    fits.then(|| Stanza::parse(xml.into(), &namespaces, limits).ok())?
}

/// Whether a stanza has neither loose text nor another stanza in it.
fn has_only_payloads(stanza: &Stanza) -> bool {
    let names = ["message", "presence", "iq"];
    !names.iter().any(|it| stanza.has(it, ns::CLIENT))
        && stanza
            .to_element()
            .is_ok_and(|it| it.text().trim().is_empty())
}

fn with_reason(condition: Condition, reason: Option<String>) -> StanzaError {
    // JSON allows characters that would end the client's XML stream.
    let is_allowed = |it: &char| !it.is_control() && !matches!(it, '\u{FFFE}' | '\u{FFFF}');
    let text = |it: String| {
        it.replace(['\n', '\t'], " ")
            .chars()
            .filter(is_allowed)
            .take(MAX_REASON_CHARS)
            .collect::<String>()
    };
    StanzaError {
        text: reason.map(|it| text(it).into()),
        ..StanzaError::new(condition)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const MESSAGE: &str =
        "<message from='a@b/c' to='d@b' type='chat' id='1'><body>x</body></message>";
    const REQUEST: &str = "<iq from='a@b/c' to='b' type='get' id='1'><q xmlns='app'/></iq>";

    fn stanza(xml: &str) -> Stanza {
        Stanza::parse_trusted(xml.to_owned().into()).unwrap()
    }

    fn written(stanza: &Stanza) -> String {
        let mut xml = Vec::new();
        stanza.write(&mut xml);
        String::from_utf8(xml).unwrap()
    }

    fn reply(fields: &serde_json::Value) -> Option<Stanza> {
        let body = json!({"replies": [fields]}).to_string();
        parse_reply(
            body.as_bytes(),
            "e",
            &stanza(REQUEST),
            &XmlLimits::default(),
        )
        .ok()?
    }

    #[test]
    fn a_rewrite_replaces_the_payload_and_keeps_the_envelope() {
        let expected = written(&stanza(&MESSAGE.replace(">x<", ">y<")));
        for xml in [
            "<body>y</body>",
            "<message><body>y</body></message>",
            " <message xmlns='jabber:client' from='e@f' to='g@h' type='error' id='2'><body>y</body></message>\n",
        ] {
            let new = rewrite(&stanza(MESSAGE), xml, &XmlLimits::default()).unwrap();
            assert_eq!(written(&new), expected, "{xml}");
        }
    }

    #[test]
    fn a_rewrite_cannot_add_a_stanza_or_a_recipient_or_exceed_a_limit() {
        for xml in [
            "loose text",
            "<body>",
            "</message><message to='e@f'>",
            "<presence/>",
            "<message/><message/>",
            "<!-- comment --><body/>",
            "<body>\u{0}</body>",
            "<x xmlns='http://jabber.org/protocol/muc#user'><invite to='e@f'/></x>",
            "<addresses xmlns='http://jabber.org/protocol/address'><address type='to' jid='e@f'/></addresses>",
            &format!("<body>{}</body>", "x".repeat(1 << 18)),
            &format!("{}{}", "<a>".repeat(64), "</a>".repeat(64)),
        ] {
            assert!(
                rewrite(&stanza(MESSAGE), xml, &XmlLimits::default()).is_err(),
                "{xml:.80}"
            );
        }
        assert!(rewrite(&stanza(REQUEST), "<q xmlns='app'/>", &XmlLimits::default()).is_err());
    }

    #[test]
    fn a_reply_has_a_payload_none_or_an_error() {
        assert!(reply(&json!({"id": "e"})).unwrap().names().is_empty());
        let xml = "<?xml version='1.0'?>\n<r xmlns='app'/><s xmlns='app'/>";
        let result = reply(&json!({"id": "e", "xml": xml})).unwrap();
        assert!(result.has("r", "app") && result.has("s", "app"));
        let error =
            json!({"id": "e", "error": "forbidden", "reason": "<no>", "xml": "<why xmlns='app'/>"});
        let error = written(&reply(&error).unwrap());
        for part in ["type='error'", "<forbidden", "&lt;no", "<why xmlns='app'"] {
            assert!(error.contains(part), "{error}");
        }
        for wrong in [
            json!({"id": "other"}),
            json!({"id": "e", "eror": "forbidden"}),
            json!({"id": "e", "error": "no-such-condition"}),
            json!({"id": "e", "error": "forbidden", "xml": "<a/><b/>"}),
            json!({"id": "e", "xml": "<iq type='result' id='1'/>"}),
            json!({"id": "e", "xml": "text"}),
        ] {
            assert!(reply(&wrong).is_none(), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn no_text_changes_an_envelope(xml in "(</?(message|iq|body|p:a)( (to='x@y'|id='9'|type='set'|xmlns:p='u'))?/?>|x|&| ){0,6}") {
            let (message, request) = (stanza(MESSAGE), stanza(REQUEST));
            if let Ok(new) = rewrite(&message, &xml, &XmlLimits::default()) {
                let new = stanza(&written(&new));
                prop_assert_eq!((new.kind, new.from, new.to, new.id), (message.kind, message.from, message.to, message.id));
            }
            if let Some(new) = reply(&json!({"id": "e", "xml": xml})) {
                let new = stanza(&written(&new));
                prop_assert!(new.kind.is_response());
                prop_assert_eq!((new.from, new.to, new.id), (request.to, request.from, request.id));
            }
        }
    }
}
