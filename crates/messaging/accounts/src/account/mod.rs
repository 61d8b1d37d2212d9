//! The state machine of one account. It handles all stanzas from and to the account, in one order.
//!
//! [`Account`] does no I/O. [`Account::handle`] turns an input into an [`AccountInputOutcome`], in which every action waits
//! until the writes that it depends on are durable. [`AccountActorState`] runs it on the node that owns the account.
//!
//! An account has four parts. Each owns its state, sees the [`Profile`](profile::Profile) and the sessions, and knows no other part:
//!
//! * `contacts`: the roster with its presence (RFC 6121 §2 to §4);
//! * `offline`: the stored messages that no client has confirmed, with each session's backlog and window (XEP-0160);
//! * `rooms`: the subscriptions to rooms;
//! * `push`: notifications (XEP-0357).
//!
//! `Account` routes stanzas and connects the parts:
//!
//! * `parts`: access to them; `input`, `effect`, `session`, `store_requests`: the data that all work on;
//! * `outbound`: stanzas from the account's clients (RFC 6120 §10.3); `host`: stanzas to a host (§10.5);
//! * `inbound`: stanzas to the account (RFC 6121 §8.5), with `message`, `iq` and `room_updates`;
//! * `appending`: writes to the message log; `deliver`, `carbons` (XEP-0280), `undelivered`: delivery to sessions;
//! * `bind` (RFC 6120 §7), `log_summary` (XEP-0386), `detached` (XEP-0198 §5), `revocation`: the life of a session;
//! * `notices`, `notifications`, `phones`, `client_activity`: the input and output of push;
//! * `privileged`, `privileged_iq`, `sender`: components that act for the account (XEP-0356);
//! * `registration`, `handover`: the state that the account's next home needs;
//! * `feature_actions`: actions that features request.

mod anonymous;
mod appending;
mod background_writes;
mod bind;
mod carbons;
mod client_activity;
mod contacts;
mod dedup_ids;
mod deliver;
mod detached;
mod durable;
mod effect;
mod events;
mod fates;
mod feature_actions;
mod handover;
mod home;
mod host;
mod inbound;
mod input;
mod inputs;
mod iq;
mod log_summary;
mod message;
mod notices;
mod notifications;
mod offline;
mod offline_requests;
mod outbound;
mod parts;
mod phones;
mod privileged;
mod privileged_iq;
mod profile;
mod push;
mod registration;
mod revocation;
mod room_updates;
mod rooms;
mod sender;
mod session;
mod sessions;
mod store_requests;
mod store_results;
mod strangers;
#[cfg(test)]
mod tests;
mod unacked;
mod undelivered;

use rookery_archive::copied::CarbonCopiedMessageHashes;
use rookery_delivery::SessionId;
use rookery_extension::{FeatureStateMap, InstalledFeatures, VirtualHost, VirtualHosts};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{LastIdAndUndeliveredCount, MessageIdAssigner};
use rookery_storage::{AccountAccess, StoredAccountState};

pub(crate) use contacts::DIRECTED;
pub use contacts::removal_notice;
pub use dedup_ids::DeduplicationIdGenerator;
pub(crate) use durable::StoreOperationResult;
pub(crate) use effect::AccountStoreOperation;
pub use effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, IqReplyPayload, StoreOperationWithEffects,
};
pub use home::{
    AccountActorState, AccountInputBatch, AccountPanic, AccountSchedulerAction,
    ActionsAfterStoreReply, EffectsAwaitingStoreWrite, FinishedAccountStoreJob,
};
pub use input::{AccountInput, CrashedSessionPresence, ResourceBindRequest, messages};
pub use inputs::{InputQueue, InputSourceAndPermit, QueuedInput};
pub(crate) use log_summary::MessageLogSummary;
pub(crate) use offline::PAGE_ROWS;
pub use offline::UnackedMessageSummary;
pub use privileged_iq::PrivilegedIqKey;
pub(crate) use push::PUSH_PROGRESS;
pub use registration::decode_legacy_sessions;
pub(crate) use store_requests::PendingMessageAppend;
pub use store_results::StoreJobResults;
pub use unacked::ClientUnackedMessageIds;
pub use undelivered::stamp_resent_message;

