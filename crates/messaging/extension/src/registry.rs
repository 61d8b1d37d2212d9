//! The registry in which features register their handlers at startup.

use std::fmt;
use std::sync::Arc;

use rookery_storage::StoreError;

use crate::Feature;
use crate::account::{AccountData, FeatureStateUpdate};
use crate::account_node::{AccountDiscoNodes, HostDiscoNodes, OwnerOnlyDiscoNode};
use crate::archiving::ArchivingPolicy;
use crate::before_login::PreLoginIqHandler;
use crate::command::AdHocCommand;
use crate::features::{InstalledFeatures, InstalledHandlers, SessionDataReader};
use crate::filter::StanzaFilter;
use crate::host_handler::HostStanzaHandler;
use crate::iq::{
    EmptyPayloadIqHandler, EmptyPayloadIqSpec, ErasedIqHandler, IqAnswer, IqContext, IqHandler,
    IqHandlerAdapter, IqRequest,
};
use crate::session_data::SessionData;
use crate::session_events::SessionEventHandler;
use crate::strangers::StrangerPolicy;
use crate::stream_feature::StreamFeature;
use crate::undelivered::UndeliveredMessageHandler;

/// A conflict between features. Detected only at startup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeatureConflictError {
    /// Two features registered a handler for the same IQ payload.
    #[error(
        "two features handle the IQ payload {{{namespace}}}{name} (the second is {feature}); this is a bug"
    )]
    IqHandler {
        /// The payload's namespace.
        namespace: &'static str,
        /// The payload's name.
        name: &'static str,
        /// The name of the feature that was installed second.
        feature: &'static str,
    },
    /// Two features store records of the same kind.
    #[error(
        "two features store records of the kind {kind:?} (the second is {feature}); this is a bug"
    )]
    RecordKind {
        /// The record kind that both features use.
        kind: &'static str,
        /// The name of the feature that was installed second.
        feature: &'static str,
    },
    /// Two features serialise session data under the same name.
    #[error(
        "two features serialise session data as {name:?} (the second is {feature}); this is a bug"
    )]
    SessionData {
        /// The session data name that both features use.
        name: &'static str,
        /// The name of the feature that was installed second.
        feature: &'static str,
    },
    /// Two features have the same name.
    #[error("the feature {0} is installed twice; this is a bug")]
    FeatureName(&'static str),
}

/// Collects the handlers that features register.
#[derive(Default)]
pub struct FeatureRegistry {
    inner: InstalledHandlers,
    installing: &'static str,
    error: Option<FeatureConflictError>,
}

// === impl FeatureRegistry ===

impl FeatureRegistry {
    /// An empty registry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Installs a feature.
    pub fn install(&mut self, feature: Box<dyn Feature>) {
        let spec = feature.spec();
        if self.inner.specs.iter().any(|other| other.name == spec.name) {
            self.record_conflict(FeatureConflictError::FeatureName(spec.name));
            return;
        }
        self.installing = spec.name;
        self.inner.specs.push(spec);
        feature.install(self);
    }

    /// Attaches a handler of IQ requests.
    pub fn iq<H: IqHandler>(&mut self, handler: H) {
        self.iq_in(H::Request::NAMESPACE, handler);
    }

    /// Attaches a handler for its request in another namespace, such as that of an earlier version.
    pub fn iq_in<H: IqHandler>(&mut self, namespace: &'static str, handler: H) {
        self.add_iq_handler(
            namespace,
            H::Request::NAME,
            Box::new(IqHandlerAdapter(handler)),
        );
    }

