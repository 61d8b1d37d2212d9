//! The pubsub engine: evaluates requests against the in-memory state of the pubsub nodes.

pub(crate) mod change;
mod create;
mod discovery;
mod editing;
mod owner;
mod publish;
pub(crate) mod read;
mod removal;
mod service_discovery;
mod subscribe;

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_stanza::{BareJid, Jid, StanzaError};
use rookery_xml::Element;

use crate::access::{PepOwnerRoster, PubsubRequester};
use crate::config::PubsubLimits;
use crate::configuration::{PubsubServiceKind, SendLastItemPolicy};
use crate::error::not_found;
use crate::event::{self, NotificationRecipients, PubsubNotification};
use crate::node::PubsubNode;
use crate::nodes::PubsubNodeMap;
use crate::request::{ParsedPubsubOwnerRequest, ParsedPubsubRequest, require_storable};
use change::PubsubNodeChange;
use read::PubsubItemQuery;

/// A borrowed view of a pubsub service, for handling one request.
#[derive(Clone, Copy)]
pub struct PubsubRequestProcessor<'a> {
    /// The service's JID.
    pub address: &'a BareJid,
    /// Whether the service is an account's PEP service or a standalone one.
    pub profile: PubsubServiceKind,
    /// The service's pubsub nodes.
    pub nodes: &'a PubsubNodeMap,
    /// The roster of the account that owns the PEP service; empty for a standalone service.
    pub contacts: &'a dyn PepOwnerRoster,
    /// The server's limits on nodes, items and subscriptions.
    pub limits: &'a PubsubLimits,
    /// The time of the request, in unix milliseconds.
    pub now: u64,
    /// A string unique to this request, from which generated item, node and message ids are derived.
    pub id_prefix: &'a str,
}

/// What the caller must do to complete a pubsub request that the engine has evaluated.
#[derive(Debug)]
pub enum PubsubAction {
    /// Respond with this payload.
    Answer(Option<Element>),
    /// Read items from the store.
    Read(PubsubItemQuery),
    /// Store a change.
    Change(Box<PubsubNodeChange>),
}

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    /// Evaluates a pubsub request, and returns what the caller must do to complete it.
    ///
    /// # Errors
    /// Returns the stanza error that XEP-0060 §5 to §7 specify for the failure.
    pub fn handle(
        &self,
        request: ParsedPubsubRequest,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        if let ParsedPubsubRequest::Publish { .. }
        | ParsedPubsubRequest::Subscribe(..)
        | ParsedPubsubRequest::Create(..) = request
        {
            require_storable(requester.jid)?;
        }
        match request {
            ParsedPubsubRequest::Items {
                node,
                ids,
                newest,
                page,
            } => self.items(&node, ids, newest, page, requester),
            ParsedPubsubRequest::Subscriptions(node) => {
                self.subscriptions(node.as_deref(), requester)
            }
            ParsedPubsubRequest::Affiliations(node) => {
                self.affiliations(node.as_deref(), requester)
            }
            ParsedPubsubRequest::Publish {
                node,
                item,
                options,
            } => self.publish(&node, item, options.as_ref(), requester),
            ParsedPubsubRequest::Retract { node, ids, notify } => {
                self.retract(&node, ids, notify, requester)
            }
            ParsedPubsubRequest::Subscribe(node, jid) => self.subscribe(&node, jid, requester),
            ParsedPubsubRequest::Unsubscribe(node, jid) => self.unsubscribe(&node, &jid, requester),
            ParsedPubsubRequest::Create(node, form) => self.create(node, form.as_ref(), requester),
        }
    }

    /// Evaluates an owner's request.
    ///
    /// # Errors
    /// Returns the stanza error that XEP-0060 §8 specifies for the failure.
    pub fn handle_owner(
        &self,
        request: ParsedPubsubOwnerRequest,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        self.owner_request(request, requester)
    }

    /// Builds the notification with a node's last published item, for a user who comes online or
    /// has been granted access. `None` if the user may not see it, or the node is not configured to
    /// send it.
    pub fn last_item_notification(&self, name: &str, to: &Jid) -> Option<PubsubNotification> {
        let node = self.nodes.get(name)?;
        let sends = node.configuration.send_last() == SendLastItemPolicy::OnPresence
            && node.configuration.is_enabled("deliver_notifications");
        let item = node.current_last(self.now).filter(|_| sends)?;
        let is_own =
            self.profile == PubsubServiceKind::Personal && to.bare_str() == self.address.as_str();
        if !is_own && !node.may_notify(to, self.contacts) {
            return None;
        }
        let id = format!("{}-{}", self.id_prefix, name.len());
        let mut stanza = event::last(self.address, &id, name, item, &node.configuration);
        if to.is_bare() {
            stanza.append(Element::new(event::IMPLICIT, event::PERSONAL_EVENTING));
        }
        Some(PubsubNotification {
            stanza,
            to: vec![to.clone()],
        })
    }

    /// Whether the requester may read a node.
    pub fn may_read(&self, name: &str, requester: &PubsubRequester<'_>) -> bool {
        let node = self.nodes.get(name);
        node.is_some_and(|node| {
            node.check_read_access(requester, self.contacts, false)
                .is_ok()
        })
    }

    fn node(&self, name: &str) -> Result<&Arc<PubsubNode>, StanzaError> {
        self.nodes.get(name).ok_or_else(not_found)
    }

    /// Returns the recipients of a node's notifications. `publisher` is the full JID that published the item, if any.
    fn audience(&self, node: &PubsubNode, publisher: Option<&Jid>) -> NotificationRecipients {
        if !node.configuration.is_enabled("deliver_notifications") {
            return NotificationRecipients::default();
        }
        let is_own = |jid: &Jid| jid.bare_str() == self.address.as_str();
        let mut contacts = match self.profile {
            PubsubServiceKind::Personal => self.contacts.subscribed(),
            PubsubServiceKind::Shared => Vec::new(),
        };
        let may_read = |jid: &Jid| is_own(jid) || node.may_notify(jid, self.contacts);
        let subscribers = node.subscriptions.iter().filter(|it| !it.pending);
        let subscribers: BTreeSet<&Jid> = subscribers.map(|it| &it.jid).collect();
        // A contact who also has an explicit subscription is notified only as a subscriber. That
        // reaches all their clients, not just those that announce `+notify`.
        contacts.retain(|jid| may_read(jid) && !subscribers.contains(jid));
        NotificationRecipients {
            subscribers: subscribers
                .into_iter()
                .filter(|jid| may_read(jid))
                .cloned()
                .collect(),
            contacts,
            publisher: publisher.filter(|jid| is_own(jid)).cloned(),
        }
    }

    /// Builds the notifications of an event for a node's subscribers and, for PEP, the owner's contacts.
    fn broadcast(&self, content: Element, node: &PubsubNode) -> Vec<PubsubNotification> {
        let message = event::message(self.address, self.id_prefix, true, event::event(content));
        self.audience(node, None).notices(&message)
    }

    /// Builds an event notification for these JIDs; `None` if there are none.
    fn notice(&self, content: Element, to: Vec<Jid>) -> Option<PubsubNotification> {
        let content = event::event(content);
        let stanza = event::message(self.address, self.id_prefix, true, content);
        (!to.is_empty()).then_some(PubsubNotification { stanza, to })
    }
}
