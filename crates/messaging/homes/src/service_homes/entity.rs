//! The trait that a room or pubsub service implements in order to be run by
//! [`ServiceActors`](super::ServiceActors).

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use rookery_delivery::{RoutedStanzas, ServiceStanza};
use rookery_stanza::BareJid;
use rookery_storage::{FencedStoreWriter, StoreError, StoredAccountState};
use tokio::time::{Instant, sleep};

use crate::ActorInputOutcome;

/// A store operation in progress.
pub type StoreFuture<T> = BoxFuture<'static, Result<T, StoreError>>;

/// The state machine of a room or pubsub service. It makes the decisions; the actor that runs it
/// queues the inputs, writes to the store and sends the stanzas.
///
/// It may change its in-memory state before a write is durable, because after a failed write it is
/// dropped and reloaded from the store.
pub trait ServiceStateMachine: Sized + Unpin + 'static {
    /// State that all rooms or pubsub domains of the service share.
    type Service: Send + Sync + 'static;
    /// The value that a timer or background task of the room or pubsub service produces.
    type Event: Unpin + 'static;
    /// The store writes, and the actions that follow them, that result from one input.
    type Step: ActorInputOutcome + Unpin + 'static;
    /// The store's result for a successful write.
    type Written: Unpin + 'static;

    /// The entity kind, such as room, under which the store keeps this state machine's data.
    const KIND: rookery_storage::StoredEntityKind;
    /// The kinds of stored records to read when the room or pubsub service is loaded.
    const RECORDS: &'static [&'static str];
    /// Maximum stanzas queued for one room or pubsub service. Further ones bounce with `remote-server-timeout`.
    const MAX_QUEUED: usize;

    /// Waits until the previous owner of this room or pubsub service has finished its work. Called
    /// before the state is loaded from the store, because loading blocks the previous owner's
    /// writes.
    fn await_former_home(_: &Arc<Self::Service>, _: &BareJid) -> StoreFuture<()> {
        ready(Ok(())).boxed()
    }

    /// Builds the room or pubsub service from its stored state. Also returns writes and actions to
    /// run before the first input.
    fn open(
        service: Arc<Self::Service>,
        opened: StoredServiceState,
    ) -> StoreFuture<(Self, Vec<Self::Step>)>;

    /// Handles an inbound stanza, and returns the resulting writes and actions.
    fn handle(&mut self, arrived: &ServiceStanza) -> Self::Step;

    /// Handles the result of a timer or task.
    fn handle_event(&mut self, event: Self::Event) -> Vec<Self::Step>;

    /// Handles a change of cluster membership that leaves the room or pubsub service on this node.
    fn nodes_changed(&mut self, output: &mut ServiceOutput<Self>);

    /// Starts the store writes that the handled inputs (`steps`) have requested.
    fn write(&mut self, steps: Vec<&mut Self::Step>) -> StoreFuture<Self::Written>;

    /// Called with the store's result once the writes in `steps` are durable.
    fn written(&mut self, steps: Vec<&mut Self::Step>, written: Self::Written);

    /// Performs the actions of a step, such as sending stanzas, once its writes and all earlier ones are durable.
    fn perform(
        &mut self,
        step: Self::Step,
        cause: Option<&ServiceStanza>,
        output: &mut ServiceOutput<Self>,
    );

    /// Handles a stanza that could not be processed because the store failed, usually by bouncing
    /// it. Returns a stanza if it should be retried once the store works again.
    fn refuse(
        service: &Self::Service,
        arrived: ServiceStanza,
        error: &StoreError,
        output: &mut ServiceOutput<Self>,
    ) -> Option<ServiceStanza>;

    /// Whether the room or pubsub service is in use, idle or nonexistent. This decides whether its
    /// actor keeps running while it has no queued input.
    fn usage(&self) -> ServiceUsageState;

    /// Closes the room or pubsub service after it has moved to another node, or when this node
    /// stops. No write is pending. Called until it returns [`ServiceCloseProgress::Done`].
    fn close(&mut self) -> ServiceCloseProgress<Self::Step> {
        ServiceCloseProgress::Done
    }

    /// Called after closing, if the room or pubsub service has moved to another node.
    fn moved(self) {}
}

/// The stored state of a room or pubsub service that was just opened, and the handle for writing it.
#[derive(Debug)]
pub struct StoredServiceState {
    /// The handle through which the room or pubsub service writes to the store.
    pub handle: FencedStoreWriter,
    /// The stored state; `None` if the room or pubsub service does not exist in the store.
    pub state: Option<StoredAccountState>,
    /// When the actor began to load the stored state.
    pub began: Instant,
}

/// Whether the actor of a room or pubsub service is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceUsageState {
    /// The room or pubsub service is in use, so its actor keeps running.
    InUse,
    /// The room or pubsub service is unused. Its actor stops after a while without stanzas or
    /// events.
    Idle,
    /// The room or pubsub service does not exist. Its actor stops at once, because another node may
    /// create it.
    Missing,
}

/// The progress of [`ServiceStateMachine::close`].
#[derive(Debug)]
pub enum ServiceCloseProgress<S> {
    /// These store writes and actions must run before closing continues.
    Steps(Vec<S>),
    /// Closing is not finished; the actor polls again shortly.
    Wait,
    /// Closing is finished, and the actor may stop.
    Done,
}

/// The outgoing stanzas and background tasks of a room or pubsub service.
pub struct ServiceOutput<E: ServiceStateMachine> {
    /// Stanzas to send, in order.
    pub stanzas: Vec<RoutedStanzas>,
    /// The room or pubsub service must be reloaded from the store before its next input.
    pub is_stale: bool,
    pub(super) tasks: Vec<BoxFuture<'static, Option<E::Event>>>,
}

// === impl ServiceOutput ===

impl<E: ServiceStateMachine> ServiceOutput<E> {
    /// Runs a background task, which is cancelled if the actor of the room or pubsub service stops.
    /// The task's result is handled as an event.
    pub fn spawn(&mut self, task: impl Future<Output = Option<E::Event>> + Send + 'static) {
        self.tasks.push(task.boxed());
    }

    /// Sets a timer that delivers `event` to the room or pubsub service after `delay`.
    pub fn set_timer(&mut self, delay: Duration, event: E::Event)
    where
        E::Event: Send,
    {
        self.spawn(sleep(delay).map(|()| Some(event)));
    }
}

impl<E: ServiceStateMachine> Default for ServiceOutput<E> {
    fn default() -> Self {
        Self {
            stanzas: Vec::new(),
            is_stale: false,
            tasks: Vec::new(),
        }
    }
}

impl<E: ServiceStateMachine> std::fmt::Debug for ServiceOutput<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceOutput")
            .field("stanzas", &self.stanzas.len())
            .finish_non_exhaustive()
    }
}
