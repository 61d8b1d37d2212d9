//! The home of a domain: it reads which nodes there are, and handles what comes, one after the other.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rookery_delivery::{ForService, Routed, Stanzas};
use rookery_stanza::payload::data_form::Form;
use rookery_stanza::{BareJid, Condition, IqType, Jid, Kind, Stanza, StanzaError, ns};
use rookery_storage::message_log::Opened;
use rookery_storage::records::{as_home, refusal};
use rookery_storage::{Credentials, StoreError, removal};
use rookery_xml::Element;
use tokio::sync::mpsc;

use super::{PEOPLE, Shared, World};
use crate::access::{Asker, Strangers};
use crate::config::{Create, Most};
use crate::configuration::Profile;
use crate::engine::{Service, Work};
use crate::event::Notice;
use crate::nodes::Nodes;
use crate::request::{OwnerRequest, Request};
use crate::{NODES, OWNER, PUBSUB};

/// A domain that is served here.
pub(super) struct Home {
    domain: BareJid,
    shared: Arc<Shared>,
    /// The nodes of the domain, once they are read.
    nodes: Option<Nodes>,
    /// The epoch in which they were read, and the count of membership changes then.
    epoch: u64,
    membership: u64,
    /// How many requests there were: ids are made from it.
    count: u64,
}

/// The payload of an answer, and what is told to others then.
type Answer = (Option<Element>, Vec<Notice>);

// === impl Home ===

impl Home {
    pub(super) fn new(domain: BareJid, shared: Arc<Shared>) -> Self {
        Self {
            domain,
            shared,
            nodes: None,
            epoch: 0,
            membership: 0,
            count: 0,
        }
    }

    pub(super) async fn run(mut self, mut waiting: mpsc::Receiver<ForService>) {
        let shared = Arc::clone(&self.shared);
        let Some(world) = shared.running.get() else {
            return;
        };
        while let Some(arrived) = waiting.recv().await {
            let mut count = 1;
            if let Some(unstarted) = self.handle(arrived, world).await {
                self.nodes = None;
                let later = std::iter::from_fn(|| waiting.try_recv().ok());
                let batch: Vec<_> = [unstarted].into_iter().chain(later).collect();
                count = batch.len();
                world.inlet.not_owner(batch);
            }
            shared.unhandled.fetch_sub(count, Ordering::AcqRel);
        }
    }

    fn is_elsewhere(&self, world: &World) -> bool {
        let nodes = world.nodes.as_ref();
        nodes.is_some_and(|nodes| nodes.home(&self.domain).is_some())
    }

    /// The same, also if a later home has fenced this one before the routing table of this node says so.
    async fn has_moved(&self, world: &World) -> bool {
        let is_fenced = async {
            let opened = world.log.open(&self.domain, self.epoch).await;
            matches!(opened, Ok(Opened::Fenced { .. }))
        };
        self.is_elsewhere(world) || self.epoch > 0 && is_fenced.await
    }

    /// Handles a stanza, and sends what comes of it. Gives it back if the home has moved.
    async fn handle(&mut self, arrived: ForService, world: &World) -> Option<ForService> {
        if self.is_elsewhere(world) {
            return Some(arrived);
        }
        let handled = match self.open(world).await {
            Ok(()) => {
                let (domain, epoch) = (self.domain.clone(), self.epoch);
                as_home(domain, epoch, Box::pin(self.answer(&arrived.stanza, world))).await
            }
            Err(error) => {
                tracing::warn!(domain = %self.domain, %error, "the nodes of a domain cannot be read");
                Err(refusal(&error))
            }
        };
        // The store has refused the home, which forgets its nodes then.
        if handled.is_err() && self.nodes.is_none() && self.has_moved(world).await {
            return Some(arrived);
        }
        self.reply(arrived, handled, world).await;
        None
    }