use crate::config::RouterConfig;
use background_writes::BackgroundWrites;
use bind::PendingBind;
use contacts::Contacts;
use iq::ServerIqIds;
use offline::OfflineMessages;
use push::{Push, UnreadChats};
use rooms::RoomSubscriptions;
use sessions::AccountSessions;

/// The settings, hosts, features and services that all accounts share.
#[derive(Clone, Debug)]
pub struct SharedAccountContext {
    /// The `[router]` settings.
    pub config: ReloadableSettings<RouterConfig>,
    /// The hosts of this server.
    pub hosts: VirtualHosts,
    /// The shared groups of the hosts.
    pub groups: crate::SharedGroups,
    /// The installed features.
    pub features: InstalledFeatures,
    /// The handlers of domains other than the hosts, such as room services and components.
    pub services: rookery_delivery::DomainServices,
    /// The receiver of message events.
    pub hooks: rookery_delivery::Hooks,
    /// The accounts that an administrator traces.
    pub traces: rookery_delivery::StanzaTraces,
    /// Signs the ids of the requests that components send for accounts.
    pub privileged_iq_key: PrivilegedIqKey,
}

/// The context in which an account handles one input.
#[derive(Clone, Copy, Debug)]
pub struct AccountInputContext<'a> {
    /// The shared settings, hosts, features and services.
    pub env: &'a SharedAccountContext,
    /// Wall time in unix milliseconds.
    pub now: u64,
    /// Whether the current stanza must be stored before delivery, because its sender may get an acknowledgement.
    pub must_be_durable: bool,
    /// Whether this node runs without a cluster, so that no other node can take over the account and block its writes.
    pub is_only_home: bool,
}

/// Whether and how the account exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AccountExistence {
    /// The account has not been loaded yet, or loading failed.
    Unknown,
    /// The account exists in the store.
    Stored,
    /// An anonymous login (RFC 4505): the account lives as long as its sessions, and nothing is stored for it.
    Anonymous,
    /// The account does not exist.
    Missing,
}

impl AccountExistence {
    fn exists(self) -> bool {
        matches!(self, Self::Stored | Self::Anonymous)
    }
}

/// The state machine of one account: its sessions, roster, presence and offline messages.
#[derive(Debug)]
pub struct Account {
    jid: BareJid,
    existence: AccountExistence,
    access: AccountAccess,
    sessions: AccountSessions,
    pending: Vec<PendingBind>,
    contacts: Contacts,
    owed: OfflineMessages,
    rooms: RoomSubscriptions,
    push: Push,
    unread: UnreadChats,
    records: BackgroundWrites,
    /// Recent messages that were sent as carbons. Allocated on first use.
    copied: Option<Box<CarbonCopiedMessageHashes>>,
    ingress: DeduplicationIdGenerator,
    /// Assigns ids to the entries that the account appends to its message log. Also holds this node's epoch (fencing
    /// number) for the account, with which the log rejects writes of earlier owners.
    pub(crate) writer: MessageIdAssigner,
    /// The features' state for the account.
    feature_state: FeatureStateMap,
    iq_ids: ServerIqIds,
}

// === impl Account ===

impl Account {
    /// Creates an account that is not loaded yet. `ingress` is a globally unique number that prefixes the
    /// deduplication ids of its messages.
    pub fn new(jid: BareJid, ingress: u64) -> Self {
        Self {
            jid,
            existence: AccountExistence::Unknown,
            access: AccountAccess::default(),

            sessions: AccountSessions::default(),
            pending: Vec::new(),
            contacts: Contacts::default(),
            owed: OfflineMessages::default(),
            rooms: RoomSubscriptions::default(),
            push: Push::default(),
            unread: UnreadChats::default(),
            records: BackgroundWrites::default(),
            copied: None,

            ingress: DeduplicationIdGenerator::new(ingress),
            writer: MessageIdAssigner::default(),
            feature_state: FeatureStateMap::default(),
            iq_ids: ServerIqIds::default(),
        }
    }