    /// Attaches a function that answers a request with an empty payload.
    pub fn answer(
        &mut self,
        request: EmptyPayloadIqSpec,
        answer: impl Fn(IqContext<'_>) -> IqAnswer + Send + Sync + 'static,
    ) {
        let (namespace, name) = (request.namespace, request.name);
        self.add_iq_handler(
            namespace,
            name,
            Box::new(EmptyPayloadIqHandler(request, answer)),
        );
    }

    fn add_iq_handler(
        &mut self,
        namespace: &'static str,
        name: &'static str,
        handler: Box<dyn ErasedIqHandler>,
    ) {
        if self.inner.iq.insert((namespace, name), handler).is_some() {
            let feature = self.installing;
            self.record_conflict(FeatureConflictError::IqHandler {
                namespace,
                name,
                feature,
            });
        }
    }

    /// Registers an element to advertise in `<stream:features/>`.
    pub fn stream_feature(&mut self, feature: impl StreamFeature) {
        self.inner.stream.push(Box::new(feature));
    }

    /// Attaches a handler for requests from unauthenticated clients.
    pub fn before_login(&mut self, handler: impl PreLoginIqHandler) {
        self.inner.before_login.push(Box::new(handler));
    }

    /// Registers a stanza filter, which runs after the filters that are already registered.
    pub fn filter(&mut self, filter: impl StanzaFilter) {
        self.inner.filters.push(Box::new(filter));
    }

    /// Attaches a handler of session events.
    pub fn session_events(&mut self, events: impl SessionEventHandler) {
        self.inner.events.push(Box::new(events));
    }

    /// Attaches a handler of messages and presence to a host.
    pub fn host_handler(&mut self, handler: impl HostStanzaHandler) {
        self.inner.host.push(Box::new(handler));
    }

    /// Attaches the policy that decides about first contacts, in place of an earlier one.
    pub fn stranger_policy(&mut self, policy: impl StrangerPolicy) {
        self.inner.strangers = Some(Box::new(policy));
    }

    /// Attaches a policy that decides which conversations are archived.
    pub fn archiving(&mut self, archiving: impl ArchivingPolicy) {
        self.inner.archiving.push(Box::new(archiving));
    }

    /// Registers a service discovery node that every account has and only its owner may query.
    pub fn account_node(&mut self, node: impl OwnerOnlyDiscoNode) {
        self.inner.account_nodes.push(Box::new(node));
    }

    /// Registers a handler for service discovery nodes that differ between accounts, such as PEP nodes.
    pub fn account_nodes(&mut self, nodes: impl AccountDiscoNodes) {
        self.inner.per_account_nodes.push(Box::new(nodes));
    }

    /// Registers a handler for service discovery nodes of hosts.
    pub fn host_nodes(&mut self, nodes: impl HostDiscoNodes) {
        self.inner.host_nodes.push(Box::new(nodes));
    }

    /// Names the source of the namespaces and commands that the provider's backend adds to service discovery.
    pub fn app_requests(&mut self, hooks: rookery_delivery::Hooks) {
        self.inner.hooks = hooks;
    }

    /// Registers an ad-hoc command (XEP-0050).
    pub fn command(&mut self, command: impl AdHocCommand) {
        self.inner.commands.push(Box::new(command));
    }

    /// Registers a handler for messages that no active client has received, such as one that sends
    /// push notifications.
    pub fn waiting_message_handler(&mut self, waiting: impl UndeliveredMessageHandler) {
        self.inner.waiting_message_handlers.push(Box::new(waiting));
    }

    /// Registers in-memory state that is loaded with each account.
    pub fn account_data<T: AccountData>(&mut self) {
        if self.inner.account_data_kinds.contains(&T::KIND) {
            let (kind, feature) = (T::KIND, self.installing);
            return self.record_conflict(FeatureConflictError::RecordKind { kind, feature });
        }
        self.inner.account_data_kinds.push(T::KIND);
        self.inner
            .account_data_readers
            .push(|records| T::read(records).map(FeatureStateUpdate::new));
    }

    /// Registers `read` as the deserialiser for session data of type `T`.
    pub fn session_data<T: SessionData>(
        &mut self,
        read: impl Fn(&[u8]) -> Result<T, StoreError> + Send + Sync + 'static,
    ) {
        let read: SessionDataReader = Box::new(move |record| {
            read(record)
                .map(Some)
                .map(FeatureStateUpdate::for_session_data)
        });
        if self
            .inner
            .session_data_readers
            .insert(T::NAME, read)
            .is_some()
        {
            let (name, feature) = (T::NAME, self.installing);
            self.record_conflict(FeatureConflictError::SessionData { name, feature });
        }
    }

    /// Remembers the first conflict between features, which `freeze` then returns.
    fn record_conflict(&mut self, error: FeatureConflictError) {
        self.error.get_or_insert(error);
    }

    /// Ends the installation, and returns the immutable set of features or the first conflict between them.
    pub fn freeze(self) -> Result<InstalledFeatures, FeatureConflictError> {
        match self.error {
            Some(error) => Err(error),
            None => Ok(InstalledFeatures {
                inner: Arc::new(self.inner),
            }),
        }
    }
}

impl fmt::Debug for FeatureRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeatureRegistry")
            .field("installed", &self.inner.specs.len())
            .finish_non_exhaustive()
    }
}
