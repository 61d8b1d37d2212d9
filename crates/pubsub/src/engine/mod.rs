//! Decides about requests, by what is in memory.

pub(crate) mod change;
mod create;
mod discovery;
mod editing;
mod owner;
mod publish;
pub(crate) mod read;
mod service_discovery;
mod subscribe;

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_stanza::{BareJid, Jid, StanzaError};
use rookery_xml::Element;

use crate::access::{Asker, Contacts};
use crate::config::Most;
use crate::configuration::{Profile, SendLast};
use crate::error::not_found;
use crate::event::{self, Audience, Notice};
use crate::node::Node;
use crate::nodes::Nodes;
use crate::request::{OwnerRequest, Request};
use change::Change;
use read::Reading;

/// A service at one moment.
#[derive(Clone, Copy)]
pub struct Service<'a> {
    /// Its address.
    pub address: &'a BareJid,
    /// What it is for.
    pub profile: Profile,
    /// Its nodes.
    pub nodes: &'a Nodes,
    /// Whom it knows.
    pub contacts: &'a dyn Contacts,
    /// What it allows.
    pub most: &'a Most,
    /// The time, in unix milliseconds.
    pub now: u64,
    /// A text that was never used: ids are made from it.
    pub fresh: &'a str,
}

/// What is left to do for a request.
#[derive(Debug)]
pub enum Work {
    /// The payload of the answer.
    Answer(Option<Element>),
    /// Items are to be read.
    Read(Reading),
    /// Something changes.
    Change(Box<Change>),
}

// === impl Service ===

impl Service<'_> {
    /// Decides about a request.
    ///
    /// # Errors
    /// The condition that §5 to §7 name.
    pub fn handle(&self, request: Request, asker: &Asker<'_>) -> Result<Work, StanzaError> {
        match request {
            Request::Items {
                node,
                ids,
                newest,
                page,
            } => self.items(&node, ids, newest, page, asker),
            Request::Subscriptions(node) => self.subscriptions(node.as_deref(), asker),
            Request::Affiliations(node) => self.affiliations(node.as_deref(), asker),
            Request::Publish {
                node,
                item,
                options,
            } => self.publish(&node, item, options.as_ref(), asker),
            Request::Retract { node, id, notify } => self.retract(&node, id, notify, asker),
            Request::Subscribe(node, jid) => self.subscribe(&node, jid, asker),
            Request::Unsubscribe(node, jid) => self.unsubscribe(&node, &jid, asker),
            Request::Create(node, form) => self.create(node, form.as_ref(), asker),
        }
    }

    /// Decides about a request of an owner.
    ///
    /// # Errors
    /// The condition that §8 names.
    pub fn handle_owner(
        &self,
        request: OwnerRequest,
        asker: &Asker<'_>,
    ) -> Result<Work, StanzaError> {
        self.owner_request(request, asker)
    }

    /// What was published last at a node, for somebody who appears or has been let in; nothing if he may not see it, or the node does
    /// not send it.
    pub fn last(&self, name: &str, to: &Jid) -> Option<Notice> {
        let node = self.nodes.get(name)?;
        let sends = node.configuration.send_last() == SendLast::OnPresence
            && node.configuration.is("deliver_notifications");
        let item = node.current_last(self.now).filter(|_| sends)?;
        let is_own = self.profile == Profile::Personal && to.bare_str() == self.address.as_str();
        if !is_own && !node.tells(to, self.contacts) {
            return None;
        }
        let id = format!("{}-{}", self.fresh, name.len());
        let mut stanza = event::last(self.address, &id, name, item, &node.configuration);
        if to.is_bare() {
            stanza.append(Element::new(event::IMPLICIT, event::PERSONAL_EVENTING));
        }
        Some(Notice {
            stanza,
            to: vec![to.clone()],
        })
    }

    /// Whether somebody may read a node.
    pub fn admits(&self, name: &str, asker: &Asker<'_>) -> bool {
        let node = self.nodes.get(name);
        node.is_some_and(|node| node.admits(asker, self.contacts, false).is_ok())
    }

    fn node(&self, name: &str) -> Result<&Arc<Node>, StanzaError> {
        self.nodes.get(name).ok_or_else(not_found)
    }

    /// Who hears of what happens at a node. `publisher`: the session of the account that is at work.
    fn audience(&self, node: &Node, publisher: Option<&Jid>) -> Audience {
        if !node.configuration.is("deliver_notifications") {
            return Audience::default();
        }
        let is_own = |jid: &Jid| jid.bare_str() == self.address.as_str();
        let mut contacts = match self.profile {
            Profile::Personal => self.contacts.subscribed(),
            Profile::Shared => Vec::new(),
        };
        let may_read = |jid: &Jid| is_own(jid) || node.tells(jid, self.contacts);
        let subscribers = node.subscriptions.iter().filter(|it| !it.pending);
        let subscribers: BTreeSet<&Jid> = subscribers.map(|it| &it.jid).collect();
        // A contact who has subscribed gets the notification on all clients.
        contacts.retain(|jid| may_read(jid) && !subscribers.contains(jid));
        Audience {
            subscribers: subscribers
                .into_iter()
                .filter(|jid| may_read(jid))
                .cloned()
                .collect(),
            contacts,
            publisher: publisher.filter(|jid| is_own(jid)).cloned(),
        }
    }

    /// Notifies a node's subscribers and the account's contacts of an event.
    fn broadcast(&self, content: Element, node: &Node) -> Vec<Notice> {
        let message = event::message(self.address, self.fresh, true, event::event(content));
        self.audience(node, None).notices(&message)
    }

    /// One message for each of these addresses.
    fn notice(&self, content: Element, to: Vec<Jid>) -> Option<Notice> {
        let content = event::event(content);
        let stanza = event::message(self.address, self.fresh, true, content);
        (!to.is_empty()).then_some(Notice { stanza, to })
    }
}
