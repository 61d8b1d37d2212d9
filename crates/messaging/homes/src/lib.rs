//! Keeps stanzas in order while a *home* (the actor that handles one account, room or domain) moves between nodes.
//!
//! A *key* names an account, a room, a pubsub service, a remote domain or a component. One node is its *owner*.
//!
//! 1. Only the owner handles a stanza. The sender looks the owner up first.
//! 2. A node that is not the owner returns the stanzas that it has not begun to process ([`PeerMessagesToReturn`]).
//! 3. The sender resends returned and unacknowledged stanzas, in order, before any later one ([`PerRecipientOutbox`]).
//! 4. A timeout may bounce a stanza, but never lets a later stanza overtake it.
//!
//! The owner runs each home on a [`StoreJobScheduler`]: opening, open with pending writes, leaving.
//!
//! The account shards use these state machines directly. For all other keys [`ServiceRouter`] runs the sender's side,
//! and for rooms and pubsub services [`ServiceActors`] runs the owner's side.

mod outbox;
mod returns;
mod scheduler;
mod service_domains;
mod service_homes;
mod service_router;
mod timeouts;

pub use outbox::PerRecipientOutbox;
pub use returns::PeerMessagesToReturn;
pub use scheduler::{
    ActorInputBatch, ActorInputOutcome, FinishedStoreJob, SchedulerAction, StoreJobScheduler,
};
pub use service_domains::{is_service_of, is_service_of_component};
pub use service_homes::{
    ServiceActorDeps, ServiceActors, ServiceCloseProgress, ServiceOutput, ServiceStateMachine,
    ServiceUsageState, StoreFuture, StoredServiceState,
};
pub use service_router::{ServiceRouter, ServiceRouterCallbacks, ServiceRouterDeps};
pub use timeouts::HomeTimeouts;
