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
    Feature, FeatureAction, FeatureRegistry, FeatureSpec, IqAnswer, IqAnswerWithActions, IqContext,
    IqHandler, IqHandlerScope, OwnerOnlyDiscoNode, ResultMessageStream, SenderRelationToAccount,
    SupportStatus, SupportedStandard,
};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};
use rookery_stanza::{Condition, StanzaError, StoredMessageId, ns};
use rookery_storage::message_log::{MessageLog, MessageRowHeader};
use rookery_xml::Element;

use crate::FeatureDependencies;
use queue::OfflineMessageQueue;
use request::OfflineRetrievalRequest;

/// Lets clients retrieve their offline messages on demand.
pub struct FlexibleOfflineFeature {
    log: Arc<dyn MessageLog>,
}

/// Answers `<offline/>` (§2.4 to §2.7).
struct OfflineRetrievalHandler(FlexibleOfflineFeature);

/// Answers disco#info with the number of offline messages, and disco#items with their list (XEP-0013 §2.2, §2.3).
struct OfflineDiscoNode;

/// The action that turns off automatic delivery of offline messages until the requesting session
/// ends (XEP-0013 §2.2, §2.6). Every retrieval request performs it first.
///
/// The action is called `SubscribeToPushes`, but here it only sets a flag on the session; nothing
/// is pushed.
const SUSPEND_DELIVERY: FeatureAction = FeatureAction::SubscribeToPushes(ns::FLEXIBLE_OFFLINE);

// === impl FlexibleOfflineFeature ===

impl FlexibleOfflineFeature {
    pub(crate) fn new(parts: &FeatureDependencies) -> Self {
        Self {
            log: Arc::clone(&parts.log),
        }
    }

    fn queue(&self, context: &IqContext<'_>) -> OfflineMessageQueue {
        OfflineMessageQueue {
            log: Arc::clone(&self.log),
            account: context.account.jid.clone(),
            has_archive: context.host.archive,
        }
    }
}

impl Feature for FlexibleOfflineFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "flexible_offline",
            source: "crates/services/features/src/flexible_offline",
            standards: &[SupportedStandard {
                document: "XEP-0013",
                title: "Flexible Offline Message Retrieval",
                version: "1.3",
                status: SupportStatus::Complete,
                note: "Delay stamps use the format of XEP-0203.",
            }],
            host_features: &[ns::FLEXIBLE_OFFLINE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_node(OfflineDiscoNode);
        registry.iq(OfflineRetrievalHandler(*self));
    }
}

// === impl OfflineDiscoNode ===

impl OwnerOnlyDiscoNode for OfflineDiscoNode {
    fn node(&self) -> &'static str {
        ns::FLEXIBLE_OFFLINE
    }

    /// Returns the number of offline messages (§2.2).
    fn info(&self, _: IqContext<'_>) -> IqAnswer {
        IqAnswer::Offline(Box::new(|offline| answer(info(offline.len()))))
    }

    /// Lists the offline messages with their senders (§2.3).
    fn items(&self, context: IqContext<'_>) -> IqAnswer {
        let jid = context.account.jid.to_string();
        IqAnswer::Offline(Box::new(move |offline| {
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

/// Stops automatic delivery of offline messages, then replies with this payload.
fn answer(payload: Element) -> IqAnswer {
    let outcome = IqAnswerWithActions {
        answer: Ok(Some(payload)),
        before: vec![SUSPEND_DELIVERY],
        after: Vec::new(),
    };
    IqAnswer::Ordered(ready(outcome).boxed())
}

/// Builds the disco#info reply that reports the number of offline messages (§2.2).
fn info(messages: usize) -> Element {
    let number = FormField::new("number_of_messages").with_value(messages.to_string());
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
            DataForm::of_kind(FormType::Result, ns::FLEXIBLE_OFFLINE)
                .with_field(number)
                .to_element(),
        )
}

// === impl OfflineRetrievalHandler ===

impl IqHandler for OfflineRetrievalHandler {
    type Request = OfflineRetrievalRequest;
    // Accept any sender, so that other users get `forbidden`, as §2.4 requires.
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: false,
        account: Some(SenderRelationToAccount::Stranger),
    };
    const NON_OWNER_ERROR: Option<Condition> = Some(Condition::Forbidden);

    fn handle(&self, request: OfflineRetrievalRequest, context: IqContext<'_>) -> IqAnswer {
        let queue = self.0.queue(&context);
        IqAnswer::Offline(Box::new(move |offline| match request {
            OfflineRetrievalRequest::View(ids) => send(queue, select(offline, &ids)),
            OfflineRetrievalRequest::Fetch => send(queue, Ok(offline)),
            OfflineRetrievalRequest::Remove(ids) => remove(queue, select(offline, &ids)),
            OfflineRetrievalRequest::Purge => remove(queue, Ok(offline)),
        }))
    }
}

/// The messages that a request selects, or the error to reply with.
type SelectedOfflineMessages = Result<Vec<MessageRowHeader>, StanzaError>;

/// Selects the messages with these ids. Returns `item-not-found` if one is missing (§2.4, §2.5).
fn select(
    mut offline: Vec<MessageRowHeader>,
    ids: &BTreeSet<StoredMessageId>,
) -> SelectedOfflineMessages {
    offline.retain(|header| ids.contains(&header.id));
    if offline.len() < ids.len() {
        return Err(Condition::ItemNotFound.into());
    }
    Ok(offline)
}

fn ids(messages: &[MessageRowHeader]) -> Vec<StoredMessageId> {
    messages.iter().map(|header| header.id).collect()
}

/// Sends the messages without removing them (§2.4, §2.6).
fn send(queue: OfflineMessageQueue, messages: SelectedOfflineMessages) -> IqAnswer {
    let ids = messages.map(|messages| ids(&messages));
    let mut results = ResultMessageStream::new(|mut asker| async move {
        queue.send(&ids?, &mut *asker).await?;
        Ok(None)
    });
    results.actions.push(SUSPEND_DELIVERY);
    IqAnswer::Results(results)
}

/// Removes the messages from the offline queue (§2.5, §2.7).
fn remove(queue: OfflineMessageQueue, messages: SelectedOfflineMessages) -> IqAnswer {
    let removed = async move {
        let messages = messages?;
        queue.remove(ids(&messages)).await?;
        let bytes = messages.iter().map(|header| header.bytes as u64).sum();
        Ok(IqAnswerWithActions {
            answer: Ok(None),
            before: vec![
                SUSPEND_DELIVERY,
                FeatureAction::OfflineMessagesRemoved(ids(&messages), bytes),
            ],
            after: Vec::new(),
        })
    };
    let outcome = removed.map(|removed| removed.unwrap_or_else(|error| Err(error).into()));
    IqAnswer::Ordered(outcome.boxed())
}

impl fmt::Debug for FlexibleOfflineFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlexibleOfflineFeature")
            .finish_non_exhaustive()
    }
}