    /// Sends the answer to a stanza, and the notifications.
    async fn reply(
        &self,
        arrived: ForService,
        handled: Result<Answer, StanzaError>,
        world: &World,
    ) {
        let ForService { stanza, permit, .. } = arrived;
        if let Err(error) = &handled
            && matches!(
                error.condition,
                Condition::ResourceConstraint | Condition::InternalServerError
            )
        {
            self.shared.failed.increment();
        }
        let is_request = stanza.is_request();
        let (reply, notices) = match handled {
            Ok((payload, notices)) => {
                let reply = is_request.then(|| stanza.result_reply(payload));
                (reply, notices)
            }
            Err(error) => (stanza.error_reply(&error), Vec::new()),
        };
        let recipients = || notices.iter().map(|notice| notice.to.len()).sum();
        let traced = permit.as_ref();
        let traced = traced.and_then(|it| it.fan_out("pubsub.fan_out", recipients));
        let permit = traced.or(permit);
        let reply = reply.map(|reply| Stanzas::One(reply, None));
        let notices = notices
            .into_iter()
            .map(|it| Stanzas::Many(it.stanza, it.to));
        let routed = reply.into_iter().chain(notices).map(|content| Routed {
            content,
            permit: permit.clone(),
        });
        if let Some(passed) = world.inlet.pass(routed.collect()) {
            passed.await;
        }
        world.inlet.written(stanza.kind);
    }

    /// Fences earlier homes and reads the nodes, unless this home has done so since the members of the cluster changed.
    async fn open(&mut self, world: &World) -> Result<(), StoreError> {
        let membership = self.shared.memberships.load(Ordering::Acquire);
        if self.nodes.is_some() && self.membership == membership {
            return Ok(());
        }
        (self.nodes, self.membership) = (None, membership);
        if let Some(nodes) = &world.nodes {
            let moved = || StoreError::Unavailable("its home is on another node".to_owned());
            self.epoch = nodes.epoch(&self.domain).ok_or_else(moved)?;
            if let Opened::Fenced { .. } = world.log.open(&self.domain, self.epoch).await? {
                return Err(moved());
            }
        }
        let (domain, epoch) = (self.domain.clone(), self.epoch);
        as_home(domain, epoch, Box::pin(self.load(world))).await
    }

    async fn load(&mut self, world: &World) -> Result<(), StoreError> {
        let found = world.store.read_data(&self.domain, NODES, None).await?;
        let mut nodes = Nodes::read(&found)?;
        // Accounts that were removed while nobody asked for anything here.
        let removed = world
            .store
            .read_data(&self.domain, removal::REMOVED, None)
            .await?;
        for account in removed {
            if let Ok(account) = BareJid::parse(&account.name) {
                self.forget(&mut nodes, &account, world).await?;
            }
        }
        self.nodes = Some(nodes);
        Ok(())
    }

    /// Whoever gets the name of a removed account next is a stranger.
    async fn forget(
        &self,
        nodes: &mut Nodes,
        account: &BareJid,
        world: &World,
    ) -> Result<(), StoreError> {
        let mut writes = nodes.forget(account);
        writes.push(crate::store::remove(removal::REMOVED, account.as_str()));
        let written = world.records.write(self.domain.clone(), writes).await;
        written.map_err(|error| StoreError::Unavailable(error.condition.as_str().to_owned()))
    }

    async fn answer(&mut self, stanza: &Stanza, world: &World) -> Result<Answer, StanzaError> {
        let Some(from) = &stanza.from else {
            return Err(Condition::BadRequest.into());
        };
        match stanza.kind {
            Kind::Message(_) if stanza.is_error() => Ok((None, Vec::new())),
            Kind::Message(_) => self.approve(stanza, from, world).await,
            Kind::Presence(_) => {
                self.note_removal(stanza, from, world).await;
                Ok((None, Vec::new()))
            }
            Kind::Iq(kind @ (IqType::Get | IqType::Set)) => {
                let children = stanza.children().map_err(|_| Condition::BadRequest)?;
                let [payload] = children.as_slice() else {
                    return Err(Condition::BadRequest.into());
                };
                self.request(kind == IqType::Get, payload, from, world)
                    .await
            }
            Kind::Iq(_) => Ok((None, Vec::new())),
        }
    }

