//! Test fixture: a host with all features installed, and helpers that send requests to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_extension::{
    AccountView, ContactAddressKind, EmptyRoster, EmptySessionsView, FeatureAction,
    FeatureRegistry, FeatureStateMap, FilterVerdict, HostContactAddresses, InstalledFeatures,
    IqAddressee, IqAnswer, IqAnswerWithActions, IqContext, IqMethod, PresenceEvent,
    ResultMessageSink, SenderRelationToAccount, UndeliveredMessage, VirtualHost,
};
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings, TaskScope};
use rookery_stanza::{BareJid, Jid, Stanza, StanzaError, ns};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{MemoryMessageLog, MessageLogPagingExt as _};
use rookery_storage::records::to_stanza_error;
use rookery_storage::{
    AccountRecordStore, AccountStore, ScramCredentials, ScramKeys, WriteFencingToken,
};
use rookery_xml::{Element, StreamNamespaces, XmlLimits};

use tokio::runtime::Handle;

use crate::{FeatureDependencies, FeaturesConfig, archive, catalog};

/// The reply to a request, or `None` if no handler matched.
pub(crate) type IqReply = Option<Result<Option<Element>, StanzaError>>;

/// A host with all features installed.
pub(crate) struct TestHost {
    pub(crate) host: Arc<VirtualHost>,
    pub(crate) features: InstalledFeatures,
    pub(crate) clock: Clock,
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) log: Arc<MemoryMessageLog>,
    pub(crate) metrics: rookery_telemetry::MetricRegistry,
    home: Mutex<FakeAccountActor>,
}

/// A fake actor for the test account (juliet). It holds the account's feature state, and records
/// the `FeatureAction`s that features request.
#[derive(Default)]
struct FakeAccountActor {
    kept: FeatureStateMap,
    available: bool,
    now: u64,
    orders: Vec<FeatureAction>,
    /// Stanzas other than replies that were sent to the requesting session.
    results: Arc<Mutex<Vec<Stanza>>>,
}

/// Collects the results sent to the requesting session.
struct ResultCollector(Arc<Mutex<Vec<Stanza>>>);

impl ResultMessageSink for ResultCollector {
    fn send<'a>(
        &'a mut self,
        results: &'a mut (dyn Iterator<Item = Stanza> + Send),
    ) -> BoxFuture<'a, Result<(), StanzaError>> {
        self.0.lock().extend(results);
        ready(Ok(())).boxed()
    }
}

impl TestHost {
    pub(crate) fn new() -> Self {
        Self::build(
            host(HostContactAddresses::default()),
            &FeaturesConfig::default(),
        )
    }

    pub(crate) fn with_host(host: VirtualHost) -> Self {
        Self::build(host, &FeaturesConfig::default())
    }

    pub(crate) fn with_config(config: &FeaturesConfig) -> Self {
        Self::build(host(HostContactAddresses::default()), config)
    }

    fn build(host: VirtualHost, config: &FeaturesConfig) -> Self {
        let store = store();
        let parts = parts_on(store.clone());
        let log = Arc::new(MemoryMessageLog::new());
        let parts = FeatureDependencies {
            log: log.clone(),
            ..parts
        };
        let mut registry = FeatureRegistry::new();
        for feature in catalog(&ReloadableSettings::new(config.clone()), &parts) {
            registry.install(feature);
        }
        Self {
            host: Arc::new(host),
            features: registry.freeze().unwrap(),
            clock: parts.clock,
            store,
            log,
            metrics: parts.metrics,
            home: Mutex::default(),
        }
    }

    /// Sets the current time, in unix milliseconds.
    pub(crate) fn at(&self, now: u64) {
        self.home.lock().now = now;
    }

    /// Returns and clears the actions that features have requested since the last call. Omits
    /// `UpdateState` and `Store` actions, which the fixture applies immediately.
    pub(crate) fn orders(&self) -> Vec<FeatureAction> {
        std::mem::take(&mut self.home.lock().orders)
    }

    /// Reloads the account's state from the store.
    pub(crate) fn reload(&self) {
        let kinds = self.features.data_kinds();
        let loaded = resolve(self.store.load_account(&juliet(), kinds));
        let data = loaded.unwrap().unwrap().data;
        self.home.lock().kept = self.features.load_account_data(&data).unwrap();
    }

