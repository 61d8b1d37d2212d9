//! XEP-0402 §5.3: handles an account's bookmark requests that need conversion from or to the legacy XEP-0048 format.
//!
//! The `storage:bookmarks` node is a view of the XEP-0402 node. Before the first request, legacy bookmarks are
//! imported into the XEP-0402 node. They come from private XML storage, or from a `storage:bookmarks` node of an older
//! version.

use futures_util::FutureExt;
use rookery_extension::{IqAnswer, IqAnswerWithActions, IqContext};
use rookery_pubsub::{
    PUBSUB, ParsedPubsubOwnerRequest, ParsedPubsubRequest, PepOwnerRoster, PubsubAction,
    PubsubNodeChange, PubsubRequestProcessor, PubsubRequester, PubsubServiceKind, all_items,
};
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::records::to_stanza_error;
use rookery_xml::Element;

use super::{PepFeature, PepSideEffects, PepState, apply_changes, random_id};
use crate::bookmarks::{self, LEGACY, NODE};
use crate::private_storage;

/// The working state for answering one bookmarks IQ: the requester, and a copy of the account's PEP state to update.
struct BookmarkRequestState {
    eventing: PepFeature,
    account: BareJid,
    session: Jid,
    now: u64,
    state: PepState,
    /// The actions, such as PEP notifications, that this request's changes to PEP nodes have
    /// produced so far.
    outcome: IqAnswerWithActions,
}

/// A roster that contains only the account itself, so that no contact is notified of bookmark
/// changes.
struct OwnerOnlyRoster<'a>(&'a BareJid);

impl PepOwnerRoster for OwnerOnlyRoster<'_> {
    fn sees_presence(&self, jid: &Jid) -> bool {
        jid.bare_str() == self.0.as_str()
    }

    fn is_in_group(&self, _: &Jid, _: &str) -> bool {
        false
    }

    fn subscribed(&self) -> Vec<Jid> {
        vec![self.0.to_jid()]
    }
}

/// Whether a request would create the XEP-0402 node without making it private.
fn creates_shared_node(request: &ParsedPubsubRequest) -> bool {
    let (ParsedPubsubRequest::Publish { options, .. } | ParsedPubsubRequest::Create(_, options)) =
        request
    else {
        return false;
    };
    let access = options
        .as_ref()
        .and_then(|form| form.value("pubsub#access_model"));
    request.node() == Some(NODE) && access != Some("whitelist")
}

// === impl PepFeature ===

impl PepFeature {
    /// Answers the account's own request to the XEP-0402 or the legacy bookmarks node.
    pub(super) fn answer_bookmarks(
        &self,
        request: ParsedPubsubRequest,
        context: &IqContext<'_>,
    ) -> IqAnswer {
        let mut state = BookmarkRequestState {
            eventing: self.clone(),
            account: context.account.jid.clone(),
            session: context.from.clone(),
            now: context.account.now,
            state: PepState::of(context.account),
            outcome: IqAnswerWithActions::from(Ok(None)),
        };
        let outcome = async move {
            let answer = state.answer(request).await;
            IqAnswerWithActions {
                answer,
                ..state.outcome
            }
        };
        IqAnswer::Ordered(outcome.boxed())
    }
}

// === impl BookmarkRequestState ===

impl BookmarkRequestState {
    async fn answer(
        &mut self,
        request: ParsedPubsubRequest,
    ) -> Result<Option<Element>, StanzaError> {
        self.import().await?;
        // If the request would create the bookmarks node, create it here with the bookmark
        // settings. With the PEP defaults it would hold only one bookmark, and contacts could read
        // it.
        if self.state.nodes.get(NODE).is_none() && creates_shared_node(&request) {
            self.store(self.load().await?, None).await?;
            if matches!(request, ParsedPubsubRequest::Create(..)) {
                return Ok(None);
            }
        }
        match request {
            ParsedPubsubRequest::Items { node, .. } if *node == *LEGACY => {
                let items = bookmarks::legacy_items(PUBSUB, self.load().await?);
                Ok(Some(Element::new("pubsub", PUBSUB).with_child(items)))
            }
            // Publish options are ignored, because bookmarks must stay private whatever the client asks for.
            ParsedPubsubRequest::Publish { node, item, .. } if *node == *LEGACY => {
                let payloads = item.map(|(_, payloads)| payloads).unwrap_or_default();
                let storage = payloads.into_iter().find(bookmarks::is_storage);
                self.store(storage.ok_or(Condition::BadRequest)?, None)
                    .await?;
                let item = Element::new("item", PUBSUB).with_attribute("id", "current");
                let publish = Element::new("publish", PUBSUB).with_attribute("node", LEGACY);
                Ok(Some(
                    Element::new("pubsub", PUBSUB).with_child(publish.with_child(item)),
                ))
            }
            ParsedPubsubRequest::Create(Some(node), _) if *node == *LEGACY => Ok(None),
            request => match self.decide(|service, asker| service.handle(request, asker))? {
                PubsubAction::Answer(payload) => Ok(payload),
                PubsubAction::Read(reading) => reading.perform(&self.eventing.records).await,
                PubsubAction::Change(change) => {
                    self.apply(vec![*change], PepSideEffects::default()).await
                }
            },
        }
    }

