//! The pubsub engine: evaluates requests against the in-memory state of the nodes.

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

use crate::access::{Contacts, Requester};
use crate::config::NodeLimits;
use crate::configuration::{Profile, SendLast};
use crate::error::not_found;
use crate::event::{self, Audience, Notice};
use crate::node::Node;
use crate::nodes::Nodes;
use crate::request::{OwnerRequest, Request};
use change::Change;
use read::ItemRead;

/// A borrowed view of a pubsub service, for handling one request.
#[derive(Clone, Copy)]
pub struct Service<'a> {
    /// The service's JID.
    pub address: &'a BareJid,
    /// Whether the service is an account's PEP service or a standalone one.
    pub profile: Profile,
    /// The service's pubsub nodes.
    pub nodes: &'a Nodes,
    /// The roster of the owning account.
    pub contacts: &'a dyn Contacts,
    /// The server's limits on nodes, items and subscriptions.
    pub most: &'a NodeLimits,
    /// The time of the request, in unix milliseconds.
    pub now: u64,
    /// A string unique to this request, from which generated item, node and message ids are derived.
    pub fresh: &'a str,
}

/// What the caller must do to complete a pubsub request that the engine has evaluated.
#[derive(Debug)]
pub enum Work {
    /// Respond with this payload.
    Answer(Option<Element>),
    /// Read items from the store.
    Read(ItemRead),
    /// Store a change.
    Change(Box<Change>),
}

// === impl Service ===

impl Service<'_> {
    /// Evaluates a pubsub request, and returns what the caller must do to complete it.
    ///
    /// # Errors
    /// Returns the stanza error that XEP-0060 §5 to §7 specify for the failure.
    pub fn handle(&self, request: Request, requester: &Requester<'_>) -> Result<Work, StanzaError> {
        match request {
            Request::Items {
                node,
                ids,
                newest,
                page,
            } => self.items(&node, ids, newest, page, requester),
            Request::Subscriptions(node) => self.subscriptions(node.as_deref(), requester),
            Request::Affiliations(node) => self.affiliations(node.as_deref(), requester),
            Request::Publish {
                node,
                item,
                options,
            } => self.publish(&node, item, options.as_ref(), requester),
            Request::Retract { node, id, notify } => self.retract(&node, id, notify, requester),
            Request::Subscribe(node, jid) => self.subscribe(&node, jid, requester),
            Request::Unsubscribe(node, jid) => self.unsubscribe(&node, &jid, requester),
            Request::Create(node, form) => self.create(node, form.as_ref(), requester),
        }
    }

    /// Evaluates an owner's request.
    ///
    /// # Errors
    /// Returns the stanza error that XEP-0060 §8 specifies for the failure.
    pub fn handle_owner(
        &self,
        request: OwnerRequest,
        requester: &Requester<'_>,
    ) -> Result<Work, StanzaError> {
        self.owner_request(request, requester)
    }

    /// The last published item, for a user who comes online or has been granted access. `None` if the user may not
    /// see it or the node does not resend it.
    pub fn last(&self, name: &str, to: &Jid) -> Option<Notice> {
        let node = self.nodes.get(name)?;
        let sends = node.configuration.send_last() == SendLast::OnPresence
            && node.configuration.is("deliver_notifications");
        let item = node.current_last(self.now).filter(|_| sends)?;
        let is_own = self.profile == Profile::Personal && to.bare_str() == self.address.as_str();
        if !is_own && !node.may_notify(to, self.contacts) {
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

    /// Whether the requester may read a node.
    pub fn admits(&self, name: &str, requester: &Requester<'_>) -> bool {
        let node = self.nodes.get(name);
        node.is_some_and(|node| node.admits(requester, self.contacts, false).is_ok())
    }

    fn node(&self, name: &str) -> Result<&Arc<Node>, StanzaError> {
        self.nodes.get(name).ok_or_else(not_found)
    }

    /// The recipients of a node's notifications. `publisher` is the full JID that publishes.
    fn audience(&self, node: &Node, publisher: Option<&Jid>) -> Audience {
        if !node.configuration.is("deliver_notifications") {
            return Audience::default();
        }
        let is_own = |jid: &Jid| jid.bare_str() == self.address.as_str();
        let mut contacts = match self.profile {
            Profile::Personal => self.contacts.subscribed(),
            Profile::Shared => Vec::new(),
        };
        let may_read = |jid: &Jid| is_own(jid) || node.may_notify(jid, self.contacts);
        let subscribers = node.subscriptions.iter().filter(|it| !it.pending);
        let subscribers: BTreeSet<&Jid> = subscribers.map(|it| &it.jid).collect();
        // Treat a contact with an explicit subscription only as a subscriber, so that all their clients are notified,
        // not just those with `+notify`.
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

    /// Builds an event notification for these JIDs; `None` if there are none.
    fn notice(&self, content: Element, to: Vec<Jid>) -> Option<Notice> {
        let content = event::event(content);
        let stanza = event::message(self.address, self.fresh, true, content);
        (!to.is_empty()).then_some(Notice { stanza, to })
    }
}
