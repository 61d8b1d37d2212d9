//! A synchronous test server without actors, sockets or a real clock.

mod effects;
mod setup;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use futures_util::FutureExt;
use rookery_delivery::{
    BatchRejectReason, BindParams, BoundResource, SessionDelivery, SessionId, SessionKey,
    SessionRegistration,
};
use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, InstalledFeatures, IqAddressee, IqAnswer, IqContext,
    IqHandler, IqHandlerScope, IqMethod, IqRequest, SenderRelationToAccount, VirtualHost,
    VirtualHosts,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::payload::archive::ArchiveMetadata;
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{
    BareJid, Condition, Jid, Stanza, StanzaError, StanzaType, StoredMessageId, ns,
};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{
    MemoryMessageLog, MessageLog, MessageLogPagingExt as _, MessageRow, StanzaDedupId,
};
use rookery_storage::{
    AccountRecordStore, AccountStore, OpenForWritingResult, ScramCredentials, ScramKeys,
    StoreAndMessageLog, StoreError, WriteFencingToken,
};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

use super::super::{
    Account, AccountActorState, AccountEffect, AccountInput, AccountInputContext,
    AccountInputOutcome, AccountSchedulerAction, AccountStoreOperation, ActionsAfterStoreReply,
    EffectsAwaitingStoreWrite, InputSourceAndPermit, QueuedInput, ResourceBindRequest,
    SharedAccountContext, UnackedMessageSummary,
};
use crate::config::RouterConfig;
use crate::job::{AccountStoreJob, open_account};
use crate::labels::RoutingOutcome;
use setup::{credentials, features, hosts};

/// Message counts with which tests check that none goes missing: accepted, finished (by outcome) and lost.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MessageAccountingCounts {
    pub(super) accepted: i64,
    pub(super) settled: BTreeMap<&'static str, i64>,
    pub(super) lost: i64,
}

/// A test client with the stanzas that it has received.
#[derive(Debug, Default)]
struct Client {
    session: u64,
    received: Vec<SessionDelivery>,
    /// If set, the session rejects all deliveries for this reason.
    refuses: Option<BatchRejectReason>,
}

pub(super) struct TestServer {
    pub(super) rules: SharedAccountContext,
    pub(super) store: Arc<MemoryStore>,
    pub(super) log: Arc<MemoryMessageLog>,
    pub(super) ledger: MessageAccountingCounts,
    pub(super) accounts: BTreeMap<BareJid, AccountActorState>,
    clients: BTreeMap<Jid, Client>,
    /// Sessions that were asked to end.
    pub(super) closed: BTreeSet<u64>,
    /// The bind result of each session.
    pub(super) bound: BTreeMap<u64, Result<Jid, StanzaError>>,
    /// The archive metadata that each session got.
    pub(super) archives: BTreeMap<u64, ArchiveMetadata>,
    todo: VecDeque<(BareJid, AccountInput)>,
    failing: bool,
    /// The account whose log appends fail as if the log were full.
    pub(super) full: Option<BareJid>,
    /// The number of messages that were forwarded but could not be written to their sender's archive.
    pub(super) uncopied: usize,
    sessions: u64,
    homes: u64,
    /// Everything that was sent to sessions, in order, as text without the stored messages' ids.
    pub(super) transcript: Vec<String>,
    /// The number of log reads for offline messages.
    pub(super) reads: usize,
    pub(super) now: u64,
    /// Whether senders may get acknowledgements (XEP-0198), so that messages must be stored before delivery.
    pub(super) promised: bool,
    /// Whether the server is a single node.
    is_only_home: bool,
}

/// The stamp of a cached presence, while the test server's clock has not advanced.
pub(super) const DELAY: &str =
    "<delay xmlns='urn:xmpp:delay' from='example.com' stamp='1970-01-01T00:16:40Z'/>";

pub(super) fn bare(jid: &str) -> BareJid {
    BareJid::parse(jid).unwrap()
}

pub(super) fn jid(jid: &str) -> Jid {
    Jid::parse(jid).unwrap()
}

pub(super) fn parse(xml: &str) -> Stanza {
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    Stanza::parse(xml.to_owned().into(), &namespaces, &XmlLimits::default()).unwrap()
}

pub(super) fn write(stanza: &Stanza) -> String {
    let mut out = Vec::new();
    stanza.write(&mut out);
    String::from_utf8(out).unwrap()
}

