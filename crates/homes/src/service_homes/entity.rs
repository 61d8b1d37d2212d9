//! The contract between [`ServiceHomes`](super::ServiceHomes) and the entities of a service.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use rookery_delivery::{Routed, ServiceStanza};
use rookery_stanza::BareJid;
use rookery_storage::{AccountState, Handle, StoreError};
use tokio::time::{Instant, sleep};

use crate::Step;

/// A store operation in progress.
pub type StoreFuture<T> = BoxFuture<'static, Result<T, StoreError>>;

/// An entity of a service, such as a room. It decides; its home queues, writes and sends.
///
/// An entity may change its memory before the write is durable: after a failed write it is dropped and opened again.
pub trait Entity: Sized + Unpin + 'static {
    /// State that all entities of the service share.
    type Service: Send + Sync + 'static;
    /// The result of one of its timers or tasks.
    type Event: Unpin + 'static;
    /// The writes and effects of one input.
    type Step: Step + Unpin + 'static;
    /// The result of a write.
    type Written: Unpin + 'static;

    /// Its kind in the store.
    const KIND: rookery_storage::Entity;
    /// The kinds of records that it is opened with.
    const RECORDS: &'static [&'static str];
    /// Stanzas that may wait for one entity. Further senders get `remote-server-timeout`.
    const MAX_QUEUED: usize;

    /// Waits until the former home has finished, before it is fenced.
    fn await_former_home(_: &Arc<Self::Service>, _: &BareJid) -> StoreFuture<()> {
        ready(Ok(())).boxed()
    }

    /// Builds the entity from the store. The steps run before any input.
    fn open(
        service: Arc<Self::Service>,
        opened: OpenedEntity,
    ) -> StoreFuture<(Self, Vec<Self::Step>)>;

    /// Handles a stanza.
    fn handle(&mut self, arrived: &ServiceStanza) -> Self::Step;

    /// Handles the result of a timer or task.
    fn handle_event(&mut self, event: Self::Event) -> Vec<Self::Step>;

    /// The members of the cluster have changed, and the home is still here.
    fn nodes_changed(&mut self, output: &mut Output<Self>);

    /// Starts the writes of these steps.
    fn write(&mut self, steps: Vec<&mut Self::Step>) -> StoreFuture<Self::Written>;

    /// The writes of these steps are durable.
    fn written(&mut self, steps: Vec<&mut Self::Step>, written: Self::Written);

    /// Performs the effects of a step whose writes, and all earlier ones, are durable.
    fn perform(
        &mut self,
        step: Self::Step,
        cause: Option<&ServiceStanza>,
        output: &mut Output<Self>,
    );

    /// Answers a stanza that a store failure has prevented. Returns a stanza to handle when the store works again.
    fn refuse(
        service: &Self::Service,
        arrived: ServiceStanza,
        error: &StoreError,
        output: &mut Output<Self>,
    ) -> Option<ServiceStanza>;

    /// Whether its home is needed while no input waits.
    fn usage(&self) -> Usage;

    /// Closes the entity after its home has moved or when the node stops. No write is pending. Called until it
    /// returns [`CloseProgress::Done`].
    fn close(&mut self) -> CloseProgress<Self::Step> {
        CloseProgress::Done
    }

    /// Called after closing, if the home has moved to another node.
    fn moved(self) {}
}

/// An entity's stored state and write handle.
#[derive(Debug)]
pub struct OpenedEntity {
    /// Writes the entity.
    pub handle: Handle,
    /// `None` if it does not exist.
    pub state: Option<AccountState>,
    /// When opening began.
    pub began: Instant,
}

/// Whether the home of an entity is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// It stays open.
    InUse,
    /// It ends after a while without input.
    Idle,
    /// The entity does not exist. Its home ends at once, because others may create it.
    Missing,
}

/// The progress of [`Entity::close`].
#[derive(Debug)]
pub enum CloseProgress<S> {
    /// These steps come first.
    Steps(Vec<S>),
    /// Ask again in a moment.
    Wait,
    /// The home may end.
    Done,
}

/// An entity's outgoing stanzas and background tasks.
pub struct Output<E: Entity> {
    /// Stanzas to send, in order.
    pub stanzas: Vec<Routed>,
    /// The entity must be opened again before its next input.
    pub is_stale: bool,
    pub(super) tasks: Vec<BoxFuture<'static, Option<E::Event>>>,
}

// === impl Output ===

impl<E: Entity> Output<E> {
    /// Runs a task until it ends or the home does. Its result is an input of the entity.
    pub fn spawn(&mut self, task: impl Future<Output = Option<E::Event>> + Send + 'static) {
        self.tasks.push(task.boxed());
    }

    /// Sets a timer.
    pub fn after(&mut self, delay: Duration, event: E::Event)
    where
        E::Event: Send,
    {
        self.spawn(sleep(delay).map(|()| Some(event)));
    }
}

impl<E: Entity> Default for Output<E> {
    fn default() -> Self {
        Self {
            stanzas: Vec::new(),
            is_stale: false,
            tasks: Vec::new(),
        }
    }
}

impl<E: Entity> std::fmt::Debug for Output<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Output")
            .field("stanzas", &self.stanzas.len())
            .finish_non_exhaustive()
    }
}
