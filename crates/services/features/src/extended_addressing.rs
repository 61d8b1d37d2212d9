//! XEP-0033: Extended Stanza Addressing.
//!
//! A client sends one stanza to the host, which sends a copy to each listed recipient. Each copy is routed as if
//! the client had sent it.

use std::collections::BTreeSet;

use rookery_extension::{
    AccountView, Feature, FeatureRegistry, FeatureSpec, HostStanzaHandler, SupportStatus,
    SupportedStandard, VirtualHost,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{Condition, Jid, MessageType, PresenceType, Stanza, StanzaError, StanzaType};
use rookery_telemetry::{Counter, CounterFamily, label};
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{FeatureDependencies, FeaturesConfigError};

/// The XEP-0033 namespace, which is also the disco feature.
const NAMESPACE: &str = "http://jabber.org/protocol/address";

/// `[features.extended_addressing]`: multicast of one stanza to many recipients (XEP-0033).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ExtendedAddressingConfig {
    /// Maximum number of addresses per stanza, from 21 to 99. A stanza with more gets `not-acceptable`.
    pub max_addresses: usize,
    /// Maximum total size of all copies of one stanza, in bytes. A stanza that exceeds it gets `not-acceptable`.
    pub max_bytes: usize,
}

/// Multicasts stanzas to the listed recipients.
#[derive(Debug)]
pub struct ExtendedAddressingFeature {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    copies: Counter,
    refused: CounterFamily<MulticastRejectionReason>,
}

label! {
    /// Why a multicast stanza was rejected.
    enum MulticastRejectionReason("reason") {
        /// The stanza's addresses are invalid.
        Malformed = "malformed",
        /// The stanza has too many addresses, or its copies are too large.
        TooMany = "too_many",
        /// This kind of stanza may not be multicast.
        Forbidden = "forbidden",
    }
}

/// The type of an address (§4.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MulticastAddressType {
    To,
    Cc,
    Bcc,
    /// `replyto`, `replyroom` and `ofrom`, which are not recipients.
    Other,
    NoReply,
}

/// One `<address/>` (§4).
#[derive(Debug)]
struct MulticastAddress {
    role: MulticastAddressType,
    /// The JID to send a copy of the stanza to. `None` if the address type is not `to`, `cc` or
    /// `bcc`, or the address is marked `delivered`.
    receiver: Option<Jid>,
    element: Element,
}

// === impl ExtendedAddressingConfig ===

impl Default for ExtendedAddressingConfig {
    fn default() -> Self {
        Self {
            max_addresses: 50,
            max_bytes: 1024 * 1024,
        }
    }
}

impl ExtendedAddressingConfig {
    /// Checks the limits. §9 requires an address limit of "more than 20 and less than 100".
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        if !(21..=99).contains(&self.max_addresses) {
            let key = "extended_addressing.max_addresses";
            return Err(FeaturesConfigError::new(key, "must be from 21 to 99"));
        }
        FeaturesConfigError::at_least_one("extended_addressing.max_bytes", self.max_bytes)
    }
}

// === impl ExtendedAddressingFeature ===

