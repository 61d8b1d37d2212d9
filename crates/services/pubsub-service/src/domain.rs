//! The state machine of one pubsub domain. Its pubsub nodes are in memory, and their items are in the store.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::ready;
use rookery_delivery::{RoutedPayload, RoutedStanzas, ServiceStanza};
use rookery_homes::{
    ServiceOutput, ServiceStateMachine, ServiceUsageState, StoreFuture, StoredServiceState,
};
use rookery_pubsub::{
    EmptyPepOwnerRoster, NODES, OWNER, PUBSUB, ParsedPubsubOwnerRequest, ParsedPubsubRequest,
    PubsubAction, PubsubChangeResult, PubsubItemQuery, PubsubNodeChange, PubsubNodeMap,
    PubsubNotification, PubsubRequestProcessor, PubsubRequester, PubsubServiceKind,
};
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{BareJid, Condition, IqType, Jid, Stanza, StanzaError, StanzaType, ns};
use rookery_storage::records::{self, QuotaLimitedRecordStore};
use rookery_storage::{FencedStoreWriter, StoreError, removal};
use rookery_xml::Element;

use crate::removal::AccountErasure;
use crate::{MAX_BYTES, PubsubSharedState};

/// The loaded state of a pubsub domain that this cluster node is responsible for.
pub(crate) struct LoadedPubsubDomain {
    shared: Arc<PubsubSharedState>,
    handle: FencedStoreWriter,
    records: QuotaLimitedRecordStore,
    nodes: PubsubNodeMap,
    /// Whether the domain has been created in the store.
    is_stored: bool,
    /// Number of requests handled so far. It is part of generated item, node and message ids, to
    /// make them unique.
    count: u64,
}

/// What a pubsub domain must do in response to one stanza.
pub(crate) enum PubsubDomainAction {
    /// Reply without using the store: send this result payload and these notifications, or this error.
    Answer(Result<(Option<Element>, Vec<PubsubNotification>), StanzaError>),
    Read(Box<PubsubItemQuery>),
    Change(Box<PubsubNodeChange>),
    /// Erase the items, affiliations and subscriptions of these deleted accounts, each up to a time.
    RemoveAccounts(Vec<(BareJid, u64)>),
}

/// The result of a store operation for a pubsub request.
pub(crate) enum PubsubStoreResult {
    Read(Option<Element>),
    Changed(PubsubChangeResult),
    /// The request was refused without a store failure, and nothing changed.
    Refused(StanzaError),
    AccountsRemoved(AccountErasure),
}

// === impl PubsubDomainAction ===

impl PubsubDomainAction {
    const NOTHING: Self = Self::Answer(Ok((None, Vec::new())));
}

impl rookery_homes::ActorInputOutcome for PubsubDomainAction {
    fn has_writes(&self) -> bool {
        !matches!(self, Self::Answer(_))
    }

    fn only_appends(&self) -> bool {
        !self.has_writes()
    }

    fn ends_batch(&self) -> bool {
        self.has_writes()
    }

    fn sends(&self) -> bool {
        true
    }
}

// === impl LoadedPubsubDomain ===

impl LoadedPubsubDomain {
    fn evaluate_stanza(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
    ) -> Result<PubsubAction, StanzaError> {
        match stanza.kind {
            StanzaType::Message(_) if !stanza.is_error() => {
                // XEP-0060 §8.6: an owner answers a subscription request.
                let form = stanza.child("x", ns::DATA_FORMS).ok().flatten();
                let work = form.as_ref().and_then(DataForm::parse).and_then(|form| {
                    self.with_engine(from, |it, requester| Ok(it.approval(&form, requester)))
                        .ok()?
                });
                work.ok_or_else(|| Condition::ServiceUnavailable.into())
            }
            StanzaType::Iq(kind @ (IqType::Get | IqType::Set)) => {
                let children = stanza.children().map_err(|_| Condition::BadRequest)?;
                let [payload] = children.as_slice() else {
                    return Err(Condition::BadRequest.into());
                };
                self.request(kind == IqType::Get, payload, from)
            }
            _ => Ok(PubsubAction::Answer(None)),
        }
    }