    /// A host says that one of its accounts is removed.
    async fn note_removal(&mut self, stanza: &Stanza, from: &Jid, world: &World) {
        let item = stanza.child("item", ns::ROSTER).ok().flatten();
        let account = item.and_then(|item| BareJid::parse(item.attribute("jid")?).ok());
        let is_host = |it: &BareJid| it.domain() == from.as_str() && it.local().is_some();
        let Some(mut nodes) = self.nodes.take() else {
            return;
        };
        if let Some(account) = account.filter(is_host)
            && let Err(error) = self.forget(&mut nodes, &account, world).await
        {
            // It is read again, with the note that the account is removed.
            tracing::warn!(domain = %self.domain, %error, "a removed account is forgotten later");
            return;
        }
        self.nodes = Some(nodes);
    }

    /// §8.6: an owner answers whether somebody may subscribe.
    async fn approve(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        world: &World,
    ) -> Result<Answer, StanzaError> {
        let form = stanza.child("x", ns::DATA_FORMS).ok().flatten();
        let form = form.as_ref().and_then(Form::parse);
        let work = form.and_then(|form| {
            self.decide(from, |it, asker| Ok(it.approval(&form, asker)))
                .ok()?
        });
        match work {
            Some(work) => self.perform(work, world).await,
            None => Err(Condition::ServiceUnavailable.into()),
        }
    }

    async fn request(
        &mut self,
        is_get: bool,
        payload: &Element,
        from: &Jid,
        world: &World,
    ) -> Result<Answer, StanzaError> {
        let work = match (payload.name(), payload.namespace()) {
            ("pubsub", PUBSUB) => {
                let request = Request::parse(is_get, payload)?;
                self.decide(from, |service, asker| service.handle(request, asker))?
            }
            ("pubsub", OWNER) => {
                let request = OwnerRequest::parse(is_get, payload)?;
                self.decide(from, |service, asker| service.handle_owner(request, asker))?
            }
            ("query", ns::DISCO_INFO) if is_get => self.decide(from, |service, asker| {
                service.describe(payload.attribute("node"), asker)
            })?,
            ("query", ns::DISCO_ITEMS) if is_get => {
                self.decide(from, |service, asker| service.list(payload, asker))?
            }
            ("ping", ns::PING) if is_get => Work::Answer(None),
            _ => return Err(Condition::ServiceUnavailable.into()),
        };
        self.perform(work, world).await
    }

    fn decide<T>(
        &mut self,
        from: &Jid,
        decide: impl FnOnce(Service<'_>, &Asker<'_>) -> Result<T, StanzaError>,
    ) -> Result<T, StanzaError> {
        self.count += 1;
        let now = self.shared.clock.unix_millis();
        let fresh = format!("{now:x}-{:x}", self.count);
        let Some(nodes) = &self.nodes else {
            return Err(Condition::ResourceConstraint.into());
        };
        let config = self.shared.config.get();
        let creates = config.create == Create::Accounts;
        let asker = Asker {
            jid: from,
            is_account: false,
            creates: creates && self.shared.hosts.contains(from.domain()),
        };
        let service = Service {
            address: &self.domain,
            profile: Profile::Shared,
            nodes,
            contacts: &Strangers,
            most: &Most {
                items: config.max_items,
                item_bytes: config.max_item_bytes,
                nodes: config.max_nodes,
                people: PEOPLE,
            },
            now,
            fresh: &fresh,
        };
        decide(service, &asker)
    }

    async fn perform(&mut self, work: Work, world: &World) -> Result<Answer, StanzaError> {
        let change = match work {
            Work::Answer(payload) => return Ok((payload, Vec::new())),
            Work::Read(reading) => {
                return Ok((reading.perform(&world.records).await?, Vec::new()));
            }
            Work::Change(change) => change,
        };
        let Some(mut nodes) = self.nodes.take() else {
            return Err(Condition::ResourceConstraint.into());
        };
        if nodes.is_empty() {
            // The domain is stored as an account without a password.
            let domain = vec![(self.domain.clone(), Credentials::default())];
            let made = world.store.create_accounts(domain).await;
            made.map_err(|error| refusal(&error))?;
        }
        // If it cannot be written, the nodes are read again.
        let prepared = change.prepare(&world.records).await;
        let (writes, changed) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                self.nodes = Some(nodes);
                return Err(error);
            }
        };
        world.records.write(self.domain.clone(), writes).await?;
        nodes.put(&changed.name, changed.node);
        self.nodes = Some(nodes);
        Ok((changed.answer, changed.notices))
    }
}
