//! The part of a refused stanza that still takes effect.

use rookery_stanza::payload::mucsub;
use rookery_stanza::{Condition, IqType, PresenceType, Stanza, StanzaError, StanzaType, ns};
use rookery_xml::Element;

use crate::envelope::error_in_place_of;

/// Returns a departure or a response without its text, and `None` for any other stanza. A refused sender must be able to
/// leave, or it would stay in rooms and rosters for good, and local requests to it would get no answer.
pub(crate) fn remainder(stanza: &Stanza) -> Option<Stanza> {
    use PresenceType::{Unavailable, Unsubscribe, Unsubscribed};
    let payload = match stanza.kind {
        StanzaType::Presence(Unavailable | Unsubscribe | Unsubscribed) => None,
        StanzaType::Iq(IqType::Set) if stanza.has("unsubscribe", mucsub::NAMESPACE) => {
            // With a `jid`, the request would end another user's subscription.
            let request = stanza.child("unsubscribe", mucsub::NAMESPACE).ok()??;
            if request.attribute("jid").is_some() {
                return None;
            }
            Some(Element::new("unsubscribe", mucsub::NAMESPACE))
        }
        StanzaType::Iq(IqType::Result) => {
            return Some(error_in_place_of(stanza, Condition::PolicyViolation));
        }
        kind if kind.is_error() => {
            let error = stanza.child("error", ns::CLIENT).ok().flatten();
            let error = error.map_or(Condition::UndefinedCondition.into(), |it| {
                StanzaError::parse(&it)
            });
            Some(
                StanzaError::new(error.condition)
                    .with_type(error.error_type)
                    .to_element(),
            )
        }
        _ => return None,
    };
    let mut remainder = stanza.clone();
    remainder.retain(|_| false);
    Some(remainder.with_payloads(payload.as_slice()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn departures_and_responses_remain_without_their_text() {
        let error = format!(
            "<body>spam</body><error type='wait'><gone xmlns='{0}'>spam</gone><text xmlns='{0}'>spam</text></error>",
            ns::STANZA_ERRORS
        );
        let unsubscribe = |more| format!("<unsubscribe xmlns='{}' {more}/>", mucsub::NAMESPACE);
        let status = "<status>spam</status>";
        for (name, kind, payload, expected) in [
            ("presence", "unavailable", status, Some("unavailable")),
            ("presence", "unsubscribe", status, Some("unsubscribe")),
            ("presence", "unsubscribed", status, Some("unsubscribed")),
            ("presence", "error", &error, Some("gone")),
            ("message", "error", &error, Some("wait")),
            ("iq", "error", &error, Some("gone")),
            (
                "iq",
                "result",
                "<a xmlns='spam'/>",
                Some("policy-violation"),
            ),
            (
                "iq",
                "set",
                &unsubscribe("nick='spam'"),
                Some("unsubscribe"),
            ),
            ("iq", "set", &unsubscribe("jid='a@b'"), None),
            ("iq", "get", "<a xmlns='spam'/>", None),
            ("presence", "subscribe", status, None),
            ("message", "chat", "<body>spam</body>", None),
        ] {
            let xml =
                format!("<{name} type='{kind}' id='1' from='a@b/c' to='d@e'>{payload}</{name}>");
            let stanza = Stanza::parse_trusted(xml.clone().into()).unwrap();
            let mut written = Vec::new();
            remainder(&stanza).inspect(|it| it.write(&mut written));
            let written = String::from_utf8(written).unwrap();
            let is_expected = expected.map_or(written.is_empty(), |it| written.contains(it));
            assert!(is_expected && !written.contains("spam"), "{xml}: {written}");
        }
    }
}