    fn request(
        &mut self,
        is_get: bool,
        payload: &Element,
        from: &Jid,
    ) -> Result<PubsubAction, StanzaError> {
        Ok(match (payload.name(), payload.namespace()) {
            ("pubsub", PUBSUB) => {
                let request = ParsedPubsubRequest::parse(is_get, payload)?;
                let action = self.with_engine(from, |service, requester| {
                    service.handle(request, requester)
                })?;
                if let PubsubAction::Change(change) = &action
                    && self.nodes.get(change.name()).is_none()
                    && (self.shared).is_reserved(self.handle.entity(), change.name(), from)
                {
                    return Err(Condition::Forbidden.into());
                }
                action
            }
            ("pubsub", OWNER) => {
                let request = ParsedPubsubOwnerRequest::parse(is_get, payload)?;
                self.with_engine(from, |service, requester| {
                    service.handle_owner(request, requester)
                })?
            }
            ("query", ns::DISCO_INFO) if is_get => self
                .with_engine(from, |service, requester| {
                    service.describe(payload.attribute("node"), requester)
                })?,
            ("query", ns::DISCO_ITEMS) if is_get => {
                self.with_engine(from, |service, requester| service.list(payload, requester))?
            }
            ("ping", ns::PING) if is_get => PubsubAction::Answer(None),
            _ => return Err(Condition::ServiceUnavailable.into()),
        })
    }

    fn with_engine<T>(
        &mut self,
        from: &Jid,
        decide: impl FnOnce(PubsubRequestProcessor<'_>, &PubsubRequester<'_>) -> Result<T, StanzaError>,
    ) -> Result<T, StanzaError> {
        self.count += 1;
        let now = self.shared.clock.unix_millis();
        let fresh = format!("{now:x}-{:x}", self.count);
        let requester = PubsubRequester {
            jid: from,
            is_account: from.as_str() == self.handle.entity().as_str(),
            may_create: self.shared.may_create(from, self.handle.entity().domain()),
        };
        let service = PubsubRequestProcessor {
            address: self.handle.entity(),
            profile: PubsubServiceKind::Shared,
            nodes: &self.nodes,
            contacts: &EmptyPepOwnerRoster,
            limits: &self.shared.limits(),
            now,
            id_prefix: &fresh,
        };
        decide(service, &requester)
    }

    fn remove_accounts(&self, accounts: Vec<(BareJid, u64)>) -> StoreFuture<PubsubStoreResult> {
        let mut erasure = AccountErasure {
            shared: Arc::clone(&self.shared),
            handle: self.handle.clone(),
            nodes: self.nodes.clone(),
            notices: Vec::new(),
        };
        Box::pin(async move {
            for (account, until) in &accounts {
                erasure.erase(account, *until).await?;
            }
            Ok(PubsubStoreResult::AccountsRemoved(erasure))
        })
    }

    fn change(&self, change: PubsubNodeChange) -> StoreFuture<PubsubStoreResult> {
        let (handle, records) = (self.handle.clone(), self.records.clone());
        let is_stored = self.is_stored;
        Box::pin(async move {
            let (writes, changed) = match change.prepare(&records).await {
                Ok(prepared) => prepared,
                Err(error) => return Ok(PubsubStoreResult::Refused(error)),
            };
            if !is_stored {
                handle.create().await?;
            }
            let written =
                records::outcome_to_stanza_result(handle.update(writes, MAX_BYTES).await?);
            Ok(written.map_or_else(PubsubStoreResult::Refused, |()| {
                PubsubStoreResult::Changed(changed)
            }))
        })
    }
}

impl ServiceStateMachine for LoadedPubsubDomain {
    type Service = PubsubSharedState;
    type Event = Infallible;
    type Step = PubsubDomainAction;
    type Written = PubsubStoreResult;

