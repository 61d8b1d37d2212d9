//! §5.6, §5.7, §6.1, §6.2: subscribing, and retrieving one's own subscriptions and affiliations.

use rookery_stanza::payload::data_form::{Field, FieldType, Form, FormType};
use rookery_stanza::{BareJid, Condition, ErrorType, Jid, Stanza, StanzaError};
use rookery_xml::Element;

use super::{Service, Work};
use crate::access::Requester;
use crate::affiliation::Affiliation;
use crate::configuration::{AccessModel, SendLast};
use crate::error::{no_such_subscriber, specific, unsupported};
use crate::event::{self, Notice};
use crate::node::Node;
use crate::subscription::Subscription;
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

// === impl Service ===

impl Service<'_> {
    pub(super) fn subscribe(
        &self,
        name: &str,
        jid: Jid,
        requester: &Requester<'_>,
    ) -> Result<Work, StanzaError> {
        if jid.bare_str() != requester.jid.bare_str() {
            return Err(specific(Condition::BadRequest, "invalid-jid"));
        }
        let node = self.node(name)?;
        if !node.configuration.is("subscribe") {
            return Err(unsupported("subscribe"));
        }
        node.admits(requester, self.contacts, true)?;
        match node.subscription(&jid) {
            // §6.1.3.7: a second request is an error while the first awaits approval.
            Some(it) if it.pending => {
                return Err(specific(Condition::NotAuthorized, "pending-subscription"));
            }
            // §6.1.6: a repeated request returns the current state.
            Some(it) => {
                let state = subscription(PUBSUB, name, &jid, it.state());
                return Ok(Work::Answer(Some(answer(state))));
            }
            None => {}
        }
        if node.subscriptions.len() >= self.most.people {
            let error = specific(Condition::PolicyViolation, "too-many-subscriptions");
            return Err(error.with_type(ErrorType::Wait));
        }
        let belongs = requester.affiliation(node).is_some();
        let pending = node.configuration.access() == AccessModel::Authorize && !belongs;
        let new = Subscription { jid, pending };
        let state = subscription(PUBSUB, name, &new.jid, new.state());
        let notices = if pending {
            self.ask_owners(name, node, &new.jid)
        } else {
            let last = self.last_for(name, node, &new.jid);
            let owners = self.notify_owners(name, node, &new.jid, new.state());
            last.into_iter().chain(owners).collect()
        };
        let mut changed = Node::clone(node);
        changed.subscriptions.push(new);
        let mut change = self.change(name, changed);
        change.is_reconfigured = true;
        change.answer = Some(answer(state));
        change.notices = notices;
        Ok(Work::Change(Box::new(change)))
    }

    /// The last published item for a new subscriber who may see it (§6.1.7).
    pub(super) fn last_for(&self, name: &str, node: &Node, to: &Jid) -> Option<Notice> {
        let configuration = &node.configuration;
        let sends =
            configuration.send_last() != SendLast::Never && node.may_notify(to, self.contacts);
        let item = node.current_last(self.now).filter(|_| sends)?;
        let id = format!("{}-last", self.fresh);
        Some(Notice {
            stanza: event::last(self.address, &id, name, item, configuration),
            to: vec![to.clone()],
        })
    }

    /// Asks the owners to approve a subscription (§8.6).
    pub(super) fn ask_owners(&self, name: &str, node: &Node, jid: &Jid) -> Vec<Notice> {
        let field = |name, label, value: String| {
            let field = Field::new(name).with_type(FieldType::TextSingle);
            field.with_label(label).with_value(value)
        };
        let allow = Field::new("pubsub#allow").with_type(FieldType::Boolean);
        let allow = allow.with_label("Allow this subscription?").with_value("0");
        let form = Form::of_kind(FormType::Form, AUTHORIZATION)
            .with_title("Subscription request")
            .with_field(field("pubsub#node", "Node", name.to_owned()))
            .with_field(field(
                "pubsub#subscriber_jid",
                "Subscriber",
                jid.to_string(),
            ))
            .with_field(allow);
        let message = Stanza::message(rookery_stanza::MessageType::Normal);
        let message = message.with_from(self.address.to_jid()).with_id(self.fresh);
        vec![Notice {
            stanza: message.with_payload(form.to_element()),
            to: self.owners(node),
        }]
    }

    /// Notifies the owners of a subscription change, if `pubsub#notify_sub` is on (§16.4.4).
    fn notify_owners(&self, name: &str, node: &Node, jid: &Jid, state: &str) -> Option<Notice> {
        let is_wanted = node.configuration.is("notify_sub");
        is_wanted.then(|| self.notice(subscription(EVENT, name, jid, state), self.owners(node)))?
    }

    fn owners(&self, node: &Node) -> Vec<Jid> {
        let account = (self.profile == crate::Profile::Personal).then_some(self.address);
        node.owners().chain(account).map(BareJid::to_jid).collect()
    }

    pub(super) fn unsubscribe(
        &self,
        name: &str,
        jid: &Jid,
        requester: &Requester<'_>,
    ) -> Result<Work, StanzaError> {
        let node = self.node(name)?;
        if jid.bare_str() != requester.jid.bare_str() {
            return Err(Condition::Forbidden.into());
        }
        if node.subscription(jid).is_none() {
            return Err(no_such_subscriber());
        }
        let mut changed = Node::clone(node);
        changed.subscriptions.retain(|it| it.jid != *jid);
        let mut change = self.change(name, changed);
        change.is_reconfigured = true;
        change.answer = Some(answer(subscription(PUBSUB, name, jid, "none")));
        change
            .notices
            .extend(self.notify_owners(name, node, jid, "none"));
        Ok(Work::Change(Box::new(change)))
    }

    /// Lists the requester's subscriptions (§5.6).
    pub(super) fn subscriptions(
        &self,
        only: Option<&str>,
        requester: &Requester<'_>,
    ) -> Result<Work, StanzaError> {
        let mut list = Element::new("subscriptions", PUBSUB);
        for (name, node) in self.selected_nodes(only)? {
            let own = node.subscriptions.iter();
            for it in own.filter(|it| it.jid.bare_str() == requester.jid.bare_str()) {
                list.push(subscription(PUBSUB, name, &it.jid, it.state()));
            }
        }
        Ok(Work::Answer(Some(answer(with_node(list, only)))))
    }

    /// Lists the requester's affiliations (§5.7).
    pub(super) fn affiliations(
        &self,
        only: Option<&str>,
        requester: &Requester<'_>,
    ) -> Result<Work, StanzaError> {
        let mut list = Element::new("affiliations", PUBSUB);
        for (name, node) in self.selected_nodes(only)? {
            if let Some(affiliation) = requester.affiliation(node) {
                let affiliation = Element::new("affiliation", PUBSUB)
                    .with_attribute("node", name.to_owned())
                    .with_attribute("affiliation", Affiliation::as_str(affiliation));
                list.push(affiliation);
            }
        }
        Ok(Work::Answer(Some(answer(with_node(list, only)))))
    }

    /// The named node, or all nodes.
    fn selected_nodes<'a>(
        &'a self,
        only: Option<&'a str>,
    ) -> Result<Vec<(&'a str, &'a Node)>, StanzaError> {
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
    pub(super) fn notify_state(&self, name: &str, jid: &Jid, state: &str) -> Option<Notice> {
        self.notice(subscription(EVENT, name, jid, state), vec![jid.clone()])
    }
}

fn with_node(list: Element, node: Option<&str>) -> Element {
    match node {
        Some(node) => list.with_attribute("node", node.to_owned()),
        None => list,
    }
}
