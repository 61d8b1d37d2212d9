//! Keeps a stranger's messages inside its stored subscription request, and releases them when the user approves it, adds
//! the sender to the roster, or writes to it.
//!
//! Whatever ends the request, such as a denial, an eviction or the deletion of its sender, thus also ends the messages.

use rookery_stanza::{Condition, Jid, MessageType, Stanza, StanzaError, StanzaType, ns};
use rookery_storage::{RosterItem, RosterUpdate, RosterWrite};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

use super::state::RosterSubscriptionState;
use crate::account::contacts::ContactHandler;
use crate::account::effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation,
    StoreOperationWithEffects,
};
use crate::account::profile::add_delay_stamp;
use crate::account::{AccountInput, AccountInputContext, durable};
use crate::labels::RoutingOutcome;

/// The namespace of `<held at='MILLISECONDS'/>`, whose text is a message's XML.
const NAMESPACE: &str = "urn:rookery:held:0";

/// Maximum size of a request with its messages.
const MAX_BYTES: usize = 16 * 1024;

impl ContactHandler<'_> {
    /// Adds a message to the request of its sender. Bounces it with `error` if there is none, or that is full.
    pub(in crate::account) fn hold(
        &self,
        message: Stanza,
        error: StanzaError,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let item = (message.from.as_ref()).and_then(|it| self.state.roster.get(&it.bare()));
        let Some((mut request, mut item)) = item.as_ref().and_then(stored_request).zip(item) else {
            return step.next_effects().bounce(message, error);
        };
        let xml = String::from_utf8_lossy(&durable::write(&message)).into_owned();
        if held(&request).any(|it| it.text() == xml) {
            return step
                .next_effects()
                .drop_because(&message, "it is a duplicate", cx);
        }
        let element = Element::new("held", NAMESPACE).with_attribute("at", cx.now.to_string());
        let element = element.with_text(xml);
        let is_readable = parse(&element).is_some();
        request.append(element);
        if !is_readable || request.size() > MAX_BYTES {
            let error = error.with_text("wait until your contact request is approved");
            return step.next_effects().bounce(message, error);
        }
        item.pending_in = Some(durable::write(&request));
        let update = self.state.roster.put(self.jid, item, None);
        let mut write =
            StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)));
        write
            .on_success
            .settled(message.kind, RoutingOutcome::Offline);
        step.write(write.or_bounce(message, Condition::ServiceUnavailable));
    }

    /// Takes the messages out of the request of a contact that the user writes to.
    pub(in crate::account) fn stop_holding(&self, contact: &Jid, step: &mut AccountInputOutcome) {
        if let Some(mut item) = self.state.roster.get(&contact.bare())
            && remove_held(&mut item)
        {
            let update = Box::new(self.state.roster.put(self.jid, item, None));
            step.write(StoreOperationWithEffects::new(
                AccountStoreOperation::Roster(update),
            ));
        }
    }

    /// Receives the messages that an update takes out of their requests, unless it ends those without an approval.
    pub(in crate::account::contacts) fn release_held(
        &self,
        update: &RosterUpdate,
        out: &mut AccountEffects,
    ) {
        let is_released = |item: &RosterItem| match stored_request(item) {
            Some(request) => !request.has("held", NAMESPACE),
            None => RosterSubscriptionState::of(Some(item)).has_from(),
        };
        let approved = update.writes.iter().filter_map(|write| match write {
            RosterWrite::Put(item) if is_released(item) => Some((
                &item.jid,
                stored_request(&self.state.roster.get(&item.jid)?)?,
            )),
            _ => None,
        });
        for (contact, request) in approved {
            // A node of 0.2.0 stores a request as its sender wrote it, so nothing in it is trusted.
            for (at, mut message) in held(&request).filter_map(|it| parse(&it)) {
                if message.from.as_ref().is_none_or(|it| it.bare() != *contact) {
                    continue;
                }
                message.to = Some(self.jid.to_jid());
                add_delay_stamp(self.jid, &mut message, at);
                out.push(AccountEffect::Accepted);
                out.push(AccountEffect::Redo(Box::new(AccountInput::Received(
                    message, None,
                ))));
            }
        }
    }
}

/// The time and the message in a `<held/>`.
fn parse(element: &Element) -> Option<(u64, Stanza)> {
    let (xml, namespaces) = (
        element.text().into_owned(),
        StreamNamespaces::with_default(ns::CLIENT),
    );
    let message = Stanza::parse(xml.into(), &namespaces, &XmlLimits::default()).ok()?;
    let is_message = matches!(
        message.kind,
        StanzaType::Message(MessageType::Chat | MessageType::Normal)
    );
    is_message.then_some((element.attribute("at")?.parse().ok()?, message))
}

/// Removes the held messages from a request, before it goes to a client or comes into the store.
pub(in crate::account::contacts) fn without_held(mut request: Stanza) -> Stanza {
    if request.has("held", NAMESPACE) {
        request.retain(|it| it.namespace() != NAMESPACE);
    }
    request
}

/// Removes the held messages from an item's request, and returns whether it had any.
pub(in crate::account::contacts) fn remove_held(item: &mut RosterItem) -> bool {
    let request = stored_request(item).filter(|it| it.has("held", NAMESPACE));
    let rest = request.map(|it| durable::write(&without_held(it)));
    rest.map(|it| item.pending_in = Some(it)).is_some()
}

fn stored_request(item: &RosterItem) -> Option<Stanza> {
    durable::read(item.pending_in.clone()?).ok()
}

fn held(request: &Stanza) -> impl Iterator<Item = Element> + use<> {
    let payloads = request.children().unwrap_or_default();
    payloads.into_iter().filter(|it| it.is("held", NAMESPACE))
}