    const KIND: rookery_storage::StoredEntityKind = rookery_storage::StoredEntityKind::PubSub;
    const RECORDS: &'static [&'static str] = &[NODES, removal::REMOVED_CONTACT_KIND];
    const MAX_QUEUED: usize = 4096;

    fn open(
        shared: Arc<PubsubSharedState>,
        opened: StoredServiceState,
    ) -> StoreFuture<(Self, Vec<PubsubDomainAction>)> {
        let open = || {
            let records = shared.running()?.records.clone();
            let is_stored = opened.state.is_some();
            let data = opened.state.unwrap_or_default().data.into_iter();
            let (nodes, removed): (Vec<_>, Vec<_>) = data.partition(|it| it.kind == NODES);
            let domain = Self {
                nodes: PubsubNodeMap::read(&nodes)?,
                shared,
                handle: opened.handle,
                records,
                is_stored,
                count: 0,
            };
            // Erase the accounts that were deleted while this domain was not loaded.
            let removed = removed.iter().filter_map(|it| {
                Some((
                    BareJid::parse(&it.name).ok()?,
                    removal::erases_until(&it.value),
                ))
            });
            let removed: Vec<_> = removed.collect();
            let steps =
                (!removed.is_empty()).then_some(PubsubDomainAction::RemoveAccounts(removed));
            Ok((domain, steps.into_iter().collect()))
        };
        ready(open()).boxed()
    }

    fn handle(&mut self, arrived: &ServiceStanza) -> PubsubDomainAction {
        let Some(from) = &arrived.stanza.from else {
            return PubsubDomainAction::Answer(Err(Condition::BadRequest.into()));
        };
        if let Some(account) = removed_account(&arrived.stanza, from)
            && self.shared.hosts.contains(account.domain())
        {
            return PubsubDomainAction::RemoveAccounts(vec![(account, u64::MAX)]);
        }
        match self.evaluate_stanza(&arrived.stanza, from) {
            Ok(PubsubAction::Answer(payload)) => {
                PubsubDomainAction::Answer(Ok((payload, Vec::new())))
            }
            Ok(PubsubAction::Read(reading)) => PubsubDomainAction::Read(Box::from(reading)),
            Ok(PubsubAction::Change(change)) => PubsubDomainAction::Change(change),
            Err(error) => PubsubDomainAction::Answer(Err(error)),
        }
    }

    fn handle_event(&mut self, event: Infallible) -> Vec<PubsubDomainAction> {
        match event {}
    }

    /// Reloads the domain after a cluster membership change, because another node may have owned and changed it in the
    /// meantime.
    fn nodes_changed(&mut self, output: &mut ServiceOutput<Self>) {
        output.is_stale = true;
    }

    /// Performs the store read or write that a pubsub request needs. `steps` holds at most one such request, because
    /// the actor ends a batch of requests at the first one that needs the store.
    fn write(&mut self, steps: Vec<&mut PubsubDomainAction>) -> StoreFuture<PubsubStoreResult> {
        let records = self.records.clone();
        match steps
            .into_iter()
            .next()
            .map(|it| std::mem::replace(it, PubsubDomainAction::NOTHING))
        {
            Some(PubsubDomainAction::Change(change)) => self.change(*change),
            Some(PubsubDomainAction::Read(reading)) => Box::pin(async move {
                let read = reading.perform(&records).await;
                Ok(read.map_or_else(PubsubStoreResult::Refused, PubsubStoreResult::Read))
            }),
            Some(PubsubDomainAction::RemoveAccounts(accounts)) => self.remove_accounts(accounts),
            Some(PubsubDomainAction::Answer(_)) | None => {
                ready(Ok(PubsubStoreResult::Read(None))).boxed()
            }
        }
    }

    fn written(&mut self, steps: Vec<&mut PubsubDomainAction>, written: PubsubStoreResult) {
        let answer = match written {
            PubsubStoreResult::Read(payload) => Ok((payload, Vec::new())),
            PubsubStoreResult::Changed(changed) => {
                self.is_stored = true;
                self.nodes.put(&changed.name, changed.node);
                Ok((changed.answer, changed.notices))
            }
            PubsubStoreResult::Refused(error) => Err(error),
            PubsubStoreResult::AccountsRemoved(erasure) => {
                self.nodes = erasure.nodes;
                Ok((None, erasure.notices))
            }
        };
        if let Some(step) = steps.into_iter().next() {
            *step = PubsubDomainAction::Answer(answer);
        }
    }

    fn perform(
        &mut self,
        step: PubsubDomainAction,
        cause: Option<&ServiceStanza>,
        output: &mut ServiceOutput<Self>,
    ) {
        match (step, cause) {
            (PubsubDomainAction::Answer(answer), Some(cause)) => {
                reply(&self.shared, cause, answer, output);
            }
            (PubsubDomainAction::Answer(Ok((_, notices))), None) => {
                output
                    .stanzas
                    .extend(notices.into_iter().map(|it| RoutedStanzas {
                        content: RoutedPayload::Many(it.stanza, it.to),
                        permit: None,
                    }));
            }
            _ => {}
        }
    }

    /// Bounces a stanza after a store failure, and never retries it. That is safe even for the
    /// internal stanza that reports an account deletion: the deletion is also in the store, and is
    /// applied when the domain is next loaded.
    fn refuse(
        shared: &PubsubSharedState,
        arrived: ServiceStanza,
        error: &StoreError,
        output: &mut ServiceOutput<Self>,
    ) -> Option<ServiceStanza> {
        reply(
            shared,
            &arrived,
            Err(records::to_stanza_error(error)),
            output,
        );
        None
    }

    fn usage(&self) -> ServiceUsageState {
        if self.is_stored {
            ServiceUsageState::InUse
        } else {
            ServiceUsageState::Missing
        }
    }
}