    /// Moves legacy bookmarks to the XEP-0402 node. If a room has several bookmarks, the XEP-0402 one wins.
    async fn import(&mut self) -> Result<(), StanzaError> {
        if self.state.nodes.get(LEGACY).is_none() {
            if self.state.nodes.get(NODE).is_some() {
                return Ok(());
            }
            let storage = self.load().await?;
            if bookmarks::of_storage(&storage).is_empty() {
                return Ok(());
            }
            return self.store(storage, None).await;
        }
        let items = all_items(&self.eventing.records, &self.account, LEGACY).await;
        let newest = items.map_err(|error| to_stanza_error(&error))?.pop();
        let older = newest
            .and_then(|item| item.payload)
            .filter(bookmarks::is_storage);
        let current = self.load().await?;
        let mut storage = older.unwrap_or_else(bookmarks::empty_storage);
        storage.retain_children(|child| current.children().all(|other| other != child));
        current.children().for_each(|it| storage.push(it.clone()));
        let delete = ParsedPubsubOwnerRequest::Delete(LEGACY.into(), None);
        let deletion = match self.decide(|service, asker| service.handle_owner(delete, asker))? {
            // Delete the legacy bookmarks node without a notification, or clients would conclude
            // that all bookmarks were removed.
            PubsubAction::Change(change) => Some(change.silently()),
            PubsubAction::Answer(_) | PubsubAction::Read(_) => None,
        };
        self.store(storage, deletion).await
    }

    /// Reads all bookmarks as one XEP-0048 element.
    async fn load(&self) -> Result<Element, StanzaError> {
        let records = &self.eventing.records;
        let storage = private_storage::bookmarks(records, &self.account).await?;
        match self.state.nodes.get(NODE) {
            Some(_) => bookmarks::storage(storage, records, &self.account).await,
            None => Ok(storage),
        }
    }

    /// Replaces all bookmarks with those in `storage`. If `other` is given, that change to another
    /// PEP node is stored in the same transaction.
    async fn store(
        &mut self,
        storage: Element,
        other: Option<PubsubNodeChange>,
    ) -> Result<(), StanzaError> {
        let rooms = bookmarks::of_storage(&storage);
        let node = self.decide(|service, _| bookmarks::node(service, rooms.len()))?;
        let node = bookmarks::replace(node, rooms, &self.eventing.records, &self.account).await?;
        let besides = PepSideEffects {
            writes: vec![private_storage::without_rooms(storage)],
            actions: Vec::new(),
            skip_legacy_sync: true,
        };
        self.apply(other.into_iter().chain([node]).collect(), besides)
            .await
            .map(drop)
    }

    async fn apply(
        &mut self,
        changes: Vec<PubsubNodeChange>,
        besides: PepSideEffects,
    ) -> Result<Option<Element>, StanzaError> {
        let records = &self.eventing.records;
        let outcome =
            apply_changes(&self.account, changes, records, &mut self.state, besides).await?;
        self.outcome.before.extend(outcome.before);
        self.outcome.after.extend(outcome.after);
        outcome.answer
    }

    fn decide<T>(
        &self,
        decide: impl FnOnce(PubsubRequestProcessor<'_>, &PubsubRequester<'_>) -> T,
    ) -> T {
        let service = PubsubRequestProcessor {
            address: &self.account,
            profile: PubsubServiceKind::Personal,
            nodes: &self.state.nodes,
            contacts: &OwnerOnlyRoster(&self.account),
            limits: &self.eventing.node_limits(),
            now: self.now,
            id_prefix: &random_id(),
        };
        let asker = PubsubRequester {
            jid: &self.session,
            is_account: true,
            may_create: true,
        };
        decide(service, &asker)
    }
}
