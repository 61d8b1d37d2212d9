//! Creates rooms and changes their subscribers for operators.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_archive::followers::FollowerRecord;
use rookery_delivery::{HookEvent, RoomChange, RoutedPayload, RoutedStanzas};
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::payload::mucsub::{EventNode, EventNodes, NAMESPACE as MUCSUB};
use rookery_stanza::{BareJid, IqType};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, EntityCreateOutcome, RecordUpdateOutcome,
    StoredEntityKind, WriteFencingToken,
};
use rookery_xml::Element;
use tokio::time::{sleep, timeout};

use super::administration::{
    POLL_INTERVAL, REQUEST_TIMEOUT, affiliation_query, operator_request, reply_in,
};
use super::{MucService, RoomAdminError};
use crate::affiliation::{ADMITTED, Affiliation};
use crate::ns;
use crate::room::record::AffiliationRecord;
use crate::room::{Origin, Room, RoomInputOutcome};

/// After this many polls without the expected subscription, the request is tried on a fresh copy of the room.
const POLLS_PER_CHECK: u32 = 20;

/// A subscriber's nickname and nodes.
type Subscription = Option<(String, EventNodes)>;

impl MucService {
    /// Returns the configuration form that a new room starts with.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub fn default_configuration(&self, room: &BareJid) -> Result<DataForm, RoomAdminError> {
        let config = Arc::clone(&self.context()?.shared_config);
        let mut new = Room::with_default_options(room.clone(), config);
        new.create_persistent(None, None, &mut RoomInputOutcome::default());
        self.form_of(&mut new)
    }

    /// Creates a persistent room, which is stored with `form` already applied. `public_by_default` lists it, unless
    /// `form` or `muc.default_options` decides that.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn create(
        &self,
        room: &BareJid,
        owner: Option<&BareJid>,
        name: Option<String>,
        form: Option<&DataForm>,
        public_by_default: bool,
    ) -> Result<(), RoomAdminError> {
        let context = self.context()?;
        if !self.shared.domains.contains(room.domain()) || room.local().is_none() {
            return Err(RoomAdminError::NoDomain(room.domain().to_owned()));
        }
        if context.is_full(room.domain()).await? && self.check_exists(room).await.is_err() {
            return Err(RoomAdminError::QuotaReached(room.domain().to_owned()));
        }
        let mut new = Room::with_default_options(room.clone(), Arc::clone(&context.shared_config));
        let mut step = RoomInputOutcome::default();
        new.created = self.shared.clock.unix_millis();
        if public_by_default {
            new.list_by_default();
        }
        new.create_persistent(owner, name, &mut step);
        if let Some(form) = form {
            let query = Element::new("query", ns::OWNER).with_child(form.to_element());
            let request = operator_request(room, IqType::Set, query)?;
            let configured = new.handle(request, None, self.shared.clock.unix_millis());
            reply_in(configured.effects)?;
            step.records.extend(configured.records);
        }
        let store: &dyn AccountDataStore = &*context.store.store;
        let created = store.create_entities(vec![(room.clone(), StoredEntityKind::Room)]);
        if created.await?.first() == Some(&EntityCreateOutcome::Exists) {
            return Err(RoomAdminError::Exists(room.clone()));
        }
        let update = AccountRecordUpdate {
            account: room.clone(),
            writes: step.records,
            limit: u64::MAX,
        };
        match store.update_data(update, WriteFencingToken::NONE).await? {
            RecordUpdateOutcome::Done => {
                let owned = owner
                    .map(|it| RoomChange::Affiliation(it.clone(), Affiliation::Owner.as_str()));
                for change in std::iter::once(RoomChange::Created(owner.cloned())).chain(owned) {
                    context.hooks.report(HookEvent::Room(room.clone(), change));
                }
                Ok(())
            }
            _ => Err(RoomAdminError::NoRoom(room.clone())),
        }
    }

    /// Subscribes accounts under these nicknames, unless the room would refuse one of them. With `admit`, those who
    /// lack a required membership get it.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn subscribe(
        &self,
        room: &BareJid,
        nicks: &BTreeMap<BareJid, String>,
        nodes: &[String],
        admit: bool,
    ) -> Result<(), RoomAdminError> {
        let (mut copy, mut queries) = (self.read_served(room).await?, Vec::new());
        for (account, nick) in nicks {
            let subscribe =
                subscribe_query(account, nick, nodes).with_attribute("admit", admit.to_string());
            let before = copy.affiliation_of(account);
            self.ask_copy(&mut copy, IqType::Set, subscribe.clone())?;
            if copy.affiliation_of(account) != before {
                // COMPAT: only a room on release 0.2.0 acts on this.
                queries.push(affiliation_query(
                    account,
                    Affiliation::Member,
                    Some(ADMITTED),
                ));
            }
            queries.push(subscribe);
        }
        let nodes: EventNodes = nodes
            .iter()
            .filter_map(|it| EventNode::from_name(it))
            .collect();
        // The copy has normalised the nicknames.
        let followers = copy.overview().followers.into_iter();
        let expected = followers
            .filter(|it| nicks.contains_key(&it.account))
            .map(|it| (it.account, Some((it.nick, nodes))))
            .collect();
        self.change_subscribers(room, queries, expected).await
    }

    /// Ends an account's subscription, if it has one, and the membership that came with it.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn unsubscribe(
        &self,
        room: &BareJid,
        account: &BareJid,
    ) -> Result<(), RoomAdminError> {
        self.check_exists(room).await?;
        self.check_served(room)?;
        let query = Element::new("unsubscribe", MUCSUB).with_attribute("jid", account.to_string());
        self.change_subscribers(room, vec![query], vec![(account.clone(), None)])
            .await?;
        // COMPAT: a room on release 0.2.0 leaves the membership behind.
        let entry = self
            .record_of(room, AffiliationRecord::KIND, account)
            .await?;
        if entry
            .map(AffiliationRecord::into_entry)
            .is_some_and(|it| it.origin == Origin::Subscription)
            && self.stored_subscription(room, account).await?.is_none()
        {
            self.affiliate(room, account, Affiliation::None).await?;
        }
        Ok(())
    }

    async fn record_of<Record: VersionedRecord>(
        &self,
        room: &BareJid,
        kind: &'static str,
        account: &BareJid,
    ) -> Result<Option<Record>, RoomAdminError> {
        let store = &self.context()?.store.store;
        let record = store
            .read_data(room, kind, Some(account.as_str()))
            .await?
            .pop();
        Ok(record
            .map(|it| Record::from_record(&it.value))
            .transpose()?)
    }

    async fn stored_subscription(
        &self,
        room: &BareJid,
        account: &BareJid,
    ) -> Result<Subscription, RoomAdminError> {
        let record = self
            .record_of::<FollowerRecord>(room, FollowerRecord::KIND, account)
            .await?;
        Ok(record.and_then(|it| Some((it.nick, EventNodes(it.nodes?)))))
    }

    /// Fails if the room, as it is stored now, refuses one of the requests.
    async fn check_accepted(
        &self,
        room: &BareJid,
        queries: &[Element],
    ) -> Result<(), RoomAdminError> {
        let mut copy = self.read(room).await?;
        let ask = |it: &Element| self.ask_copy(&mut copy, IqType::Set, it.clone()).map(drop);
        queries.iter().try_for_each(ask)
    }

    /// Sends requests in order, and waits until the expected subscriptions are stored.
    async fn change_subscribers(
        &self,
        room: &BareJid,
        queries: Vec<Element>,
        expected: Vec<(BareJid, Subscription)>,
    ) -> Result<(), RoomAdminError> {
        let mut requests = Vec::new();
        for query in &queries {
            let content =
                RoutedPayload::One(operator_request(room, IqType::Set, query.clone())?, None);
            requests.push(RoutedStanzas {
                content,
                permit: None,
            });
        }
        let is_done = async {
            if let Some(passing) = self.context()?.inlet.submit_with_backpressure(requests) {
                passing.await;
            }
            let mut expected = expected.into_iter().peekable();
            let mut polls = 0;
            while let Some((account, subscription)) = expected.peek() {
                if self.stored_subscription(room, account).await? == *subscription {
                    expected.next();
                    continue;
                }
                sleep(POLL_INTERVAL).await;
                polls += 1;
                // Another request may have come first, so that the room has refused this one.
                if polls % POLLS_PER_CHECK == 0 {
                    self.check_accepted(room, &queries).await?;
                }
            }
            Ok(())
        };
        timeout(REQUEST_TIMEOUT, is_done)
            .await
            .map_err(|_| RoomAdminError::TimedOut)?
    }
}

fn subscribe_query(account: &BareJid, nick: &str, nodes: &[String]) -> Element {
    let query = Element::new("subscribe", MUCSUB)
        .with_attribute("jid", account.to_string())
        .with_attribute("nick", nick.to_owned());
    let event = |node: &String| Element::new("event", MUCSUB).with_attribute("node", node.clone());
    nodes.iter().map(event).fold(query, Element::with_child)
}
