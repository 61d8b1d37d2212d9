//! Handles pubsub subscriptions, and lists a user's subscriptions and affiliations (XEP-0060 §5.6, §5.7, §6.1, §6.2).

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError, StanzaErrorType};
use rookery_xml::Element;

use super::{PubsubAction, PubsubRequestProcessor};
use crate::access::PubsubRequester;
use crate::affiliation::PubsubAffiliation;
use crate::configuration::{AccessModel, SendLastItemPolicy};
use crate::error::{no_such_subscriber, specific, unsupported};
use crate::event::{self, PubsubNotification};
use crate::node::PubsubNode;
use crate::subscription::PubsubSubscription;
use crate::{EVENT, PUBSUB};

/// The `FORM_TYPE` of requests for approval (§8.6).
pub(crate) const AUTHORIZATION: &str = "http://jabber.org/protocol/pubsub#subscribe_authorization";

/// Builds `<subscription/>` for a response or an event.
pub(crate) fn subscription(namespace: &'static str, node: &str, jid: &Jid, state: &str) -> Element {
    Element::new("subscription", namespace)
        .with_attribute("node", node.to_owned())
        .with_attribute("jid", jid.to_string())
        .with_attribute("subscription", state.to_owned())
}

fn answer(content: Element) -> Element {
    Element::new("pubsub", PUBSUB).with_child(content)
}

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    pub(super) fn subscribe(
        &self,
        name: &str,
        jid: Jid,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        if jid.bare_str() != requester.jid.bare_str() {
            return Err(specific(Condition::BadRequest, "invalid-jid"));
        }
        let node = self.node(name)?;
        if !node.configuration.is_enabled("subscribe") {
            return Err(unsupported("subscribe"));
        }
        node.check_read_access(requester, self.contacts, true)?;
        match node.subscription(&jid) {
            // §6.1.3.7: a second request is an error while the first awaits approval.
            Some(it) if it.pending => {
                return Err(specific(Condition::NotAuthorized, "pending-subscription"));
            }
            // §6.1.6: a repeated request is answered as if it had just been approved, so with the last item (§6.1.7).
            Some(it) => {
                let mut change = self.change(name, PubsubNode::clone(node));
                change.answer = Some(answer(subscription(PUBSUB, name, &jid, it.state())));
                change.notices = Vec::from_iter(self.last_item_for_subscriber(name, node, &jid));
                return Ok(PubsubAction::Change(Box::new(change)));
            }
            None => {}
        }
        if node.subscriptions.len() >= self.limits.affiliates_or_subscribers {
            let error = specific(Condition::PolicyViolation, "too-many-subscriptions");
            return Err(error.with_type(StanzaErrorType::Wait));
        }
        let belongs = requester.affiliation(node).is_some();
        let pending = node.configuration.access() == AccessModel::Authorize && !belongs;
        let new = PubsubSubscription { jid, pending };
        let state = subscription(PUBSUB, name, &new.jid, new.state());
        let notices = if pending {
            self.request_approval(name, node, &new.jid)
        } else {
            let last = self.last_item_for_subscriber(name, node, &new.jid);
            let owners = self.notify_owners(name, node, &new.jid, new.state());
            last.into_iter().chain(owners).collect()
        };
        let mut changed = PubsubNode::clone(node);
        changed.subscriptions.push(new);
        let mut change = self.change(name, changed);
        change.is_reconfigured = true;
        change.answer = Some(answer(state));
        change.notices = notices;
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// The last published item for a new subscriber who may see it (§6.1.7).
    pub(super) fn last_item_for_subscriber(
        &self,
        name: &str,
        node: &PubsubNode,
        to: &Jid,
    ) -> Option<PubsubNotification> {
        let configuration = &node.configuration;
        let sends = configuration.send_last() != SendLastItemPolicy::Never
            && node.may_notify(to, self.contacts);
        let item = node.current_last(self.now).filter(|_| sends)?;
        let id = format!("{}-last", self.id_prefix);
        Some(PubsubNotification {
            stanza: event::last(self.address, &id, name, item, configuration),
            to: vec![to.clone()],
        })
    }

    /// Asks the owners to approve a subscription (§8.6).
    pub(super) fn request_approval(
        &self,
        name: &str,
        node: &PubsubNode,
        jid: &Jid,
    ) -> Vec<PubsubNotification> {
        let field = |name, label, value: String| {
            let field = FormField::new(name).with_type(FormFieldType::TextSingle);
            field.with_label(label).with_value(value)
        };
        let allow = FormField::new("pubsub#allow").with_type(FormFieldType::Boolean);
        let allow = allow.with_label("Allow this subscription?").with_value("0");
        let form = DataForm::of_kind(FormType::Form, AUTHORIZATION)
            .with_title("Subscription request")
            .with_field(field("pubsub#node", "Node", name.to_owned()))
            .with_field(field(
                "pubsub#subscriber_jid",
                "Subscriber",
                jid.to_string(),
            ))
            .with_field(allow);
        let message = Stanza::message(rookery_stanza::MessageType::Normal);
        let message = message
            .with_from(self.address.to_jid())
            .with_id(self.id_prefix);
        vec![PubsubNotification {
            stanza: message.with_payload(form.to_element()),
            to: self.owners(node),
        }]
    }

    /// Notifies the owners of a subscription change, if `pubsub#notify_sub` is on (§16.4.4).
    fn notify_owners(
        &self,
        name: &str,
        node: &PubsubNode,
        jid: &Jid,
        state: &str,
    ) -> Option<PubsubNotification> {
        let is_wanted = node.configuration.is_enabled("notify_sub");
        is_wanted.then(|| self.notice(subscription(EVENT, name, jid, state), self.owners(node)))?
    }

    fn owners(&self, node: &PubsubNode) -> Vec<Jid> {
        let account = (self.profile == crate::PubsubServiceKind::Personal).then_some(self.address);
        node.owners().chain(account).map(BareJid::to_jid).collect()
    }

    pub(super) fn unsubscribe(
        &self,
        name: &str,
        jid: &Jid,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let node = self.node(name)?;
        if jid.bare_str() != requester.jid.bare_str() {
            return Err(Condition::Forbidden.into());
        }
        if node.subscription(jid).is_none() {
            return Err(no_such_subscriber());
        }
        let mut changed = PubsubNode::clone(node);
        changed.subscriptions.retain(|it| it.jid != *jid);
        let mut change = self.change(name, changed);
        change.is_reconfigured = true;
        change.answer = Some(answer(subscription(PUBSUB, name, jid, "none")));
        change
            .notices
            .extend(self.notify_owners(name, node, jid, "none"));
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Lists the requester's subscriptions (§5.6).
    pub(super) fn subscriptions(
        &self,
        only: Option<&str>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let mut list = Element::new("subscriptions", PUBSUB);
        for (name, node) in self.selected_nodes(only)? {
            let own = node.subscriptions.iter();
            for it in own.filter(|it| it.jid.bare_str() == requester.jid.bare_str()) {
                list.push(subscription(PUBSUB, name, &it.jid, it.state()));
            }
        }
        Ok(PubsubAction::Answer(Some(answer(with_node(list, only)))))
    }

    /// Lists the requester's affiliations (§5.7).
    pub(super) fn affiliations(
        &self,
        only: Option<&str>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let mut list = Element::new("affiliations", PUBSUB);
        for (name, node) in self.selected_nodes(only)? {
            if let Some(affiliation) = requester.affiliation(node) {
                let affiliation = Element::new("affiliation", PUBSUB)
                    .with_attribute("node", name.to_owned())
                    .with_attribute("affiliation", PubsubAffiliation::as_str(affiliation));
                list.push(affiliation);
            }
        }
        Ok(PubsubAction::Answer(Some(answer(with_node(list, only)))))
    }

    /// Returns the node named by `only`, or all nodes if it is `None`.
    fn selected_nodes<'a>(
        &'a self,
        only: Option<&'a str>,
    ) -> Result<Vec<(&'a str, &'a PubsubNode)>, StanzaError> {
        match only {
            Some(name) => Ok(vec![(name, self.node(name)?)]),
            None => Ok(self
                .nodes
                .iter()
                .map(|(name, node)| (name, &**node))
                .collect()),
        }
    }

    /// Notifies a subscriber that the subscription state has changed (§12.13).
    pub(super) fn notify_state(
        &self,
        name: &str,
        jid: &Jid,
        state: &str,
    ) -> Option<PubsubNotification> {
        self.notice(subscription(EVENT, name, jid, state), vec![jid.clone()])
    }
}

fn with_node(list: Element, node: Option<&str>) -> Element {
    match node {
        Some(node) => list.with_attribute("node", node.to_owned()),
        None => list,
    }
}