    /// The account's bare JID.
    pub fn jid(&self) -> &BareJid {
        &self.jid
    }

    /// Loads the account's stored state; `None` if there is no such account.
    pub fn load(
        &mut self,
        stored: Option<(
            StoredAccountState,
            FeatureStateMap,
            LastIdAndUndeliveredCount,
        )>,
    ) {
        let is_removed = stored.is_none() && self.existence == AccountExistence::Stored;
        match &stored {
            Some((state, ..)) if !self.is_loaded() => self.push.load(&state.data),
            Some(_) => {}
            None => self.records = BackgroundWrites::default(),
        }
        self.owed.set_stored(stored.is_some());
        self.existence = match (&stored, self.existence) {
            (Some(_), _) => AccountExistence::Stored,
            (None, AccountExistence::Anonymous) => AccountExistence::Anonymous,
            (None, _) => AccountExistence::Missing,
        };
        // If the account was just removed, keep its roster in memory, because its contacts must still be notified.
        if stored.is_some() || (self.is_idle() && !is_removed) {
            let (state, kept, tail) = stored.unwrap_or_default();

            self.owed.update_from_tail(tail);
            self.writer.continue_after(tail.last);
            let services = self.room_services_after_load(&state.data);
            self.feature_state.replace_account_data(kept);
            self.set_room_services(services);
            self.contacts.load(&self.jid, state);
        }
    }

    /// Sets this node's epoch (fencing number) for the account. The message log rejects appends with an older epoch.
    pub fn begin_epoch(&mut self, epoch: u64) {
        self.writer.set_epoch(epoch);
    }

    /// Copies the message id generator from `former`, the state machine that this one replaces. The
    /// ids must not restart, because `former` may still have pending appends to the message log.
    pub fn keep_log_position(&mut self, former: &Self) {
        self.writer = former.writer.clone();
        self.record_append();
    }

    /// This node's epoch (fencing number) for the account. Every append carries it, so that the message log can reject
    /// a node that no longer owns the account.
    pub fn epoch(&self) -> u64 {
        self.writer.epoch()
    }

    /// Whether the account has been loaded from the store, or is known not to be there.
    pub fn is_loaded(&self) -> bool {
        self.existence != AccountExistence::Unknown
    }

    /// Whether the account can be unloaded without loss: it has no session and no pending bind.
    pub fn is_idle(&self) -> bool {
        self.sessions.is_empty() && self.pending.is_empty()
    }

    /// Whether the account exists in the store, and so is worth keeping in memory while it is idle.
    pub fn is_stored(&self) -> bool {
        self.existence == AccountExistence::Stored
    }

    /// The ids of the bound sessions, and the ids of the sessions that wait for a resource.
    pub fn session_ids(&self) -> (Vec<SessionId>, Vec<SessionId>) {
        let bound = self.sessions.iter().map(|session| session.key.id);
        let waiting = self.pending.iter().map(|pending| pending.session);
        (bound.collect(), waiting.collect())
    }

    /// The session that has this full JID. For a bare JID, any session.
    pub fn session_at(&self, jid: &Jid) -> Option<SessionId> {
        let any = || self.sessions.iter().next().filter(|_| jid.is_bare());
        self.sessions
            .at(jid)
            .or_else(any)
            .map(|session| session.key.id)
    }

    /// Handles one input, and adds the resulting store writes and actions to `step`.
    pub fn handle(
        &mut self,
        input: AccountInput,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        #[cfg(test)]
        tests::mistake(&input);
        // More sessions may be about to register, whose devices would seem absent.
        let knows_sessions = !matches!(input, AccountInput::Registered(_));
        self.dispatch_input(input, cx, step);
        if knows_sessions {
            self.notify_devices(None, cx, step);
        }
        self.offline().read_next_page(step);
        if self.rooms.is_in_use() {
            self.room_feeds().read_rooms(cx, step);
        }
    }