/// Splits the roster version, which differs between runs, off a stanza.
pub(super) fn split_version(xml: &str) -> (u64, String) {
    const VERSION: &str = "<query xmlns='jabber:iq:roster' ver='";
    let Some((before, rest)) = xml.split_once(VERSION) else {
        return (0, xml.to_owned());
    };
    let (version, after) = rest.split_once('\'').unwrap();
    let without = format!("{before}{VERSION}'{after}");
    (version.parse().unwrap(), without)
}

impl TestServer {
    /// Creates a server with these accounts on `example.com`.
    pub(super) fn new(accounts: &[&str]) -> Self {
        Self::with(accounts, RouterConfig::default())
    }

    pub(super) fn with(accounts: &[&str], config: RouterConfig) -> Self {
        let store = MemoryStore::new();
        let all = accounts
            .iter()
            .map(|name| (bare(&format!("{name}@example.com")), credentials()));
        store
            .create_accounts(all.collect())
            .now_or_never()
            .unwrap()
            .unwrap();
        Self {
            rules: SharedAccountContext {
                groups: crate::SharedGroups::new(),
                privileged_iq_key: crate::PrivilegedIqKey::default(),
                hooks: rookery_delivery::Hooks::default(),
                traces: rookery_delivery::StanzaTraces::default(),
                config: ReloadableSettings::new(config),
                hosts: hosts(true),
                features: features([]),
                services: rookery_delivery::DomainServices::default(),
            },
            store: Arc::new(store),
            log: Arc::default(),
            ledger: MessageAccountingCounts::default(),
            accounts: BTreeMap::new(),
            clients: BTreeMap::new(),
            closed: BTreeSet::new(),
            bound: BTreeMap::new(),
            archives: BTreeMap::new(),
            todo: VecDeque::new(),
            failing: false,
            full: None,
            uncopied: 0,
            sessions: 0,
            homes: 0,
            transcript: Vec::new(),
            reads: 0,
            promised: true,
            is_only_home: true,
            now: 1_000_000,
        }
    }

    /// Disables archiving on all hosts.
    pub(super) fn without_archives(mut self) -> Self {
        self.rules.hosts = hosts(false);
        self
    }

    /// Installs an additional feature.
    pub(super) fn with_feature(mut self, feature: impl Feature + 'static) -> Self {
        let feature: Box<dyn Feature> = Box::new(feature);
        self.rules.features = features([feature]);
        self
    }

    /// Requests a resource and returns the session number.
    pub(super) fn bind(&mut self, account: &str, resource: Option<&str>) -> u64 {
        self.bind_with(account, resource, BindParams::default())
    }

    /// Requests a resource with XEP-0386 parameters and returns the session number.
    pub(super) fn bind_with(
        &mut self,
        account: &str,
        resource: Option<&str>,
        terms: BindParams,
    ) -> u64 {
        self.sessions += 1;
        let session = self.sessions;
        let bind = ResourceBindRequest {
            is_rechecked: false,
            session: SessionId(session),
            resource: resource.map(str::to_owned),
            random: format!("random-{session}"),
            params: terms,
        };
        self.input(&bare(account), AccountInput::Bind(bind));
        session
    }

    /// Binds `client` and asserts success.
    pub(super) fn connect(&mut self, client: &str) -> u64 {
        let full = jid(client);
        let session = self.bind(full.bare().as_str(), full.resource());
        assert_eq!(
            self.bound.get(&session),
            Some(&Ok(full)),
            "{client} is bound"
        );
        session
    }

    /// Binds `client`, requests the roster and sends presence, then discards all received stanzas.
    pub(super) fn login(&mut self, client: &str) {
        self.connect(client);
        self.send(
            client,
            "<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>",
        );
        self.send(client, "<presence/>");
        self.clear_received();
    }

    /// Binds `client` and sends presence, keeping the received stanzas.
    pub(super) fn login_and_keep(&mut self, client: &str) {
        self.connect(client);
        self.send(client, "<presence/>");
    }

    /// Subscribes the client's session to the pushes of a topic.
    pub(super) fn follow(&mut self, client: &str, topic: &'static str) {
        let client = jid(client);
        let account = self.accounts.get_mut(&client.bare()).unwrap();
        let session = account.account.sessions.at_mut(&client).unwrap();
        session.features().follow(topic);
    }