    /// Runs the outbound filters on a stanza from one of juliet's clients.
    pub(crate) fn outbound(&self, xml: &str) -> (FilterVerdict, Stanza) {
        self.filtered(xml, InstalledFeatures::outbound)
    }

    /// Runs the inbound filters on a stanza for juliet.
    pub(crate) fn inbound(&self, xml: &str) -> (FilterVerdict, Stanza) {
        self.filtered(xml, InstalledFeatures::inbound)
    }

    fn filtered(
        &self,
        xml: &str,
        filter: impl Fn(&InstalledFeatures, &mut Stanza, AccountView<'_>) -> FilterVerdict,
    ) -> (FilterVerdict, Stanza) {
        let mut stanza = stanza(xml);
        let verdict = self.with_view(|view| filter(&self.features, &mut stanza, view));
        (verdict, stanza)
    }

    /// Runs the host handlers on a stanza from one of juliet's clients.
    pub(crate) fn to_host(&self, xml: &str) -> Option<Result<Vec<Stanza>, StanzaError>> {
        let stanza = stanza(xml);
        self.with_view(|view| {
            self.features
                .handle_client_stanza_to_host(&stanza, &self.host, view)
        })
    }

    /// Runs the host handlers on a message from another server, and returns the stanzas that they send.
    pub(crate) fn received_at_host(&self, xml: &str) -> Option<Vec<Stanza>> {
        self.features
            .handle_external_message_to_host(&stanza(xml), &self.host)
    }

    /// Simulates one of juliet's clients sending a stanza to another server.
    pub(crate) fn send_to_other_server(&self, xml: &str) {
        let orders = self.with_view(|view| self.features.on_send_to_remote(&stanza(xml), view));
        self.apply_orders(orders);
    }

    /// Whether the stanza filters allow the test account (juliet) to exchange presence with the JID `with`.
    pub(crate) fn shares_presence(&self, with: &str) -> bool {
        let with = Jid::parse(with).unwrap();
        self.with_view(|view| self.features.shares_presence(&with, view))
    }

    /// Simulates a presence broadcast by juliet. `available` is whether her account still has an
    /// available resource afterwards.
    pub(crate) fn broadcast(&self, xml: &str, available: bool) {
        let presence = stanza(xml);
        let session = Jid::parse("juliet@montague.lit/balcony").unwrap();
        let before = std::mem::replace(&mut self.home.lock().available, available);
        let event = PresenceEvent {
            last_seen: self.with_view(|view| view.now),
            session: &session,
            stanza: &presence,
            initial: !before,
        };
        let orders = self.with_view(|view| self.features.on_presence(event, view));
        self.apply_orders(orders);
    }

    /// Passes the features a presence subscription request for the test account (juliet). Returns the resulting actions
    /// if a feature approves it automatically, or else `None`.
    pub(crate) fn requested(&self, request: &Stanza) -> Option<Vec<FeatureAction>> {
        let orders = self.with_view(|view| self.features.on_subscription_request(request, view))?;
        self.apply_orders(orders.clone());
        Some(orders)
    }

    /// Simulates an undelivered message for juliet. `count` is the number of undelivered messages.
    pub(crate) fn waits(&self, xml: &str, count: u64) {
        let message = stanza(xml);
        let waiting = UndeliveredMessage {
            stanza: &message,
            count,
        };
        let orders = self.with_view(|view| self.features.on_messages_waiting(&[waiting], view));
        self.apply_orders(orders);
    }

    /// Simulates a reply to a request that juliet's account sent.
    pub(crate) fn answered_from_outside(
        &self,
        from: &Jid,
        id: &str,
        answer: Result<(), &StanzaError>,
    ) {
        let orders = self.with_view(|view| self.features.on_iq_reply(from, id, answer, view));
        self.apply_orders(orders);
    }

    /// Takes the stanzas sent to the requesting session since the last call.
    pub(crate) fn results(&self) -> Vec<Stanza> {
        std::mem::take(&mut self.home.lock().results.lock())
    }

    fn with_view<T>(&self, look: impl FnOnce(AccountView<'_>) -> T) -> T {
        let (kept, available, now) = {
            let home = self.home.lock();
            (home.kept.clone(), home.available, home.now)
        };
        look(AccountView {
            jid: &juliet(),
            fence: WriteFencingToken::NONE,
            access: rookery_storage::AccountAccess::INITIAL,
            feature_state: &kept,
            roster: &EmptyRoster,
            sessions: &EmptySessionsView,
            available,
            now,
        })
    }

    fn apply_orders(&self, orders: Vec<FeatureAction>) {
        for order in orders {
            match order {
                FeatureAction::UpdateState(keep) => self.home.lock().kept.apply(keep),
                FeatureAction::Store(update) => {
                    resolve(self.store.update_data(update, WriteFencingToken::NONE)).unwrap();
                }
                order => self.home.lock().orders.push(order),
            }
        }
    }

    /// Sends an IQ get to the host.
    pub(crate) fn get_on_host(&self, payload: &str) -> IqReply {
        self.request(IqMethod::Get, payload, &IqAddressee::Host)
    }

    /// Sends an IQ set to the host.
    pub(crate) fn set_on_host(&self, payload: &str) -> IqReply {
        self.request(IqMethod::Set, payload, &IqAddressee::Host)
    }

    /// Sends an IQ get to the test account (juliet) from itself, a subscriber or a stranger, as `relation` says.
    pub(crate) fn get_on_account(
        &self,
        payload: &str,
        relation: SenderRelationToAccount,
    ) -> IqReply {
        self.request(IqMethod::Get, payload, &to_juliet(relation))
    }

    /// Sends an IQ get from juliet to her own account.
    pub(crate) fn get_on_own(&self, payload: &str) -> IqReply {
        self.get_on_account(payload, SenderRelationToAccount::Own)
    }

    /// Sends an IQ set from juliet to her own account.
    pub(crate) fn set_on_own(&self, payload: &str) -> IqReply {
        self.set_on_account(payload, SenderRelationToAccount::Own)
    }

    /// Whether juliet's conversation with an address is archived.
    pub(crate) fn archives(&self, contact: &str) -> bool {
        let contact = Jid::parse(contact).unwrap();
        self.with_view(|view| self.features.should_archive(&contact, &self.host, view))
    }

    /// Sends an IQ set to the test account (juliet) from itself, a subscriber or a stranger, as `relation` says.
    pub(crate) fn set_on_account(
        &self,
        payload: &str,
        relation: SenderRelationToAccount,
    ) -> IqReply {
        self.request(IqMethod::Set, payload, &to_juliet(relation))
    }

    /// Returns the payload of the host's reply.
    pub(crate) fn host_reply(&self, payload: &str) -> Element {
        result(self.get_on_host(payload))
    }

    /// Returns the payload of the server's reply on behalf of an account.
    pub(crate) fn account_reply(
        &self,
        payload: &str,
        relation: SenderRelationToAccount,
    ) -> Element {
        result(self.get_on_account(payload, relation))
    }

    pub(crate) fn host_announces(&self, feature: &str) -> bool {
        announces(&self.host_reply(INFO), feature)
    }

    pub(crate) fn account_announces(&self, feature: &str) -> bool {
        announces(
            &self.account_reply(INFO, SenderRelationToAccount::Own),
            feature,
        )
    }

    fn request(&self, method: IqMethod, payload: &str, addressee: &IqAddressee) -> IqReply {
        let from = match addressee {
            IqAddressee::Account(_, SenderRelationToAccount::Own) => "juliet@montague.lit/balcony",
            _ => "romeo@montague.lit/orchard",
        };
        let from = Jid::parse(from).unwrap();
        let payload = Element::parse_str(payload).unwrap();
        let (host, features) = (&self.host, &self.features);
        let answer = self.with_view(|account| {
            let context = IqContext {
                method,
                from: &from,
                addressee,
                host,
                account,
                features,
            };
            features.answer(&payload, context)
        });
        answer.map(|answer| self.finish(answer))
    }

    /// Resolves an `IqAnswer` to its final result, as an account's actor would. Treats every
    /// undelivered message as an offline message.
    fn finish(&self, answer: IqAnswer) -> Result<Option<Element>, StanzaError> {
        match answer {
            IqAnswer::Now(answer) => answer,
            IqAnswer::Later(answer) => resolve(answer),
            IqAnswer::Ordered(outcome) => {
                let IqAnswerWithActions {
                    answer,
                    before,
                    after,
                } = resolve(outcome);
                self.apply_orders(before);
                self.apply_orders(after);
                answer
            }
            IqAnswer::Results(results) => {
                self.apply_orders(results.actions.clone());
                let reader = ResultCollector(self.home.lock().results.clone());
                resolve(results.answer(Box::new(reader)))
            }
            IqAnswer::Offline(answer) => {
                let offline = resolve(self.log.list_owed(&juliet(), None, usize::MAX));
                self.finish(answer(offline.map_err(|error| to_stanza_error(&error))?))
            }
        }
    }
}

/// Feature dependencies for tests.
pub(crate) fn parts() -> FeatureDependencies {
    parts_on(store())
}

pub(crate) fn parts_on(store: Arc<MemoryStore>) -> FeatureDependencies {
    FeatureDependencies {
        clock: Clock::system(),
        accounts: accounts(store.clone()),
        files: None,
        upload_domains: DomainSet::from_iter(["upload.montague.lit"]),
        hosts: ReloadableSettings::default(),
        store,
        log: Arc::new(MemoryMessageLog::new()),
        archive: ReloadableSettings::new(archive::ArchiveConfig::default()),
        metrics: rookery_telemetry::MetricRegistry::new(),
    }
}

/// Builds the account manager for tests. Its password hashing works only inside the caller's Tokio runtime.
fn accounts(store: Arc<MemoryStore>) -> rookery_auth::AccountManager {
    let runtime = Handle::try_current().unwrap_or_else(|_| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.handle().clone()
    });
    let config = rookery_auth::AuthConfig::default();
    let services = rookery_auth::AuthenticatorDependencies {
        store: store.clone(),
        scope: TaskScope::new("test", runtime, 1),
        clock: Clock::system(),
        registry: rookery_telemetry::MetricRegistry::new(),
        secret: [7; 32],
    };
    let authenticator =
        rookery_auth::Authenticator::new(&config, ReloadableSettings::default(), services);
    let hosts = DomainSet::from_iter([montague().name()]);
    rookery_auth::AccountManager::new(&config, hosts, store, authenticator.hashing().clone())
        .with_clients(authenticator.clients().clone())
}

/// A store that has juliet's account.
pub(crate) fn store() -> Arc<MemoryStore> {
    let keys = || ScramKeys {
        salt: Vec::new(),
        iterations: 4096,
        stored_key: Vec::new(),
        server_key: Vec::new(),
    };
    let credentials = ScramCredentials {
        sha1: keys(),
        sha256: keys(),
        sha512: keys(),
    };
    let store = MemoryStore::new();
    resolve(store.create_accounts(vec![(juliet(), credentials)])).unwrap();
    Arc::new(store)
}

/// Resolves a future that waits only for the in-memory store.
fn resolve<T>(future: impl Future<Output = T>) -> T {
    future
        .now_or_never()
        .expect("a store in memory answers at once")
}

pub(crate) fn stanza(xml: &str) -> Stanza {
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    Stanza::parse(xml.to_owned().into(), &namespaces, &XmlLimits::default()).unwrap()
}

const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info'/>";

pub(crate) fn host_with_contacts() -> VirtualHost {
    let uris = |uris: &[&str]| uris.iter().map(ToString::to_string).collect();
    let addresses = BTreeMap::from([
        (
            ContactAddressKind::Status,
            uris(&["https://status.montague.lit"]),
        ),
        (
            ContactAddressKind::Abuse,
            uris(&["mailto:abuse@montague.lit", "xmpp:abuse@montague.lit"]),
        ),
        (ContactAddressKind::Sales, Vec::new()),
    ]);
    host(HostContactAddresses { addresses })
}

fn host(contacts: HostContactAddresses) -> VirtualHost {
    VirtualHost {
        contacts,
        ..montague()
    }
}

/// The test host, with default settings.
pub(crate) fn montague() -> VirtualHost {
    VirtualHost::new(BareJid::parse("montague.lit").unwrap())
}

pub(crate) fn juliet() -> BareJid {
    BareJid::parse("juliet@montague.lit").unwrap()
}

fn to_juliet(relation: SenderRelationToAccount) -> IqAddressee {
    IqAddressee::Account(juliet(), relation)
}

fn result(got: IqReply) -> Element {
    got.expect("an answer")
        .expect("no error")
        .expect("a payload")
}

fn announces(info: &Element, feature: &str) -> bool {
    let mut features = info
        .children()
        .filter(|child| child.is("feature", ns::DISCO_INFO));
    features.any(|child| child.attribute("var") == Some(feature))
}
