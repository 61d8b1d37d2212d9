//! The home of one account: everything that it sends and everything addressed to it, in one order.
//!
//! [`Account`] is a pure state machine. [`Account::handle`] turns an input into a [`Step`], in which every effect
//! waits until the writes that it depends on are durable. [`Home`] runs it.
//!
//! * `outbound`: stanzas from the account's clients (RFC 6120 §10.3, RFC 6121 §4.6.3);
//! * `host`: stanzas to a host from elsewhere (RFC 6120 §10.5.1, §10.5.2);
//! * `inbound`: stanzas to the account (RFC 6121 §8.5), with `message`, `iq`, `presence`, `probe`;
//! * `roster` (RFC 6121 §2) and `subscription` (RFC 6121 §3, Appendix A);
//! * `appending`: writes to the account's log; `deliver`: delivery to sessions; `owed`: unconfirmed rows (XEP-0160);
//!   `backlog`: their paged delivery; `unlogged`: messages outside the log that queue behind a backlog;
//! * `carbons` (XEP-0280), `offline` (XEP-0013), `directed` (RFC 6121 §4.6);
//! * `bind` (RFC 6120 §7), `log_summary` (XEP-0386), `detached` (XEP-0198 §5), `undelivered`; `attention`: which
//!   clients a user is attending;
//! * `anonymous`: keeps anonymous logins from federating (XEP-0175);
//! * `registration`: sessions that a new home learns of from their nodes;
//! * `orders`: actions that features request; `notifications`: reports pending messages to features.

mod anonymous;
mod answers;
mod appending;
mod attention;
mod backlog;
mod bind;
mod carbons;
mod deliver;
mod detached;
mod directed;
mod durable;
mod effect;
mod home;
mod host;
mod inbound;
mod input;
mod inputs;
mod iq;
mod log_summary;
mod message;
mod notifications;
mod offline;
mod orders;
mod outbound;
mod owed;
mod presence;
mod privileged;
mod probe;
mod registration;
mod roster;
mod session;
mod sessions;
mod subscription;
#[cfg(test)]
mod tests;
mod undelivered;
mod unlogged;

use rookery_archive::copied::CopiedMessages;
use rookery_delivery::SessionId;
use rookery_extension::{FeatureState, Features, Host, Hosts};
use rookery_lifecycle::Settings;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::AccountState;
use rookery_storage::message_log::{LogWriter, Tail};

pub use answers::JobResults;
pub(crate) use appending::Append;
pub use appending::IngressIds;
pub(crate) use backlog::PAGE_ROWS;
pub(crate) use directed::DIRECTED;
pub(crate) use durable::StoreResult;
pub(crate) use effect::Change;
pub use effect::{Effect, Effects, IqResult, Step, Write, messages};
pub use home::{AccountPanic, Continuation, FinishedJob, Home, NextAction, PendingSteps, Turn};
pub use input::{Bind, Input, LostSession};
pub use inputs::{Cause, InputQueue, QueuedInput};
pub use owed::{OwedSummary, UnconfirmedRows};
pub use registration::written_by_earlier_versions;

pub(crate) use log_summary::LogSummary;
pub use subscription::notice;

use crate::config::Config;
use bind::PendingBind;
use owed::OwedRows;
use roster::Roster;
use sessions::Sessions;

/// The settings, hosts, features and services that all accounts share.
#[derive(Debug)]
pub struct AccountEnv {
    /// The `[router]` settings.
    pub config: Settings<Config>,
    /// The hosts of this server.
    pub hosts: Hosts,
    /// The installed features.
    pub features: Features,
    /// The domains that services answer for.
    pub services: rookery_delivery::Services,
}

/// The context in which an account handles one input.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The shared settings, hosts, features and services.
    pub rules: &'a AccountEnv,
    /// Wall time in unix milliseconds.
    pub now: u64,
    /// The sender may get an acknowledgement for the current stanza, which must be durable by then.
    pub promised: bool,
    /// No other home can open the account, so no write is ever fenced.
    pub is_only_home: bool,
}

/// Whether and how the account exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Existence {
    /// Not known: the store was not asked, or failed.
    Unknown,
    /// It is in the store.
    Stored,
    /// An anonymous login (RFC 4505): it lives as long as its sessions, and nothing is stored for it.
    Guest,
    /// The account does not exist.
    Missing,
}

/// An account.
#[derive(Debug)]
pub struct Account {
    jid: BareJid,
    existence: Existence,
    roster: Roster,
    sessions: Sessions,
    pending: Vec<PendingBind>,
    owed: OwedRows,
    directed: directed::DirectedPresence,
    /// Recent messages that were sent as carbons. Allocated on first use.
    copied: Option<Box<CopiedMessages>>,
    ingress: IngressIds,
    /// The epoch and the ids of its rows.
    pub(crate) writer: LogWriter,
    /// The features' state for the account.
    kept: FeatureState,
    /// How many roster pushes were made.
    pushes: u64,
    /// When the last resource became unavailable, in unix milliseconds.
    last_unavailable: Option<u64>,
}

// === impl Account ===

