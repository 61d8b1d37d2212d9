//! XEP-0356: Privileged Entity: what a component may do for the accounts of a host.

use rookery_stanza::payload::forwarded::ForwardedStanza;
use rookery_stanza::{Condition, Jid, MessageType, Stanza, StanzaParseError, StanzaType, ns};
use rookery_xml::Element;

use crate::host::VirtualHosts;

/// The namespace of XEP-0356: Privileged Entity.
pub const PRIVILEGE: &str = "urn:xmpp:privilege:2";

/// The namespace of component streams (XEP-0114).
const COMPONENT_NS: &str = "jabber:component:accept";

/// The type of a wrapper on its way to the home of the account that it speaks for. A message of this type to a bare JID
/// never reaches the account's clients (RFC 6121 §8.5.2.1.1).
const WRAPPER_FOR_HOME: StanzaType = StanzaType::Message(MessageType::Groupchat);

/// The permissions of a privileged component.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComponentPrivileges {
    /// Whether the component may read rosters and receives roster pushes.
    pub reads_rosters: bool,
    /// Whether the component may change rosters.
    pub changes_rosters: bool,
    /// Whether the component may send messages from the bare JIDs of accounts.
    pub sends_messages: bool,
    /// The namespaces in which the component may send IQ requests on behalf of an account.
    pub iq_namespaces: Vec<String>,
    /// Whether the component may upload files in its own name. Not part of XEP-0356, and not advertised.
    pub uploads: bool,
}

/// Returns the stanza that a component sends for an account or a host, with that bare JID as its sender, or the reason
/// for refusing it. `None` if `wrapper` is an ordinary stanza.
#[inline]
pub fn unwrap_privileged(
    wrapper: &Stanza,
    hosts: &VirtualHosts,
) -> Option<Result<Stanza, Condition>> {
    let to = wrapper.to.as_ref()?;
    let is_wrapper = match wrapper.kind {
        StanzaType::Iq(kind) => kind.is_request() && wrapper.has("privileged_iq", PRIVILEGE),
        // A bounce has the component as its sender, but echoes the payload of someone else.
        StanzaType::Message(MessageType::Error) | StanzaType::Presence(_) => false,
        StanzaType::Message(_) => {
            (wrapper.kind == WRAPPER_FOR_HOME && to.is_bare() || to.local().is_none())
                && wrapper.has("privilege", PRIVILEGE)
        }
    };
    let host = is_wrapper.then(|| hosts.get(to.domain()))??;
    Some(
        match wrapper.from.as_ref().and_then(|from| host.privileges(from)) {
            Some(it) if wrapper.is_request() => unwrap_request(wrapper, to, &it.iq_namespaces),
            Some(it) if it.sends_messages => unwrap_message(wrapper, to),
            _ => Err(Condition::Forbidden),
        },
    )
}

/// Addresses a message's wrapper to the home of the message's sender.
pub fn address_to_home(wrapper: &mut Stanza, message: &Stanza) {
    wrapper.kind = WRAPPER_FOR_HOME;
    wrapper.to.clone_from(&message.from);
}

/// Wraps a stanza in `<privilege/>` and `<forwarded/>`.
pub fn wrap_privileged(stanza: &Stanza) -> Element {
    let forwarded = Element::new(ForwardedStanza::NAME, ns::FORWARD);
    let forwarded = stanza
        .to_element()
        .into_iter()
        .fold(forwarded, Element::with_child);
    Element::new("privilege", PRIVILEGE).with_child(forwarded)
}

/// Applies the rules of "Sending Messages".
fn unwrap_message(wrapper: &Stanza, to: &Jid) -> Result<Stanza, Condition> {
    let payload = wrapper.child("privilege", PRIVILEGE).ok().flatten();
    // COMPAT: components put the wrapped message in `jabber:component:accept`.
    let payload = payload
        .ok_or(Condition::BadRequest)?
        .with_namespace_replaced(COMPONENT_NS, ns::CLIENT);
    let forwarded = payload.child(ForwardedStanza::NAME, ns::FORWARD);
    let message = forwarded.and_then(|it| ForwardedStanza::parse(it).ok()?.stanza().ok());
    let message = message.filter(|it| matches!(it.kind, StanzaType::Message(_)));
    let message = message.ok_or(Condition::BadRequest)?;
    let is_managed = |from: &Jid| from.is_bare() && (from == to || from.domain() == to.bare_str());
    if !message.from.as_ref().is_some_and(is_managed) || message.to.is_none() {
        return Err(Condition::Forbidden);
    }
    Ok(message)
}

/// Applies the rules of "Sending IQ Stanzas".
fn unwrap_request(
    wrapper: &Stanza,
    account: &Jid,
    namespaces: &[String],
) -> Result<Stanza, Condition> {
    let payload = wrapper.child("privileged_iq", PRIVILEGE).ok().flatten();
    let iq = payload.as_ref().and_then(|it| it.child("iq", ns::CLIENT));
    let mut iq = iq.ok_or(Condition::Forbidden)?.clone();
    if iq.attribute("id").is_none() {
        iq = iq.with_attribute("id", wrapper.id.as_deref().unwrap_or_default().to_owned());
    }
    let request = Stanza::parse_trusted(iq.to_bytes(ns::CLIENT)).map_err(|error| match error {
        StanzaParseError::Stanza(invalid) => invalid.error.condition,
        StanzaParseError::InvalidFrom => Condition::JidMalformed,
        _ => Condition::BadRequest,
    })?;
    let is_allowed = account.is_bare()
        && account.local().is_some()
        && request.kind == wrapper.kind
        && request.from.as_ref().is_none_or(|from| from == account)
        && matches!(request.names(), [payload] if namespaces.iter().any(|it| it == payload.namespace()));
    if !is_allowed {
        return Err(Condition::Forbidden);
    }
    let to = request.to.as_ref().unwrap_or(account).clone();
    Ok(request.with_from(account.clone()).with_to(to))
}

// === impl ComponentPrivileges ===

impl ComponentPrivileges {
    /// Whether any permission is granted.
    pub fn grants_any(&self) -> bool {
        *self != Self::default()
    }

    /// The element that advertises the permissions to a connecting component (§3.2, §4.2, §5.2).
    pub fn to_element(&self) -> Element {
        let perm =
            |access: &'static str| Element::new("perm", PRIVILEGE).with_attribute("access", access);
        let mut told = Element::new("privilege", PRIVILEGE);
        let rosters = match (self.reads_rosters, self.changes_rosters) {
            (true, true) => Some("both"),
            (true, false) => Some("get"),
            (false, true) => Some("set"),
            (false, false) => None,
        };
        if let Some(kind) = rosters {
            let push = if self.reads_rosters { "true" } else { "false" };
            let perm = perm("roster").with_attribute("type", kind);
            told.push(perm.with_attribute("push", push));
        }
        if self.sends_messages {
            told.push(perm("message").with_attribute("type", "outgoing"));
        }
        if !self.iq_namespaces.is_empty() {
            let namespaces = self.iq_namespaces.iter().map(|namespace| {
                Element::new("namespace", PRIVILEGE)
                    .with_attribute("ns", namespace.clone())
                    .with_attribute("type", "both")
            });
            told.push(namespaces.fold(perm("iq"), Element::with_child));
        }
        told
    }
}
