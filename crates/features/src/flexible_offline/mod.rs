//! XEP-0013: Flexible Offline Message Retrieval.
//!
//! A client counts, lists, reads and removes offline messages instead of receiving them all at initial presence.
//! The messages are stored in the account's message log, and identified by their id in it.

mod queue;
mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::future::ready;
use std::sync::Arc;

use futures_util::FutureExt;
use rookery_extension::{
    AccountNode, Answer, Feature, IqContext, IqHandler, Order, Outcome, Registry, Relation,
    ResultStream, Scope, Spec, Standard, Status,
};
use rookery_stanza::payload::data_form::{Field, Form, FormType};
use rookery_stanza::{Condition, RowId, StanzaError, ns};
use rookery_storage::message_log::{Header, MessageLog};
use rookery_xml::Element;

use crate::FeatureContext;
use queue::OfflineQueue;
use request::OfflineRequest;

/// Lets clients retrieve their offline messages on demand.
pub struct FlexibleOffline {
    log: Arc<dyn MessageLog>,
}

/// Answers `<offline/>` (§2.4 to §2.7).
struct OfflineHandler(FlexibleOffline);

/// Answers service discovery (§2.2, §2.3).
struct OfflineNode;

/// The action that every offline retrieval request performs first. While a session is subscribed to this topic, the
/// account's offline messages are not delivered automatically (§2.2, §2.6).
const SUSPEND_DELIVERY: Order = Order::Follow(ns::FLEXIBLE_OFFLINE);

// === impl FlexibleOffline ===

impl FlexibleOffline {
    pub(crate) fn new(parts: &FeatureContext) -> Self {
        Self {
            log: Arc::clone(&parts.log),
        }
    }

    fn queue(&self, context: &IqContext<'_>) -> OfflineQueue {
        OfflineQueue {
            log: Arc::clone(&self.log),
            account: context.account.jid.clone(),
            has_archive: context.host.archive,
        }
    }
}

impl Feature for FlexibleOffline {
    fn spec(&self) -> Spec {
        Spec {
            name: "flexible_offline",
            source: "crates/features/src/flexible_offline",
            standards: &[Standard {
                document: "XEP-0013",
                title: "Flexible Offline Message Retrieval",
                version: "1.3",
                status: Status::Complete,
                note: "Delays use the format of XEP-0203.",
            }],
            host_features: &[ns::FLEXIBLE_OFFLINE],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.account_node(OfflineNode);
        registry.iq(OfflineHandler(*self));
    }
}

// === impl OfflineNode ===

impl AccountNode for OfflineNode {
    fn node(&self) -> &'static str {
        ns::FLEXIBLE_OFFLINE
    }

    /// Returns the number of offline messages (§2.2).
    fn info(&self, _: IqContext<'_>) -> Answer {
        Answer::Offline(Box::new(|offline| answer(info(offline.len()))))
    }

    /// Lists the offline messages with their senders (§2.3).
    fn items(&self, context: IqContext<'_>) -> Answer {
        let jid = context.account.jid.to_string();
        Answer::Offline(Box::new(move |offline| {
            let mut items =
                Element::new("query", ns::DISCO_ITEMS).with_attribute("node", ns::FLEXIBLE_OFFLINE);
            for header in offline {
                items.push(
                    Element::new("item", ns::DISCO_ITEMS)
                        .with_attribute("jid", jid.clone())
                        .with_attribute("node", header.id.to_string())
                        .with_attribute("name", header.with.to_string()),
                );
            }
            answer(items)
        }))
    }
}

/// Replies with this payload after suspending automatic delivery.
fn answer(payload: Element) -> Answer {
    let outcome = Outcome {
        answer: Ok(Some(payload)),
        before: vec![SUSPEND_DELIVERY],
        after: Vec::new(),
    };
    Answer::Ordered(ready(outcome).boxed())
}

/// Builds the disco#info reply that reports the number of offline messages (§2.2).
fn info(messages: usize) -> Element {
    let number = Field::new("number_of_messages").with_value(messages.to_string());
    Element::new("query", ns::DISCO_INFO)
        .with_attribute("node", ns::FLEXIBLE_OFFLINE)
        .with_child(
            Element::new("identity", ns::DISCO_INFO)
                .with_attribute("category", "automation")
                .with_attribute("type", "message-list"),
        )
        .with_child(
            Element::new("feature", ns::DISCO_INFO).with_attribute("var", ns::FLEXIBLE_OFFLINE),
        )
        .with_child(
            Form::of_kind(FormType::Result, ns::FLEXIBLE_OFFLINE)
                .with_field(number)
                .to_element(),
        )
}

// === impl OfflineHandler ===

impl IqHandler for OfflineHandler {
    type Request = OfflineRequest;
    // Accept any sender, so that other users get `forbidden`, as §2.4 requires.
    const SCOPE: Scope = Scope {
        host: false,
        account: Some(Relation::Stranger),
    };
    const OTHERS: Option<Condition> = Some(Condition::Forbidden);

    fn handle(&self, request: OfflineRequest, context: IqContext<'_>) -> Answer {
        let queue = self.0.queue(&context);
        Answer::Offline(Box::new(move |offline| match request {
            OfflineRequest::View(ids) => send(queue, select(offline, &ids)),
            OfflineRequest::Fetch => send(queue, Ok(offline)),
            OfflineRequest::Remove(ids) => remove(queue, select(offline, &ids)),
            OfflineRequest::Purge => remove(queue, Ok(offline)),
        }))
    }
}

/// The messages that a request selects, or the error to reply with.
type SelectedMessages = Result<Vec<Header>, StanzaError>;

/// Selects the messages with these ids. Returns `item-not-found` if one is missing (§2.4, §2.5).
fn select(mut offline: Vec<Header>, ids: &BTreeSet<RowId>) -> SelectedMessages {
    offline.retain(|header| ids.contains(&header.id));
    if offline.len() < ids.len() {
        return Err(Condition::ItemNotFound.into());
    }
    Ok(offline)
}

fn ids(messages: &[Header]) -> Vec<RowId> {
    messages.iter().map(|header| header.id).collect()
}

/// Sends the messages without removing them (§2.4, §2.6).
fn send(queue: OfflineQueue, messages: SelectedMessages) -> Answer {
    let ids = messages.map(|messages| ids(&messages));
    let mut results = ResultStream::new(|mut asker| async move {
        queue.send(&ids?, &mut *asker).await?;
        Ok(None)
    });
    results.orders.push(SUSPEND_DELIVERY);
    Answer::Results(results)
}

/// Removes the messages from the offline queue (§2.5, §2.7).
fn remove(queue: OfflineQueue, messages: SelectedMessages) -> Answer {
    let removed = async move {
        let messages = messages?;
        queue.remove(ids(&messages)).await?;
        let bytes = messages.iter().map(|header| header.bytes as u64).sum();
        Ok(Outcome {
            answer: Ok(None),
            before: vec![SUSPEND_DELIVERY, Order::Removed(ids(&messages), bytes)],
            after: Vec::new(),
        })
    };
    let outcome = removed.map(|removed| removed.unwrap_or_else(|error| Err(error).into()));
    Answer::Ordered(outcome.boxed())
}

impl fmt::Debug for FlexibleOffline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlexibleOffline").finish_non_exhaustive()
    }
}
