//! A pubsub domain as an [`Entity`]: its nodes are in memory, and their items in the store.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::ready;
use rookery_delivery::{Routed, ServiceStanza, Stanzas};
use rookery_homes::{Entity, OpenedEntity, Output, StoreFuture, Usage};
use rookery_pubsub::{
    Change, ChangeResult, Create, ItemRead, NODES, NoContacts, NodeLimits, Nodes, Notice, OWNER,
    OwnerRequest, PUBSUB, Profile, Request, Requester, Service, Work,
};
use rookery_stanza::payload::data_form::Form;
use rookery_stanza::{BareJid, Condition, IqType, Jid, Kind, Stanza, StanzaError, ns};
use rookery_storage::records::{self, AccountRecords};
use rookery_storage::{DataWrite, Handle, StoreError, removal};
use rookery_xml::Element;

use crate::{MAX_BYTES, SharedState};

/// Maximum number of affiliations, and of subscriptions, per pubsub node.
const MAX_ADDRESSES: usize = 100_000;

/// The loaded state of a pubsub domain that this cluster node is responsible for.
pub(crate) struct Domain {
    shared: Arc<SharedState>,
    handle: Handle,
    records: AccountRecords,
    nodes: Nodes,
    /// Whether the domain has been created in the store.
    is_stored: bool,
    /// Number of requests so far, from which ids are derived.
    count: u64,
}

/// What a pubsub domain must do in response to one stanza.
pub(crate) enum Step {
    /// The payload of the reply and the notifications, or an error.
    Answer(Result<(Option<Element>, Vec<Notice>), StanzaError>),
    Read(Box<ItemRead>),
    Change(Box<Change>),
    /// Writes that remove deleted accounts from the nodes.
    Forget(Vec<DataWrite>),
}

/// The result of a store operation for a pubsub request.
pub(crate) enum JobResult {
    Read(Option<Element>),
    Changed(ChangeResult),
    /// The request was refused without a store failure, and nothing changed.
    Refused(StanzaError),
    Forgotten,
}

// === impl Step ===

impl Step {
    const NOTHING: Self = Self::Answer(Ok((None, Vec::new())));
}

impl rookery_homes::Step for Step {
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

// === impl Domain ===

impl Domain {
    fn work(&mut self, stanza: &Stanza, from: &Jid) -> Result<Work, StanzaError> {
        match stanza.kind {
            Kind::Message(_) if !stanza.is_error() => {
                // XEP-0060 §8.6: an owner answers a subscription request.
                let form = stanza.child("x", ns::DATA_FORMS).ok().flatten();
                let work = form.as_ref().and_then(Form::parse).and_then(|form| {
                    self.decide(from, |it, requester| Ok(it.approval(&form, requester)))
                        .ok()?
                });
                work.ok_or_else(|| Condition::ServiceUnavailable.into())
            }
            Kind::Iq(kind @ (IqType::Get | IqType::Set)) => {
                let children = stanza.children().map_err(|_| Condition::BadRequest)?;
                let [payload] = children.as_slice() else {
                    return Err(Condition::BadRequest.into());
                };
                self.request(kind == IqType::Get, payload, from)
            }
            _ => Ok(Work::Answer(None)),
        }
    }

    fn request(
        &mut self,
        is_get: bool,
        payload: &Element,
        from: &Jid,
    ) -> Result<Work, StanzaError> {
        Ok(match (payload.name(), payload.namespace()) {
            ("pubsub", PUBSUB) => {
                let request = Request::parse(is_get, payload)?;
                self.decide(from, |service, requester| {
                    service.handle(request, requester)
                })?
            }
            ("pubsub", OWNER) => {
                let request = OwnerRequest::parse(is_get, payload)?;
                self.decide(from, |service, requester| {
                    service.handle_owner(request, requester)
                })?
            }
            ("query", ns::DISCO_INFO) if is_get => self.decide(from, |service, requester| {
                service.describe(payload.attribute("node"), requester)
            })?,
            ("query", ns::DISCO_ITEMS) if is_get => {
                self.decide(from, |service, requester| service.list(payload, requester))?
            }
            ("ping", ns::PING) if is_get => Work::Answer(None),
            _ => return Err(Condition::ServiceUnavailable.into()),
        })
    }