    /// Simulates a crash: drops the account's in-memory state and all its sessions.
    pub(super) fn crash(&mut self, account: &str) {
        self.accounts.remove(&bare(account));
        self.clients
            .retain(|client, _| client.bare().as_str() != account);
    }

    /// Subscribes two accounts to each other, and discards the resulting stanzas.
    pub(super) fn befriend(&mut self, one: &str, other: &str) {
        for (from, to) in [(one, other), (other, one)] {
            let to_bare = jid(to).bare();
            let from_bare = jid(from).bare();
            self.send(
                from,
                &format!("<presence type='subscribe' to='{to_bare}'/>"),
            );
            self.send(
                to,
                &format!("<presence type='subscribed' to='{from_bare}'/>"),
            );
        }
        self.clear_received();
    }

    /// Sends a stanza from the client.
    pub(super) fn send(&mut self, client: &str, xml: &str) {
        self.send_at_once(client, &[xml]);
    }

    /// Sends several stanzas from the client. The account handles all of them before any stanza that they cause.
    pub(super) fn send_at_once(&mut self, client: &str, stanzas: &[&str]) {
        let client = jid(client);
        let id = SessionId(self.clients.get(&client).map_or(0, |client| client.session));
        let account = client.bare();
        let session = SessionKey { jid: client, id };
        let mut inputs = stanzas.iter().map(|xml| AccountInput::Sent {
            session: session.clone(),
            stanza: parse(xml),
            ingress: None,
        });
        let Some(last) = inputs.next_back() else {
            return;
        };
        self.todo
            .extend(inputs.map(|input| (account.clone(), input)));
        self.input(&account, last);
    }

    /// Ends the client's session, which hands the `undelivered` stanzas back to the account for rerouting.
    pub(super) fn disconnect(&mut self, client: &str, undelivered: Vec<SessionDelivery>) {
        let client = jid(client);
        let Some(gone) = self.clients.remove(&client) else {
            return;
        };
        let session = SessionKey {
            jid: client.clone(),
            id: SessionId(gone.session),
        };
        self.input(
            &client.bare(),
            AccountInput::Unbound {
                session,
                undelivered,
            },
        );
    }

    /// Simulates a lost connection that the client may resume (XEP-0198 §5). `waiting` holds the
    /// messages that the client has not acknowledged.
    pub(super) fn detach(&mut self, client: &str, waiting: Vec<SessionDelivery>) {
        let client = jid(client);
        let session = SessionId(self.clients[&client].session);
        self.input(&client.bare(), AccountInput::Detached { session, waiting });
    }

    /// Resumes the client's session.
    pub(super) fn resume(&mut self, client: &str) {
        self.indicate(client, ClientState::Active);
    }

    /// Sets the client's state to active or inactive.
    pub(super) fn indicate(&mut self, client: &str, state: ClientState) {
        let client = jid(client);
        let session = SessionId(self.clients[&client].session);
        self.input(&client.bare(), AccountInput::Connected(session, state));
    }

    /// Confirms that the client has received the stored messages with these ids.
    pub(super) fn confirm(&mut self, client: &str, rows: Vec<StoredMessageId>) {
        let client = jid(client);
        let session = SessionId(self.clients[&client].session);
        self.input(&client.bare(), AccountInput::Confirmed { session, rows });
    }

    /// The account's stored messages that no client has confirmed.
    pub(super) fn owed(&self, account: &str) -> Vec<MessageRow> {
        let account = bare(account);
        let owed = self.log.read_owed(&account, None, 10_000);
        owed.now_or_never().unwrap().unwrap()
    }

    /// Makes the client's session reject further deliveries.
    pub(super) fn refuse(&mut self, client: &str, why: BatchRejectReason) {
        self.clients.get_mut(&jid(client)).unwrap().refuses = Some(why);
    }

    /// The stanzas that the client received since the last call, as XML without `<stanza-id/>` elements.
    pub(super) fn received(&mut self, client: &str) -> Vec<String> {
        let deliveries = self.deliveries(client).into_iter();
        let without_id = deliveries.map(|mut delivery| {
            delivery
                .stanza
                .retain(|name| !name.is("stanza-id", ns::STANZA_ID));
            write(&delivery.stanza)
        });
        without_id.collect()
    }