    #[inline]
    fn dispatch_input(
        &mut self,
        input: AccountInput,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match input {
            AccountInput::Sent {
                session,
                stanza,
                ingress,
            } => {
                if self.records.deadline().is_some() && stanza.is_request() {
                    // The request may change the same records.
                    self.repeat_writes(step);
                }
                self.ingress.current = ingress;
                self.handle_client_stanza(&session, stanza, cx, step);
                self.ingress.current = None;
            }
            AccountInput::Received(stanza, ingress) => self.received(stanza, ingress, cx, step),
            AccountInput::Probed { from } => self.contacts().probed(&from, cx, step.next_effects()),
            AccountInput::Bind(bind) => self.bind(bind, cx, step),
            AccountInput::Unbound {
                session,
                undelivered,
            } => {
                self.unbound(&session, undelivered, cx, step);
            }
            AccountInput::Detached { session, waiting } => {
                self.detached(session, &waiting, cx, step);
            }
            AccountInput::Connected(session, state) => self.connected(session, state, cx, step),
            AccountInput::Confirmed { session, mut rows } => {
                self.note_confirmed(session, &rows, cx);
                self.rooms.confirm(session, &mut rows, step);
                self.offline().confirmed(rows, step);
                self.note_caught_up(session, cx);
            }
            AccountInput::Suspend(id) => self.prepare_move(id, step),
            AccountInput::RoomsTimerExpired => {
                self.rooms.timer_expired();
                self.store_room_positions(step);
            }
            AccountInput::DeadlinePassed => self.deadline_passed(cx, step),
            AccountInput::Refused {
                session,
                why,
                batch,
            } => self.refused(session, why, batch, cx, step),
            AccountInput::Expired(session) => self.expired(session, cx, step),
            AccountInput::RepeatPresence(session) => {
                self.contacts()
                    .repeat_presence(session, cx, step.next_effects());
            }
            AccountInput::GroupsChanged => self.contacts().groups_changed(cx, step.next_effects()),
            AccountInput::Registered(sessions) => self.register(sessions, cx, step),
            // Nothing to do here: the actor that runs the account answers a `Recall`, which is
            // another node's request to get its unprocessed stanzas back.
            AccountInput::Recall => {}
            AccountInput::SessionsLost(sessions) => {
                self.note_lost_session(cx);
                self.with_contacts(cx, step, |it, step| {
                    it.announce_lost_sessions(sessions, cx, step);
                });
            }
        }
    }

    /// Stops the deliveries to a session that moves to another node, or is saved.
    fn prepare_move(&mut self, id: SessionId, step: &mut AccountInputOutcome) {
        self.offline().suspend(id);
        // Before the session may move, wait until its client's delivery confirmations are
        // in the message log. The account may follow the session to the other node, which
        // would otherwise deliver those messages again.
        step.write(StoreOperationWithEffects::new(
            AccountStoreOperation::AwaitConfirmations(id),
        ));
    }

    /// Lets a suspended session move, once its confirmations are stored.
    fn allow_move(&mut self, id: SessionId, step: &mut AccountInputOutcome) {
        step.next_effects().push(AccountEffect::Suspended(id));
        // The session carries the positions, so it need not wait for this write.
        self.store_room_positions(step);
    }

    /// Whether the account exists, either in the store or as an anonymous login.
    fn exists(&self) -> bool {
        self.existence.exists()
    }

    /// The host of the account.
    fn host<'a>(&self, cx: &AccountInputContext<'a>) -> Option<&'a std::sync::Arc<VirtualHost>> {
        cx.env.hosts.get(self.jid.domain())
    }

    /// Whether `jid` is one of the account's own addresses.
    fn is_own(&self, jid: &Jid) -> bool {
        jid.bare_str() == self.jid.as_str()
    }
}