    fn decide<T>(
        &mut self,
        from: &Jid,
        decide: impl FnOnce(Service<'_>, &Requester<'_>) -> Result<T, StanzaError>,
    ) -> Result<T, StanzaError> {
        self.count += 1;
        let now = self.shared.clock.unix_millis();
        let fresh = format!("{now:x}-{:x}", self.count);
        let config = self.shared.config.get();
        let creates = config.create == Create::Accounts;
        let requester = Requester {
            jid: from,
            is_account: false,
            creates: creates && self.shared.hosts.contains(from.domain()),
        };
        let service = Service {
            address: self.handle.entity(),
            profile: Profile::Shared,
            nodes: &self.nodes,
            contacts: &NoContacts,
            most: &NodeLimits {
                items: config.max_items,
                item_bytes: config.max_item_bytes,
                nodes: config.max_nodes,
                people: MAX_ADDRESSES,
            },
            now,
            fresh: &fresh,
        };
        decide(service, &requester)
    }

    /// Removes a deleted account from all nodes, so that the next owner of its name inherits nothing.
    fn forget(&mut self, account: &BareJid) -> Vec<DataWrite> {
        let mut writes = self.nodes.forget(account);
        let (kind, name) = (removal::REMOVED, account.to_string());
        writes.push(DataWrite::Remove { kind, name });
        writes
    }

    fn change(&self, change: Change) -> StoreFuture<JobResult> {
        let (handle, records) = (self.handle.clone(), self.records.clone());
        let is_stored = self.is_stored;
        Box::pin(async move {
            let (writes, changed) = match change.prepare(&records).await {
                Ok(prepared) => prepared,
                Err(error) => return Ok(JobResult::Refused(error)),
            };
            if !is_stored {
                handle.create().await?;
            }
            let written = records::answer(handle.update(writes, MAX_BYTES).await?);
            Ok(written.map_or_else(JobResult::Refused, |()| JobResult::Changed(changed)))
        })
    }
}

impl Entity for Domain {
    type Service = SharedState;
    type Event = Infallible;
    type Step = Step;
    type Written = JobResult;

    const KIND: rookery_storage::Entity = rookery_storage::Entity::PubSub;
    const RECORDS: &'static [&'static str] = &[NODES, removal::REMOVED];
    const MAX_QUEUED: usize = 4096;

    fn open(shared: Arc<SharedState>, opened: OpenedEntity) -> StoreFuture<(Self, Vec<Step>)> {
        let open = || {
            let stopped = || StoreError::Unavailable("the node is not running".to_owned());
            let records = shared.running.get().ok_or_else(stopped)?.records.clone();
            let is_stored = opened.state.is_some();
            let data = opened.state.unwrap_or_default().data.into_iter();
            let (nodes, removed): (Vec<_>, Vec<_>) = data.partition(|it| it.kind == NODES);
            let mut domain = Self {
                nodes: Nodes::read(&nodes)?,
                shared,
                handle: opened.handle,
                records,
                is_stored,
                count: 0,
            };
            // Clean up after accounts that were deleted while the domain was not loaded on any node.
            let removed = removed
                .iter()
                .filter_map(|it| BareJid::parse(&it.name).ok());
            let writes: Vec<_> = removed.flat_map(|it| domain.forget(&it)).collect();
            let steps = (!writes.is_empty()).then_some(Step::Forget(writes));
            Ok((domain, steps.into_iter().collect()))
        };
        ready(open()).boxed()
    }

    fn handle(&mut self, arrived: &ServiceStanza) -> Step {
        let Some(from) = &arrived.stanza.from else {
            return Step::Answer(Err(Condition::BadRequest.into()));
        };
        if let Some(account) = removed_account(&arrived.stanza, from) {
            return Step::Forget(self.forget(&account));
        }
        match self.work(&arrived.stanza, from) {
            Ok(Work::Answer(payload)) => Step::Answer(Ok((payload, Vec::new()))),
            Ok(Work::Read(reading)) => Step::Read(Box::from(reading)),
            Ok(Work::Change(change)) => Step::Change(change),
            Err(error) => Step::Answer(Err(error)),
        }
    }