impl Account {
    /// Creates an account that is not loaded yet. `ingress` is a globally unique number, the prefix of the ids of its
    /// messages.
    pub fn new(jid: BareJid, ingress: u64) -> Self {
        Self {
            jid,
            existence: Existence::Unknown,
            roster: Roster::default(),
            sessions: Sessions::default(),
            pending: Vec::new(),
            owed: OwedRows::default(),
            directed: directed::DirectedPresence::default(),
            copied: None,
            ingress: IngressIds::new(ingress),
            writer: LogWriter::default(),
            kept: FeatureState::default(),
            pushes: 0,
            last_unavailable: None,
        }
    }

    /// Its address.
    pub fn jid(&self) -> &BareJid {
        &self.jid
    }

    /// Loads the account's stored state; `None` if there is no such account.
    pub fn load(&mut self, stored: Option<(AccountState, FeatureState, Tail)>) {
        let is_removed = stored.is_none() && self.existence == Existence::Stored;
        self.existence = match (&stored, self.existence) {
            (Some(_), _) => Existence::Stored,
            (None, Existence::Guest) => Existence::Guest,
            (None, _) => Existence::Missing,
        };
        // Keep the roster of a removed account, whose contacts must still be notified.
        if stored.is_some() || (self.is_idle() && !is_removed) {
            let (state, kept, tail) = stored.unwrap_or_default();
            self.roster = Roster::from(state.roster);
            self.directed = directed::DirectedPresence::read(&self.jid, &state.data);
            self.owed.found(tail);
            self.writer.continue_after(tail.last);
            self.kept.read_again(kept);
        }
    }

    /// Sets the epoch with which its log was opened.
    pub fn begin_epoch(&mut self, epoch: u64) {
        self.writer.set_epoch(epoch);
    }

    /// Continues the log of the state machine that this one replaces, whose writes may still be pending.
    pub fn keep_log_position(&mut self, former: &Self) {
        self.writer = former.writer.clone();
    }

    /// The epoch of this home, which its appends carry.
    pub fn epoch(&self) -> u64 {
        self.writer.epoch()
    }

    /// Whether its data have been read.
    pub fn is_loaded(&self) -> bool {
        self.existence != Existence::Unknown
    }

    /// Whether it can be unloaded without loss: it has no session and no pending bind.
    pub fn is_idle(&self) -> bool {
        self.sessions.is_empty() && self.pending.is_empty()
    }

    /// Whether it is worth keeping while it is idle.
    pub fn is_stored(&self) -> bool {
        self.existence == Existence::Stored
    }

    /// The sessions that it has, and those that wait for a resource.
    pub fn session_ids(&self) -> (Vec<SessionId>, Vec<SessionId>) {
        let bound = self.sessions.iter().map(|session| session.key.id);
        let waiting = self.pending.iter().map(|pending| pending.session);
        (bound.collect(), waiting.collect())
    }

    /// The session that has this full JID.
    pub fn session_at(&self, jid: &Jid) -> Option<SessionId> {
        self.sessions.at(jid).map(|session| session.key.id)
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, cx: &Context<'_>, step: &mut Step) {
        #[cfg(test)]
        tests::mistake(&input);
        match input {
            Input::Sent {
                session,
                stanza,
                ingress,
            } => {
                self.ingress.given = ingress;
                self.sent(&session, stanza, cx, step);
                self.ingress.given = None;
            }
            Input::Received(stanza, ingress) => self.received(stanza, ingress, cx, step),
            Input::Probed { from } => self.probed(&from, cx, step.now()),
            Input::Bind(bind) => self.bind(bind, cx, step),
            Input::Unbound {
                session,
                undelivered,
            } => {
                self.unbound(&session, undelivered, cx, step);
            }
            Input::Detached { session, waiting } => self.detached(session, waiting, cx, step),
            Input::Connected(session, state) => self.connected(session, state, cx, step),
            Input::Confirmed { session, rows } => {
                self.read_by(session, &rows, cx);
                self.confirmed(rows, step);
            }
            Input::Suspend(id) => {
                if let Some(session) = self.sessions.get_mut(id) {
                    session.suspend();
                }
                // The next home opens as soon as the session has left, and would hand over again what the log still
                // owes.
                step.write(Write::new(Change::AwaitConfirmations));
                step.now().push(Effect::Suspended(id));
            }
            Input::Refused {
                session,
                why,
                batch,
            } => self.refused(session, why, batch, cx, step),
            Input::Expired(session) => self.expired(session, cx, step),
            Input::Registered(sessions) => self.register(sessions, cx, step),
            // The shard answers a recall.
            Input::Recall => {}
            Input::Fallen(sessions) => self.fallen(sessions, cx, step),
        }
        self.read_next_page(step);
    }

    /// Whether there is an account, stored or anonymous.
    fn exists(&self) -> bool {
        matches!(self.existence, Existence::Stored | Existence::Guest)
    }

    /// The host of the account.
    fn host<'a>(&self, cx: &Context<'a>) -> Option<&'a std::sync::Arc<Host>> {
        cx.rules.hosts.get(self.jid.domain())
    }

    /// Whether `jid` is one of the account's own addresses.
    fn is_own(&self, jid: &Jid) -> bool {
        jid.bare_str() == self.jid.as_str()
    }
}