impl ExtendedAddressingFeature {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        parts: &FeatureDependencies,
    ) -> Self {
        Self {
            settings: settings.clone(),
            copies: parts.metrics.counter(
                "multicast_copies_total",
                "Copies made of multicast stanzas (XEP-0033).",
            ),
            refused: parts.metrics.counters(
                "multicast_refused_total",
                "Multicast stanzas (XEP-0033) rejected, by reason. `too_many`: too many addresses, \
                 or the copies are too large in total. `forbidden`: this kind of stanza may not be \
                 multicast.",
            ),
        }
    }

    /// Builds one copy of the stanza for each recipient, in address order.
    fn copies(
        &self,
        stanza: &Stanza,
    ) -> Result<Vec<Stanza>, (MulticastRejectionReason, StanzaError)> {
        let addresses = self.addresses(stanza)?;
        let mut stripped = stanza.clone();
        stripped.retain(|child| !(child.namespace() == NAMESPACE && child.name() == "addresses"));
        let open = with_addresses(&stripped, &addresses, None);
        let mut seen = BTreeSet::new();
        let mut copies = Vec::new();
        // Handle `to` and `cc` before `bcc`, so that a recipient who is listed in both gets only
        // the ordinary copy.
        let blind_last = |blind: bool| {
            let of_kind = addresses.iter();
            of_kind.filter(move |address| (address.role == MulticastAddressType::Bcc) == blind)
        };
        for address in blind_last(false).chain(blind_last(true)) {
            let Some(receiver) = &address.receiver else {
                continue;
            };
            if !seen.insert(receiver) {
                continue;
            }
            let copy = match address.role {
                MulticastAddressType::Bcc => {
                    with_addresses(&stripped, &addresses, Some(&address.element))
                }
                _ => open.clone(),
            };
            copies.push(copy.with_to(receiver.clone()));
        }
        let most = self.settings.get().extended_addressing.max_bytes;
        if copies.iter().map(Stanza::size).sum::<usize>() > most {
            let error = StanzaError::new(Condition::NotAcceptable);
            let error = error.with_text("the stanza is too large for this many recipients");
            return Err((MulticastRejectionReason::TooMany, error));
        }
        Ok(copies)
    }

    /// Parses the addresses. An invalid one rejects the stanza before any copy is sent (§6, step 5).
    fn addresses(
        &self,
        stanza: &Stanza,
    ) -> Result<Vec<MulticastAddress>, (MulticastRejectionReason, StanzaError)> {
        let malformed =
            |condition: Condition| (MulticastRejectionReason::Malformed, condition.into());
        let children = stanza.children();
        let children = children.map_err(|_| malformed(Condition::BadRequest))?;
        let mut headers = children
            .iter()
            .filter(|child| child.is("addresses", NAMESPACE));
        let (Some(header), None) = (headers.next(), headers.next()) else {
            return Err(malformed(Condition::BadRequest));
        };
        let elements: Vec<_> = header
            .children()
            .filter(|child| child.is("address", NAMESPACE))
            .collect();
        if elements.len() > self.settings.get().extended_addressing.max_addresses {
            return Err((
                MulticastRejectionReason::TooMany,
                Condition::NotAcceptable.into(),
            ));
        }
        let addresses: Result<Vec<_>, _> =
            elements.into_iter().map(MulticastAddress::read).collect();
        addresses.map_err(malformed)
    }
}

/// Builds one recipient's copy of the stanza. It lists all addresses except `bcc` ones, with `to`
/// and `cc` marked as delivered (§4.5, §4.6.3). `blind` is the recipient's own `bcc` address, if
/// any, which is listed too.
fn with_addresses(
    stripped: &Stanza,
    addresses: &[MulticastAddress],
    blind: Option<&Element>,
) -> Stanza {
    let mut header = Element::new("addresses", NAMESPACE);
    for address in addresses
        .iter()
        .filter(|address| address.role != MulticastAddressType::Bcc)
    {
        let element = address.element.clone();
        header.push(match address.role {
            MulticastAddressType::To | MulticastAddressType::Cc => {
                element.with_attribute("delivered", "true")
            }
            _ => element,
        });
    }
    if let Some(blind) = blind {
        header.push(blind.clone());
    }
    let mut copy = stripped.clone();
    copy.append(header);
    copy
}

// === impl MulticastAddress ===

impl MulticastAddress {
    fn read(element: &Element) -> Result<Self, Condition> {
        let role = match element.attribute("type") {
            Some("to") => MulticastAddressType::To,
            Some("cc") => MulticastAddressType::Cc,
            Some("bcc") => MulticastAddressType::Bcc,
            Some("replyto" | "replyroom" | "ofrom") => MulticastAddressType::Other,
            Some("noreply") => MulticastAddressType::NoReply,
            _ => return Err(Condition::BadRequest),
        };
        let jid = element.attribute("jid");
        let receiver = match (jid, element.attribute("uri"), role) {
            (None, None, MulticastAddressType::NoReply) => None,
            // XEP-0033 §4: each address must have exactly one of `jid` and `uri`.
            (Some(_), Some(_), _) | (None, None, _) => return Err(Condition::BadRequest),
            // §4.2: the server cannot deliver to a `uri`, so refuse one in `to`, `cc` or `bcc`.
            // Other address types may have one.
            (
                None,
                Some(_),
                MulticastAddressType::To | MulticastAddressType::Cc | MulticastAddressType::Bcc,
            ) => {
                return Err(Condition::JidMalformed);
            }
            (None, Some(_), _) => None,
            (Some(jid), None, _) => Some(Jid::parse(jid).map_err(|_| Condition::JidMalformed)?),
        };
        let is_receiver = matches!(
            role,
            MulticastAddressType::To | MulticastAddressType::Cc | MulticastAddressType::Bcc
        );
        let is_delivered = element.attribute("delivered") == Some("true");
        Ok(Self {
            role,
            receiver: receiver.filter(|_| is_receiver && !is_delivered),
            element: element.clone(),
        })
    }
}

