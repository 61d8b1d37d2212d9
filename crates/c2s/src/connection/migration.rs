//! Migrates a client connection, once it has authenticated, to the worker thread of its account's home.
//!
//! From then on the connection, its session and the home share a thread, so their messages never cross threads.

use std::sync::Arc;

use rookery_stanza::BareJid;
use rookery_stream::Negotiation;

use super::actor::ConnectionActor;
use super::{Connection, ConnectionInfo, Ctx, Phase};
use crate::context::ConnectionContext;
use crate::outgoing::OutputQueue;
use crate::throttle::ReadThrottle;
use crate::transport::Detached;

/// A connection in transit between two worker threads. It has authenticated and has no session yet.
#[derive(Debug)]
struct MigratingConnection {
    context: Arc<ConnectionContext>,
    info: ConnectionInfo,
    transport: Detached,
    negotiation: Negotiation,
    outgoing: OutputQueue,
    throttle: ReadThrottle,
}

// === impl Connection ===

impl Connection {
    /// Starts the migration after authentication, unless the account's home is on this worker thread.
    pub(super) fn authenticated(&mut self, account: &BareJid, ctx: &mut Ctx) {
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

    /// Processes buffered input when the actor starts after a migration.
    pub(super) fn arrived(&mut self, ctx: &mut Ctx) {
        if self.negotiation.account().is_some() {
            self.receive(&[], ctx);
        }
    }

    /// Sends the connection to the worker thread of the account's home.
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
                return tracing::warn!(%peer, %error, "client disconnected: cannot move its socket off a worker thread");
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
            .is_some_and(|arbiter| arbiter.spawn_fn(move || moving.arrive(target)));
        if !sent {
            tracing::warn!(%peer, target, "client disconnected: the worker thread of its account has stopped");
        }
    }
}

// === impl MigratingConnection ===

impl MigratingConnection {
    fn arrive(self, arbiter: usize) {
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
                return tracing::warn!(%peer, %error, "client disconnected: cannot move its socket to a worker thread");
            }
        };
        let read = context.clock.now();
        ConnectionActor::launch(Connection {
            context,
            arbiter,
            info,
            transport,
            negotiation,
            pending_login: None,
            login: None,
            attached: None,
            outgoing,
            phase: Phase::Open,
            is_migrating: false,
            throttle,
            read,
            waker: None,
        });
    }
}
