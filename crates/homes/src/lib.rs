//! Keeps stanzas in order while homes move between nodes.
//!
//! A *key* names an account, a room, a pubsub service, a remote domain or a component. One node is its *owner*.
//!
//! 1. Only the owner handles a stanza. The sender looks the owner up first.
//! 2. A node that is not the owner returns the stanzas that it has not begun to process ([`Returns`]).
//! 3. The sender resends returned and unacknowledged stanzas, in order, before any later one ([`Outbox`]).
//! 4. A timeout may bounce a stanza, but never lets a later stanza overtake it.
//!
//! The owner runs each home on a [`Scheduler`]: opening, open with pending writes, leaving.
//!
//! The account shards use these state machines directly. For all other keys [`ServiceRouter`] runs the sender's side,
//! and for rooms and pubsub services [`ServiceHomes`] runs the owner's side.

mod outbox;
mod returns;
mod scheduler;
mod service_homes;
mod service_router;

pub use outbox::Outbox;
pub use returns::Returns;
pub use scheduler::{FinishedJob, NextAction, Scheduler, Step, Turn};
pub use service_homes::{
    CloseProgress, Entity, Environment, OpenedEntity, Output, ServiceHomes, StoreFuture, Usage,
};
pub use service_router::{Accounting, ServiceRouter, ServiceRouterDeps};