// === impl ExtendedAddressingFeature ===

impl Feature for ExtendedAddressingFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "extended_addressing",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0033",
                title: "Extended Stanza Addressing",
                version: "1.2.1",
                status: SupportStatus::Complete,
                note: "Only local users can send multicast stanzas. Addresses given as a `uri` get no copy.",
            }],
            host_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.host_handler(*self);
    }
}

// === impl ExtendedAddressingFeature ===

impl HostStanzaHandler for ExtendedAddressingFeature {
    fn handle(
        &self,
        stanza: &Stanza,
        _host: &std::sync::Arc<VirtualHost>,
        _account: AccountView<'_>,
    ) -> Option<Result<Vec<Stanza>, StanzaError>> {
        if !stanza.has("addresses", NAMESPACE) {
            return None;
        }
        // Multicast only messages and available or unavailable presence, and only if addressed to the host without a
        // resource (XEP-0033 §3).
        let is_allowed = match stanza.kind {
            StanzaType::Message(MessageType::Error) | StanzaType::Presence(PresenceType::Error) => {
                return None;
            }
            StanzaType::Message(_)
            | StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable) => {
                stanza.to.as_ref().is_some_and(Jid::is_bare)
            }
            StanzaType::Presence(_) | StanzaType::Iq(_) => false,
        };
        let copies = if is_allowed {
            self.copies(stanza)
        } else {
            Err((
                MulticastRejectionReason::Forbidden,
                Condition::Forbidden.into(),
            ))
        };
        Some(match copies {
            Ok(copies) => {
                self.copies.add(copies.len().try_into().unwrap_or(u64::MAX));
                Ok(copies)
            }
            Err((reason, error)) => {
                self.refused.of(reason).increment();
                Err(error)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TestHost;

    type Copies = Option<Result<Vec<Stanza>, StanzaError>>;

    fn addressed(addresses: &str) -> Copies {
        sent("message", "", addresses)
    }

    fn sent(kind: &str, attributes: &str, addresses: &str) -> Copies {
        TestHost::new().to_host(&format!(
            "<{kind} from='juliet@montague.lit/balcony' to='montague.lit' {attributes}>\
             <addresses xmlns='{NAMESPACE}'>{addresses}</addresses><body>hi</body></{kind}>"
        ))
    }

    fn copies(addresses: &str) -> Vec<Stanza> {
        addressed(addresses).unwrap().unwrap()
    }

    fn refused(got: Copies) -> Condition {
        got.unwrap().unwrap_err().condition
    }

    fn receivers(copies: &[Stanza]) -> Vec<&str> {
        copies
            .iter()
            .map(|copy| copy.to.as_ref().unwrap().as_str())
            .collect()
    }

    fn payload(copy: &Stanza) -> &str {
        std::str::from_utf8(copy.payload()).unwrap()
    }

    #[test]
    fn each_recipient_gets_a_copy_with_rewritten_addresses_by_s4_5_and_s4_6_3() {
        let copies = copies(
            "<address type='to' jid='romeo@montague.lit/orchard' desc='R'/>\
             <address type='bcc' jid='nurse@montague.lit'/>\
             <address type='cc' jid='paris@montague.lit'/>\
             <address type='bcc' jid='tybalt@montague.lit'/>\
             <address type='replyto' jid='juliet@montague.lit'/><address type='noreply'/>",
        );
        assert_eq!(
            receivers(&copies),
            [
                "romeo@montague.lit/orchard",
                "paris@montague.lit",
                "nurse@montague.lit",
                "tybalt@montague.lit"
            ]
        );
        let open = payload(&copies[0]);
        assert_eq!(open, payload(&copies[1]));
        assert_eq!(open.matches("delivered='true'").count(), 2, "{open}");
        assert!(open.contains("<body>hi</body>") && open.contains("desc='R'"));
        assert!(open.contains("noreply") && open.contains("replyto"));
        assert!(!open.contains("bcc"), "{open}");
        let blind = payload(&copies[2]);
        assert!(
            blind.contains("nurse") && !blind.contains("tybalt"),
            "{blind}"
        );
        assert_eq!(blind.matches("delivered='true'").count(), 2, "{blind}");
        let from = copies[0].from.as_ref().unwrap();
        assert_eq!(from.as_str(), "juliet@montague.lit/balcony", "§3");
    }

    #[test]
    fn addresses_marked_delivered_are_skipped_s4_5() {
        let copies = copies(
            "<address type='to' jid='romeo@montague.lit' delivered='true'/>\
             <address type='bcc' jid='nurse@montague.lit' delivered='true'/>\
             <address type='cc' jid='paris@montague.lit'/>",
        );
        assert_eq!(receivers(&copies), ["paris@montague.lit"]);
        assert!(!payload(&copies[0]).contains("nurse"));
    }

    #[test]
    fn a_duplicate_recipient_gets_one_copy_and_no_bcc() {
        let copies = copies(
            "<address type='bcc' jid='romeo@montague.lit'/>\
             <address type='to' jid='romeo@montague.lit'/>\
             <address type='cc' jid='Romeo@montague.lit'/>",
        );
        assert_eq!(receivers(&copies), ["romeo@montague.lit"]);
        assert!(!payload(&copies[0]).contains("bcc"));
    }

    #[test]
    fn invalid_addresses_bounce_the_stanza_by_s4() {
        use Condition::{BadRequest, JidMalformed};
        let good = "<address type='to' jid='romeo@montague.lit'/>";
        for (address, condition) in [
            ("<address jid='a@b'/>", BadRequest),
            ("<address type='all' jid='a@b'/>", BadRequest),
            ("<address type='to'/>", BadRequest),
            ("<address type='replyto' desc='me'/>", BadRequest),
            ("<address type='to' jid='a@b' uri='sip:a@b'/>", BadRequest),
            ("<address type='to' uri='sip:a@b'/>", JidMalformed),
            ("<address type='cc' jid='@'/>", JidMalformed),
        ] {
            assert_eq!(
                refused(addressed(&[good, address].concat())),
                condition,
                "{address}"
            );
        }
        let twice = format!("</addresses><addresses xmlns='{NAMESPACE}'>");
        assert_eq!(refused(addressed(&twice)), BadRequest);
    }

    #[test]
    fn too_many_addresses_are_not_acceptable_s9() {
        let many = |count| "<address type='to' jid='romeo@montague.lit'/>".repeat(count);
        assert_eq!(copies(&many(50)).len(), 1);
        assert_eq!(refused(addressed(&many(51))), Condition::NotAcceptable);
    }

    #[test]
    fn copies_that_are_too_large_together_are_not_acceptable_s9() {
        let address = |n| format!("<address type='bcc' jid='a{n}@montague.lit'/>");
        let addresses: String = (0..50).map(address).collect();
        let text = "x".repeat(25_000);
        let got = TestHost::new().to_host(&format!(
            "<message to='montague.lit'><addresses xmlns='{NAMESPACE}'>{addresses}</addresses>\
             <body>{text}</body></message>"
        ));
        assert_eq!(refused(got), Condition::NotAcceptable);
    }

    #[test]
    fn presence_is_multicast_but_subscription_requests_are_not_s5_1() {
        let to = "<address type='bcc' jid='romeo@montague.lit'/>";
        let copies = sent("presence", "", to).unwrap().unwrap();
        assert_eq!(receivers(&copies), ["romeo@montague.lit"]);
        assert_eq!(
            sent("presence", "type='unavailable'", to)
                .unwrap()
                .unwrap()
                .len(),
            1
        );
        let subscribe = sent("presence", "type='subscribe'", to);
        assert_eq!(refused(subscribe), Condition::Forbidden);
    }

    #[test]
    fn errors_and_stanzas_without_addresses_are_not_handled() {
        let to = "<address type='to' jid='romeo@montague.lit'/>";
        assert!(sent("message", "type='error'", to).is_none());
        let plain = "<message to='montague.lit'><body>hi</body></message>";
        assert!(TestHost::new().to_host(plain).is_none());
    }

    #[test]
    fn host_announces_extended_addressing_by_s2_1() {
        assert!(TestHost::new().host_announces(NAMESPACE));
    }

    #[test]
    fn limits_stay_within_s9() {
        for max_addresses in [20, 100] {
            let config = ExtendedAddressingConfig {
                max_addresses,
                ..ExtendedAddressingConfig::default()
            };
            assert!(config.validate().is_err());
        }
    }
}
