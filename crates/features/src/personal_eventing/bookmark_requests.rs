//! XEP-0402 §5.3: handles an account's bookmark requests that need conversion from or to the legacy XEP-0048 format.
//!
//! The `storage:bookmarks` node is a view of the XEP-0402 node. Bookmarks that are still in private storage alone,
//! or in a `storage:bookmarks` node that an older version stored, are imported before the first request.

use futures_util::FutureExt;
use rookery_extension::{Answer, IqContext, Outcome};
use rookery_pubsub::{
    Change, Contacts, OwnerRequest, PUBSUB, Profile, Request, Requester, Service, Work, all_items,
};
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::records::refusal;
use rookery_xml::Element;

use super::{PepState, PersonalEventing, SideEffects, fresh, make};
use crate::bookmarks::{self, LEGACY, NODE};
use crate::private_storage;

/// A bookmark request that is being answered, with the account state that it changes.
struct BookmarkRequest {
    eventing: PersonalEventing,
    account: BareJid,
    session: Jid,
    now: u64,
    kept: PepState,
    /// The actions that the node changes have produced so far.
    outcome: Outcome,
}

/// An empty contact list, because only the account itself is notified of bookmarks.
struct NoContacts<'a>(&'a BareJid);

impl Contacts for NoContacts<'_> {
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
fn creates_shared_node(request: &Request) -> bool {
    let (Request::Publish { options, .. } | Request::Create(_, options)) = request else {
        return false;
    };
    let access = options
        .as_ref()
        .and_then(|form| form.value("pubsub#access_model"));
    request.node() == Some(NODE) && access != Some("whitelist")
}

// === impl PersonalEventing ===

impl PersonalEventing {
    /// Answers the account's own request to the XEP-0402 or the legacy bookmarks node.
    pub(super) fn answer_bookmarks(&self, request: Request, context: &IqContext<'_>) -> Answer {
        let mut state = BookmarkRequest {
            eventing: self.clone(),
            account: context.account.jid.clone(),
            session: context.from.clone(),
            now: context.account.now,
            kept: PepState::of(context.account),
            outcome: Outcome::from(Ok(None)),
        };
        let outcome = async move {
            let answer = state.answer(request).await;
            Outcome {
                answer,
                ..state.outcome
            }
        };
        Answer::Ordered(outcome.boxed())
    }
}

// === impl BookmarkRequest ===

impl BookmarkRequest {
    async fn answer(&mut self, request: Request) -> Result<Option<Element>, StanzaError> {
        self.import().await?;
        // Create the node with the bookmark settings first. The PEP defaults would keep only one bookmark, and show
        // it to contacts.
        if self.kept.nodes.get(NODE).is_none() && creates_shared_node(&request) {
            self.store(self.load().await?, None).await?;
            if matches!(request, Request::Create(..)) {
                return Ok(None);
            }
        }
        match request {
            Request::Items { node, .. } if *node == *LEGACY => {
                let items = bookmarks::legacy_items(PUBSUB, self.load().await?);
                Ok(Some(Element::new("pubsub", PUBSUB).with_child(items)))
            }
            // Publish options are ignored, because bookmarks must stay private whatever the client asks for.
            Request::Publish { node, item, .. } if *node == *LEGACY => {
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
            Request::Create(Some(node), _) if *node == *LEGACY => Ok(None),
            request => match self.decide(|service, asker| service.handle(request, asker))? {
                Work::Answer(payload) => Ok(payload),
                Work::Read(reading) => reading.perform(&self.eventing.records).await,
                Work::Change(change) => self.apply(vec![*change], SideEffects::default()).await,
            },
        }
    }

    /// Moves legacy bookmarks to the XEP-0402 node. If a room has several bookmarks, the XEP-0402 one wins.
    async fn import(&mut self) -> Result<(), StanzaError> {
        if self.kept.nodes.get(LEGACY).is_none() {
            if self.kept.nodes.get(NODE).is_some() {
                return Ok(());
            }
            let storage = self.load().await?;
            if bookmarks::of_storage(&storage).is_empty() {
                return Ok(());
            }
            return self.store(storage, None).await;
        }
        let items = all_items(&self.eventing.records, &self.account, LEGACY).await;
        let newest = items.map_err(|error| refusal(&error))?.pop();
        let older = newest
            .and_then(|item| item.payload)
            .filter(bookmarks::is_storage);
        let current = self.load().await?;
        let mut storage = older.unwrap_or_else(bookmarks::empty_storage);
        storage.retain_children(|child| current.children().all(|other| other != child));
        current.children().for_each(|it| storage.push(it.clone()));
        let delete = OwnerRequest::Delete(LEGACY.into(), None);
        let deletion = match self.decide(|service, asker| service.handle_owner(delete, asker))? {
            // Send no deletion notification: clients would conclude that all bookmarks were removed.
            Work::Change(change) => Some(change.silently()),
            Work::Answer(_) | Work::Read(_) => None,
        };
        self.store(storage, deletion).await
    }

    /// Reads all bookmarks as one XEP-0048 element.
    async fn load(&self) -> Result<Element, StanzaError> {
        let records = &self.eventing.records;
        let storage = private_storage::bookmarks(records, &self.account).await?;
        match self.kept.nodes.get(NODE) {
            Some(_) => bookmarks::storage(storage, records, &self.account).await,
            None => Ok(storage),
        }
    }

    /// Replaces all bookmarks, and applies `other` in the same write.
    async fn store(&mut self, storage: Element, other: Option<Change>) -> Result<(), StanzaError> {
        let rooms = bookmarks::of_storage(&storage);
        let node = self.decide(|service, _| bookmarks::node(service, rooms.len()))?;
        let node = bookmarks::replace(node, rooms, &self.eventing.records, &self.account).await?;
        let besides = SideEffects {
            writes: vec![private_storage::without_rooms(storage)],
            orders: Vec::new(),
            is_complete: true,
        };
        self.apply(other.into_iter().chain([node]).collect(), besides)
            .await
            .map(drop)
    }

    async fn apply(
        &mut self,
        changes: Vec<Change>,
        besides: SideEffects,
    ) -> Result<Option<Element>, StanzaError> {
        let records = &self.eventing.records;
        let outcome = make(&self.account, changes, records, &mut self.kept, besides).await?;
        self.outcome.before.extend(outcome.before);
        self.outcome.after.extend(outcome.after);
        outcome.answer
    }

    fn decide<T>(&self, decide: impl FnOnce(Service<'_>, &Requester<'_>) -> T) -> T {
        let service = Service {
            address: &self.account,
            profile: Profile::Personal,
            nodes: &self.kept.nodes,
            contacts: &NoContacts(&self.account),
            most: &self.eventing.most(),
            now: self.now,
            fresh: &fresh(),
        };
        let asker = Requester {
            jid: &self.session,
            is_account: true,
            creates: true,
        };
        decide(service, &asker)
    }
}
