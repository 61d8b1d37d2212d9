//! Keeps anonymous logins from reaching other servers (XEP-0175, recommendation 2).
//!
//! Three checks cover all routes: stanzas of the client, stanzas that features send for the account, and remote
//! requests. Refusing the requests means that no remote entity can subscribe to the account's presence or PEP nodes.

use rookery_stanza::{Condition, IqType, Jid, PresenceType, Stanza, StanzaError, StanzaType};
use rookery_xml::Element;

use super::{Account, AccountInputContext};

const MUC_USER: &str = "http://jabber.org/protocol/muc#user";

/// The namespaces of the requests with which an owner adds users to a room or a pubsub node.
const MANAGEMENT_NAMESPACES: [&str; 3] = [
    "http://jabber.org/protocol/muc#admin",
    "http://jabber.org/protocol/muc#owner",
    "http://jabber.org/protocol/pubsub#owner",
];

/// The fields of the room configuration form that make users admins or owners (XEP-0045 §10.2).
const AFFILIATION_FIELDS: [&str; 2] = ["muc#roomconfig_roomadmins", "muc#roomconfig_roomowners"];

impl Account {
    /// Whether this account is an anonymous login that may not exchange stanzas with other servers.
    ///
    /// On a host with anonymous logins, every account that is not in the store counts as anonymous.
    /// The account's sessions are not checked, because a session's last messages can arrive after
    /// the account was unloaded.
    fn is_federation_denied(&self, cx: &AccountInputContext<'_>) -> bool {
        !self.is_stored()
            && self.jid.local().is_some()
            && (self.host(cx)).is_some_and(|host| host.anonymous && !host.anonymous_federation)
    }

    /// The error for a client's stanza, if the login is anonymous and the stanza would reach another server.
    pub(super) fn federation_error(
        &self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> Option<StanzaError> {
        let leaves = || {
            stanza.to.as_ref().is_some_and(|to| is_remote(to, cx))
                || is_mediated_to_remote(stanza, cx)
                || enrolls_remote(stanza, cx)
        };
        (self.is_federation_denied(cx) && leaves()).then(|| {
            StanzaError::new(Condition::NotAllowed)
                .with_text("anonymous users cannot contact other servers")
        })
    }

    /// Whether a feature may send a stanza to `to` on behalf of the account.
    pub(super) fn may_send_to(&self, to: &Jid, cx: &AccountInputContext<'_>) -> bool {
        !(self.exists() && self.is_federation_denied(cx) && is_remote(to, cx))
    }

    /// Whether `stanza` is a request from another server to an anonymous login, which may not send an answer there.
    pub(super) fn is_unanswerable(&self, stanza: &Stanza, cx: &AccountInputContext<'_>) -> bool {
        let is_request = match stanza.kind {
            StanzaType::Iq(kind) => kind.is_request(),
            StanzaType::Presence(kind) => kind == PresenceType::Subscribe,
            StanzaType::Message(_) => false,
        };
        is_request && (stanza.from.as_ref()).is_some_and(|from| !self.may_send_to(from, cx))
    }
}

/// Whether `jid` is on another server and federation is on.
fn is_remote(jid: &Jid, cx: &AccountInputContext<'_>) -> bool {
    let hosts = &cx.env.hosts;
    !hosts.is_local_domain(jid.domain()) && hosts.is_external(jid.domain())
}

/// Whether `stanza` asks a room to forward an invitation or a decline to another server (XEP-0045 §7.8.2).
fn is_mediated_to_remote(stanza: &Stanza, cx: &AccountInputContext<'_>) -> bool {
    if !stanza.has("x", MUC_USER) {
        return false;
    }
    let children = stanza.children().unwrap_or_default();
    let payloads = children.iter().filter(|child| child.is("x", MUC_USER));
    payloads
        .flat_map(Element::children)
        .filter_map(|request| Jid::parse(request.attribute("to")?).ok())
        .any(|to| is_remote(&to, cx))
}

/// Whether `stanza` gives a user of another server a room affiliation or a pubsub subscription. The room or pubsub
/// node would then send stanzas to that server.
fn enrolls_remote(stanza: &Stanza, cx: &AccountInputContext<'_>) -> bool {
    if stanza.kind != StanzaType::Iq(IqType::Set) {
        return false;
    }
    let children = stanza.children().unwrap_or_default();
    let mut elements: Vec<&Element> = children
        .iter()
        .filter(|it| MANAGEMENT_NAMESPACES.contains(&it.namespace()))
        .collect();
    let names_remote = |text: &str| Jid::parse(text.trim()).is_ok_and(|jid| is_remote(&jid, cx));
    while let Some(element) = elements.pop() {
        let is_ban = element.attribute("affiliation") == Some("outcast");
        let is_list = element
            .attribute("var")
            .is_some_and(|var| AFFILIATION_FIELDS.contains(&var));
        if (!is_ban && element.attribute("jid").is_some_and(names_remote))
            || (is_list && element.children().any(|value| names_remote(&value.text())))
        {
            return true;
        }
        elements.extend(element.children());
    }
    false
}
