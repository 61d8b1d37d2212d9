//! XEP-0013: Flexible Offline Message Retrieval.
//!
//! A client counts, lists, reads and removes what its account is owed, in place of getting all of it at its first
//! presence. What is owed is in the log of the account; a message is named by the id of its row.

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
    Results, Scope, Spec, Standard, Status,
};
use rookery_stanza::payload::data_form::{Field, Form, FormType};
use rookery_stanza::{Condition, RowId, StanzaError, ns};
use rookery_storage::message_log::{Header, MessageLog};
use rookery_xml::Element;

use crate::Parts;
use queue::Queue;
use request::OfflineRequest;

/// Lets clients take what is owed to them by themselves.
pub struct FlexibleOffline {
    log: Arc<dyn MessageLog>,
}

/// Answers `<offline/>` (§2.4 to §2.7).
struct OfflineHandler(FlexibleOffline);

/// Answers service discovery (§2.2, §2.3).
struct OfflineNode;

/// What every request of a client does first. As long as a session of the account follows this topic, nothing that is
/// owed is handed out by itself (§2.2, §2.6).
const FIRST: Order = Order::Follow(ns::FLEXIBLE_OFFLINE);

// === impl FlexibleOffline ===

impl FlexibleOffline {
    pub(crate) fn new(parts: &Parts) -> Self {
        Self {
            log: Arc::clone(&parts.log),
        }
    }

    fn queue(&self, context: &IqContext<'_>) -> Queue {
        Queue {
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
                note: "Delays are told as XEP-0203 has it.",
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

    /// §2.2: how many there are.
    fn info(&self, _: IqContext<'_>) -> Answer {
        Answer::Offline(Box::new(|offline| answer(info(offline.len()))))
    }

    /// §2.3: from whom they are.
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

/// An answer with this payload, and what is done before it.
fn answer(payload: Element) -> Answer {
    let outcome = Outcome {
        answer: Ok(Some(payload)),
        before: vec![FIRST],
        after: Vec::new(),
    };
    Answer::Ordered(ready(outcome).boxed())
}

/// The queue, as service discovery describes it (§2.2).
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
    // §2.4 has a word for everybody else.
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

/// The messages that a request is about, or why there are none.
type Selected = Result<Vec<Header>, StanzaError>;

/// Those with these ids; `item-not-found` if one of them is not there (§2.4, §2.5).
fn select(mut offline: Vec<Header>, ids: &BTreeSet<RowId>) -> Selected {
    offline.retain(|header| ids.contains(&header.id));
    if offline.len() < ids.len() {
        return Err(Condition::ItemNotFound.into());
    }
    Ok(offline)
}

fn ids(messages: &[Header]) -> Vec<RowId> {
    messages.iter().map(|header| header.id).collect()
}

/// §2.4, §2.6: the client gets these, and they stay where they are.
fn send(queue: Queue, messages: Selected) -> Answer {
    let ids = messages.map(|messages| ids(&messages));
    let mut results = Results::new(|mut asker| async move {
        queue.send(&ids?, &mut *asker).await?;
        Ok(None)
    });
    results.orders.push(FIRST);
    Answer::Results(results)
}

/// §2.5, §2.7: these are owed no longer.
fn remove(queue: Queue, messages: Selected) -> Answer {
    let removed = async move {
        let messages = messages?;
        queue.remove(ids(&messages)).await?;
        let bytes = messages.iter().map(|header| header.bytes as u64).sum();
        Ok(Outcome {
            answer: Ok(None),
            before: vec![FIRST, Order::Removed(ids(&messages), bytes)],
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
