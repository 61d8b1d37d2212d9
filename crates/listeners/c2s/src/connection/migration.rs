//! Moves a client connection, once it has authenticated, to the worker thread that runs its account's actor.
//!
//! From then on the connection, its session and that actor share a thread, so their messages never cross threads.

use std::sync::Arc;

use rookery_stanza::BareJid;
use rookery_stream::StreamNegotiation;

use super::actor::ClientConnectionActor;
use super::{C2sConnection, ClientConnectionInfo, ConnectionActorContext, ConnectionPhase};
use crate::context::ClientConnectionContext;
use crate::outgoing::ClientOutputQueue;
use crate::throttle::ReadThrottle;
use crate::transport::TransportWithoutEventLoop;

/// A connection in transit between two worker threads. It has authenticated and has no session yet.
#[derive(Debug)]
struct MigratingConnection {
    context: Arc<ClientConnectionContext>,
    info: ClientConnectionInfo,
    transport: TransportWithoutEventLoop,
    negotiation: StreamNegotiation,
    outgoing: ClientOutputQueue,
    throttle: ReadThrottle,
}

// === impl C2sConnection ===

impl C2sConnection {
    /// Called once the client has authenticated. Starts moving the connection to the worker thread
    /// that runs the account's actor, unless it is already on that thread.
    pub(super) fn authenticated(&mut self, account: &BareJid, ctx: &mut ConnectionActorContext) {
        self.pending_login = None;
        self.login = None;
        let home = self.context.homes.arbiter(account);
        if home == self.arbiter {
            self.receive(&[], ctx);
        } else {
            self.is_migrating = true;
            self.wake();
        }
    }

    /// Processes the client's input that was already buffered when the connection moved to this worker thread.
    pub(super) fn process_buffered_input(&mut self, ctx: &mut ConnectionActorContext) {
        if self.negotiation.account().is_some() {
            self.receive(&[], ctx);
        }
    }

    /// Sends the connection to the worker thread that runs its account's actor.
    pub(super) fn migrate(self) {
        let account = self.negotiation.account();
        let target = account.map_or(self.arbiter, |account| self.context.homes.arbiter(account));
        let Self {
            context,
            info,
            transport,
            negotiation,
            outgoing,
            throttle,
            ..
        } = self;
        let peer = info.peer;
        let arbiters = Arc::clone(&context);
        let transport = match transport.detach() {
            Ok(transport) => transport,
            Err(error) => {
                return tracing::warn!(%peer, %error, "client disconnected after authenticating: cannot release its socket for the move to another worker thread");
            }
        };
        let moving = MigratingConnection {
            context,
            info,
            transport,
            negotiation,
            outgoing,
            throttle,
        };
        let sent = arbiters
            .arbiters
            .get(target)
            .is_some_and(|arbiter| arbiter.spawn_fn(move || moving.start_on_thread(target)));
        if !sent {
            tracing::warn!(%peer, target, "client disconnected after authenticating: the worker thread that serves its account has stopped");
        }
    }
}

// === impl MigratingConnection ===

impl MigratingConnection {
    fn start_on_thread(self, arbiter: usize) {
        let Self {
            context,
            info,
            transport,
            negotiation,
            outgoing,
            throttle,
        } = self;
        let transport = match transport.attach() {
            Ok(transport) => transport,
            Err(error) => {
                let peer = info.peer;
                return tracing::warn!(%peer, %error, "client disconnected after authenticating: cannot register its socket with the worker thread that serves its account");
            }
        };
        let read = context.clock.now();
        ClientConnectionActor::launch(C2sConnection {
            context,
            arbiter,
            info,
            transport,
            negotiation,
            pending_login: None,
            login: None,
            attached: None,
            outgoing,
            phase: ConnectionPhase::Open,
            is_migrating: false,
            watches_for_close: false,
            throttle,
            last_read: read,
            waker: None,
        });
    }
}