    /// The client's deliveries since the last call.
    pub(super) fn deliveries(&mut self, client: &str) -> Vec<SessionDelivery> {
        let client = self.clients.get_mut(&jid(client));
        client
            .map(|client| std::mem::take(&mut client.received))
            .unwrap_or_default()
    }

    /// Discards all received stanzas.
    pub(super) fn clear_received(&mut self) {
        for client in self.clients.values_mut() {
            client.received.clear();
        }
    }

    pub(super) fn is_connected(&self, client: &str) -> bool {
        self.clients.contains_key(&jid(client))
    }

    /// Makes the store and the log fail, or recover.
    pub(super) fn fail_store(&mut self, fails: bool) {
        self.failing = fails;
        let failure = fails.then(|| StoreError::Unavailable("test".to_owned()));
        self.log.inject_failure(failure.clone());
        self.store.inject_failure(failure);
    }

    /// Unloads the account, as a shard does with idle ones.
    pub(super) fn unload(&mut self, account: &str) {
        self.accounts.remove(&bare(account));
    }

    /// Serialises each session of the account into the form that is sent to a node that takes over the account.
    pub(super) fn registrations(&self, account: &str) -> Vec<SessionRegistration> {
        let home = &self.accounts[&bare(account)].account;
        let registration = |session: &super::super::session::AccountSession| {
            let (state, unconfirmed) = home.serialize_session(session.key.id).unwrap();
            SessionRegistration {
                key: session.key.clone(),
                state,
                unconfirmed,
                confirmed: Vec::new(),
                is_suspended: false,
            }
        };
        home.sessions.iter().map(registration).collect()
    }

    /// Simulates a move of the account to another node: drops it from memory, reloads it and
    /// restores its sessions. Does nothing if the account is not loaded or the store is failing.
    pub(super) fn move_home(&mut self, account: &str) {
        self.is_only_home = false;
        let jid = bare(account);
        if self.failing || !self.accounts.contains_key(&jid) {
            return;
        }
        let held = self.accounts.get_mut(&jid);
        let held = held.map(|home| home.account.take_held());
        let held = held.unwrap_or_default();
        let takes_nothing: Vec<SessionId> = held.iter().map(|(session, _)| *session).collect();
        let mut sessions = self.registrations(account);
        self.accounts.remove(&jid);
        let refused = held.into_iter().map(|(session, batch)| {
            let why = BatchRejectReason::Gone;
            AccountInput::Refused {
                session,
                why,
                batch,
            }
        });
        let refused: Vec<_> = refused.collect();
        self.input(&jid, AccountInput::Registered(sessions.clone()));
        for refused in refused {
            self.input(&jid, refused);
        }
        if self.accounts.contains_key(&jid) {
            let mut again = self.registrations(account);
            // Leave closing sessions out of the comparison. The deliveries that they rejected may
            // be offered again after the move, which changes their state.
            for registered in [&mut sessions, &mut again] {
                registered.retain(|session| !takes_nothing.contains(&session.key.id));
            }
            assert_eq!(again, sessions, "{account}");
        }
    }

    /// Simulates a takeover by another node: opens the account's message log with a higher fencing
    /// token (epoch). The loaded account is not told, so its next append is rejected.
    pub(super) fn fence(&mut self, account: &str) {
        self.is_only_home = false;
        let account = bare(account);
        let home = self.accounts.get(&account);
        let epoch = home.map_or(0, |home| home.account.epoch()) + 1;
        drop(self.log.open(&account, epoch).now_or_never().unwrap());
    }

    /// Queues all `inputs` before the account handles any, as happens when they arrive during a store write.
    pub(super) fn input_together<const N: usize>(
        &mut self,
        account: &str,
        inputs: [AccountInput; N],
    ) {
        let account = bare(account);
        let home = self.accounts.get_mut(&account).unwrap();
        for input in inputs {
            home.queue
                .push_back((input, InputSourceAndPermit::default()));
        }
        self.work(&account, None, EffectsAwaitingStoreWrite::new());
    }

    /// Passes an input to an account and processes all resulting inputs.
    pub(super) fn input(&mut self, account: &BareJid, input: AccountInput) {
        self.todo.push_back((account.clone(), input));
        let mut steps = 0;
        while let Some((account, input)) = self.todo.pop_front() {
            steps += 1;
            assert!(steps < 100_000, "endless input loop");
            self.handle(&account, input);
        }
        self.check();
    }
}