/// Returns the deleted account if `stanza` is the internal stanza by which a local host reports an
/// account deletion.
fn removed_account(stanza: &Stanza, from: &Jid) -> Option<BareJid> {
    let is_presence = matches!(stanza.kind, StanzaType::Presence(_));
    let item = is_presence.then(|| stanza.child("item", ns::ROSTER))?;
    let account = BareJid::parse(item.ok()??.attribute("jid")?).ok()?;
    (account.domain() == from.as_str() && account.local().is_some()).then_some(account)
}

/// Sends the reply to a stanza, and the notifications.
fn reply(
    shared: &PubsubSharedState,
    cause: &ServiceStanza,
    answer: Result<(Option<Element>, Vec<PubsubNotification>), StanzaError>,
    output: &mut ServiceOutput<LoadedPubsubDomain>,
) {
    let ServiceStanza { stanza, permit, .. } = cause;
    let (reply, notices) = match answer {
        Ok((payload, notices)) => {
            let reply = stanza.is_request().then(|| stanza.result_reply(payload));
            (reply, notices)
        }
        Err(error) => {
            if let Condition::ResourceConstraint | Condition::InternalServerError = error.condition
            {
                shared.failed.increment();
            }
            (stanza.error_reply(&error), Vec::new())
        }
    };
    let recipients = || notices.iter().map(|notice| notice.to.len()).sum();
    let traced = permit.as_ref();
    let traced = traced.and_then(|it| it.fan_out("pubsub.fan_out", recipients));
    let permit = traced.or_else(|| permit.clone());
    let reply = reply.map(|reply| RoutedPayload::One(reply, None));
    let notices = notices.into_iter();
    let notices = notices.map(|it| RoutedPayload::Many(it.stanza, it.to));
    let routed = reply
        .into_iter()
        .chain(notices)
        .map(|content| RoutedStanzas {
            content,
            permit: permit.clone(),
        });
    output.stanzas.extend(routed);
}
