//! Benchmarks of the server's features: their stanza filters, and the reply to a `disco#info` query.

use std::hint::black_box;
use std::sync::Arc;

use rookery_auth::{AccountManager, Authenticator, AuthenticatorDependencies};
use rookery_extension::{
    AccountView, EmptyRoster, EmptySessionsView, FeatureRegistry, FeatureStateMap, FilterVerdict,
    InstalledFeatures, IqAddressee, IqAnswer, IqContext, IqMethod, VirtualHost,
};
use rookery_features::{FeatureDependencies, FeaturesConfig, catalog};
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings, TaskScope};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::WriteFencingToken;
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_xml::{Element, StreamNamespaces, XmlLimits};
use tokio::runtime::Runtime;

/// Installs all of the server's features with their default configuration.
pub(crate) fn installed() -> InstalledFeatures {
    let store = Arc::new(MemoryStore::new());
    let runtime = Runtime::new().unwrap();
    let parts = FeatureDependencies {
        clock: Clock::system(),
        store: store.clone(),
        log: Arc::new(MemoryMessageLog::new()),
        archive: ReloadableSettings::new(rookery_features::archive::ArchiveConfig::default()),
        accounts: accounts(store, &runtime),
        metrics: rookery_telemetry::MetricRegistry::new(),
        files: None,
        occupants: None,
        scope: TaskScope::new("features", runtime.handle().clone(), 1),
        upload_domains: DomainSet::default(),
        hosts: ReloadableSettings::default(),
    };
    let mut registry = FeatureRegistry::new();
    for feature in catalog(&ReloadableSettings::new(FeaturesConfig::default()), &parts) {
        registry.install(feature);
    }
    registry.freeze().unwrap()
}

pub(crate) fn host() -> VirtualHost {
    VirtualHost::new(BareJid::parse("example.com").unwrap())
}

/// Builds the account manager that the features need as a dependency. No benchmark creates an account with it.
fn accounts(store: Arc<MemoryStore>, runtime: &Runtime) -> AccountManager {
    let config = rookery_auth::AuthConfig::default();
    let services = AuthenticatorDependencies {
        store: store.clone(),
        scope: TaskScope::new("instructions", runtime.handle().clone(), 1),
        clock: Clock::system(),
        registry: rookery_telemetry::MetricRegistry::new(),
        secret: [7; 32],
    };
    let authenticator = Authenticator::new(&config, ReloadableSettings::default(), services);
    let hosts = DomainSet::from_iter([host().name()]);
    AccountManager::new(&config, hosts, store, authenticator.hashing().clone())
}

fn view(jid: &BareJid) -> AccountView<'_> {
    AccountView {
        jid,
        fence: WriteFencingToken::NONE,
        access: rookery_storage::AccountAccess::INITIAL,
        feature_state: FeatureStateMap::EMPTY,
        roster: &EmptyRoster,
        sessions: &EmptySessionsView,
        available: true,
        now: 0,
    }
}

/// Benchmark: runs a message through the sender's outbound filters and the recipient's inbound filters.
pub(crate) fn filters() -> Box<dyn FnMut()> {
    let features = installed();
    let [sender, receiver] =
        ["juliet@example.com", "romeo@example.com"].map(|jid| BareJid::parse(jid).unwrap());
    let mut stanza = crate::stanza::read(crate::samples::MESSAGE);
    stanza.from = Some(Jid::parse("juliet@example.com/balcony").unwrap());
    Box::new(move || {
        let stanza = black_box(&mut stanza);
        assert_eq!(
            features.outbound(stanza, view(&sender)),
            FilterVerdict::Pass
        );
        assert_eq!(
            features.inbound(stanza, view(&receiver)),
            FilterVerdict::Pass
        );
    })
}

pub(crate) fn disco() -> Box<dyn FnMut()> {
    let features = installed();
    let host = Arc::new(host());
    let from = Jid::parse("juliet@example.com/balcony").unwrap();
    let account = from.bare();
    let query = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
    let namespaces = StreamNamespaces::with_default("jabber:client");
    let query = Element::parse(query.as_bytes(), &namespaces, &XmlLimits::default()).unwrap();
    Box::new(move || {
        let context = IqContext {
            method: IqMethod::Get,
            from: &from,
            addressee: &IqAddressee::Host,
            host: &host,
            account: view(&account),
            features: &features,
        };
        let answer = features.answer(black_box(&query), context);
        assert!(matches!(answer, Some(IqAnswer::Now(Ok(Some(_))))));
    })
}