    fn handle_event(&mut self, event: Infallible) -> Vec<Step> {
        match event {}
    }

    /// Reloads the domain after a cluster membership change, because another node may have owned and changed it in the
    /// meantime.
    fn nodes_changed(&mut self, output: &mut Output<Self>) {
        output.is_stale = true;
    }

    /// Runs the store operation of a batch. A step that needs the store ends its batch, so there is at most one.
    fn write(&mut self, steps: Vec<&mut Step>) -> StoreFuture<JobResult> {
        let (handle, records) = (self.handle.clone(), self.records.clone());
        match steps
            .into_iter()
            .next()
            .map(|it| std::mem::replace(it, Step::NOTHING))
        {
            Some(Step::Change(change)) => self.change(*change),
            Some(Step::Read(reading)) => Box::pin(async move {
                let read = reading.perform(&records).await;
                Ok(read.map_or_else(JobResult::Refused, JobResult::Read))
            }),
            Some(Step::Forget(writes)) => Box::pin(async move {
                let written = handle.update(writes, u64::MAX).await;
                written.map(|_| JobResult::Forgotten)
            }),
            Some(Step::Answer(_)) | None => ready(Ok(JobResult::Forgotten)).boxed(),
        }
    }

    fn written(&mut self, steps: Vec<&mut Step>, written: JobResult) {
        let answer = match written {
            JobResult::Read(payload) => Ok((payload, Vec::new())),
            JobResult::Changed(changed) => {
                self.is_stored = true;
                self.nodes.put(&changed.name, changed.node);
                Ok((changed.answer, changed.notices))
            }
            JobResult::Refused(error) => Err(error),
            JobResult::Forgotten => return,
        };
        if let Some(step) = steps.into_iter().next() {
            *step = Step::Answer(answer);
        }
    }

    fn perform(&mut self, step: Step, cause: Option<&ServiceStanza>, output: &mut Output<Self>) {
        if let (Step::Answer(answer), Some(cause)) = (step, cause) {
            reply(&self.shared, cause, answer, output);
        }
    }

    /// Bounces a stanza after a store failure. Dropping an account deletion notice is safe, because the deletion is
    /// also recorded in the store and applied on the next load.
    fn refuse(
        shared: &SharedState,
        arrived: ServiceStanza,
        error: &StoreError,
        output: &mut Output<Self>,
    ) -> Option<ServiceStanza> {
        reply(shared, &arrived, Err(records::refusal(error)), output);
        None
    }

    fn usage(&self) -> Usage {
        if self.is_stored {
            Usage::InUse
        } else {
            Usage::Missing
        }
    }
}

/// The deleted account, if this stanza is a host's notice of an account deletion.
fn removed_account(stanza: &Stanza, from: &Jid) -> Option<BareJid> {
    let is_presence = matches!(stanza.kind, Kind::Presence(_));
    let item = is_presence.then(|| stanza.child("item", ns::ROSTER))?;
    let account = BareJid::parse(item.ok()??.attribute("jid")?).ok()?;
    (account.domain() == from.as_str() && account.local().is_some()).then_some(account)
}

/// Sends the reply to a stanza, and the notifications.
fn reply(
    shared: &SharedState,
    cause: &ServiceStanza,
    answer: Result<(Option<Element>, Vec<Notice>), StanzaError>,
    output: &mut Output<Domain>,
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
    let reply = reply.map(|reply| Stanzas::One(reply, None));
    let notices = notices.into_iter();
    let notices = notices.map(|it| Stanzas::Many(it.stanza, it.to));
    let routed = reply.into_iter().chain(notices).map(|content| Routed {
        content,
        permit: permit.clone(),
    });
    output.stanzas.extend(routed);
}
