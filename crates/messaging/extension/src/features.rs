//! Dispatches calls to the installed features. If a feature panics, only the request that it was
//! handling fails.

use std::any::Any;
use std::collections::HashMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures_util::FutureExt;
use rookery_delivery::{AppRequestKinds, Hooks, RequestTarget};
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError};
use rookery_storage::{AccountRecord, StoreError};
use rookery_xml::Element;

use crate::account::{AccountView, FeatureStateMap, FeatureStateUpdate};
use crate::account_node::{AccountDiscoNodes, HostDiscoNodes, OwnerOnlyDiscoNode};
use crate::action::FeatureAction;
use crate::archiving::ArchivingPolicy;
use crate::before_login::PreLoginIqHandler;
use crate::command::AdHocCommand;
use crate::filter::{FilterVerdict, StanzaFilter};
use crate::host::VirtualHost;
use crate::host_handler::HostStanzaHandler;
use crate::iq::{ErasedIqHandler, IqAnswer, IqContext};
use crate::session_data::SerializedSessionData;
use crate::session_events::{PresenceEvent, SessionEventHandler};
use crate::sessions::SessionView;
use crate::spec::FeatureSpec;
use crate::stream_feature::{StreamFeature, StreamFeatureStage};
use crate::undelivered::UndeliveredMessageHandler;

/// All installed features. Cheap to clone.
#[derive(Clone, Default)]
pub struct InstalledFeatures {
    pub(crate) inner: Arc<InstalledHandlers>,
}

/// The handlers that features have registered.
#[derive(Default)]
pub(crate) struct InstalledHandlers {
    pub(crate) specs: Vec<FeatureSpec>,
    pub(crate) hooks: Hooks,
    pub(crate) iq: HashMap<(&'static str, &'static str), Box<dyn ErasedIqHandler>>,
    pub(crate) stream: Vec<Box<dyn StreamFeature>>,
    pub(crate) before_login: Vec<Box<dyn PreLoginIqHandler>>,
    pub(crate) filters: Vec<Box<dyn StanzaFilter>>,
    pub(crate) events: Vec<Box<dyn SessionEventHandler>>,
    pub(crate) host: Vec<Box<dyn HostStanzaHandler>>,
    pub(crate) archiving: Vec<Box<dyn ArchivingPolicy>>,
    pub(crate) strangers: Option<Box<dyn crate::StrangerPolicy>>,
    pub(crate) account_nodes: Vec<Box<dyn OwnerOnlyDiscoNode>>,
    pub(crate) per_account_nodes: Vec<Box<dyn AccountDiscoNodes>>,
    pub(crate) host_nodes: Vec<Box<dyn HostDiscoNodes>>,
    pub(crate) commands: Vec<Box<dyn AdHocCommand>>,
    pub(crate) waiting_message_handlers: Vec<Box<dyn UndeliveredMessageHandler>>,
    pub(crate) account_data_kinds: Vec<&'static str>,
    pub(crate) account_data_readers: Vec<AccountDataReader>,
    pub(crate) session_data_readers: HashMap<&'static str, SessionDataReader>,
}

/// Builds a feature's account data from the records of its kind.
pub(crate) type AccountDataReader = fn(&[AccountRecord]) -> Result<FeatureStateUpdate, StoreError>;

/// Deserialises a feature's session data.
pub(crate) type SessionDataReader =
    Box<dyn Fn(&[u8]) -> Result<FeatureStateUpdate, StoreError> + Send + Sync>;

// === impl InstalledFeatures ===

impl InstalledFeatures {
    /// The specs of the installed features, in order.
    pub fn specs(&self) -> &[FeatureSpec] {
        &self.inner.specs
    }

    /// Passes an IQ request to the handler for its payload. Returns `None`, meaning
    /// `service-unavailable`, if no handler accepts this payload for this addressee.
    ///
    /// If the handler panics, the requester gets `internal-server-error`.
    pub fn answer(&self, payload: &Element, context: IqContext<'_>) -> Option<IqAnswer> {
        let handler = self.inner.iq.get(&(payload.namespace(), payload.name()))?;
        let answer = AssertUnwindSafe(|| handler.handle(payload, context));
        catch_unwind(answer).map_or_else(
            |panic| Some(IqAnswer::Now(panic_error(panic))),
            |answer| answer.map(catch_panics),
        )
    }

    /// The namespaces of the IQ requests that features answer.
    pub fn iq_namespaces(&self) -> impl Iterator<Item = &'static str> {
        self.inner.iq.keys().map(|(namespace, _)| *namespace)
    }

    /// The requests to a host and its accounts that the provider's backend answers.
    pub fn app_request_kinds(&self, host: &VirtualHost) -> AppRequestKinds {
        (self.inner.hooks).app_request_kinds(RequestTarget::Host(host.name()))
    }

    /// The service discovery handler for the owner-only account node with this name.
    pub fn account_node(&self, node: &str) -> Option<&dyn OwnerOnlyDiscoNode> {
        let mut nodes = self.inner.account_nodes.iter().map(AsRef::as_ref);
        nodes.find(|known| known.node() == node)
    }

    /// The service discovery handlers for per-account nodes.
    pub fn nodes_of_accounts(&self) -> impl Iterator<Item = &dyn AccountDiscoNodes> {
        self.inner.per_account_nodes.iter().map(AsRef::as_ref)
    }

    /// The service discovery handlers for host nodes.
    pub fn nodes_of_hosts(&self) -> impl Iterator<Item = &dyn HostDiscoNodes> {
        self.inner.host_nodes.iter().map(AsRef::as_ref)
    }

    /// All registered ad-hoc commands.
    pub fn commands(&self) -> impl Iterator<Item = &dyn AdHocCommand> {
        self.inner.commands.iter().map(AsRef::as_ref)
    }

    /// The ad-hoc command that is registered for this service discovery node.
    pub fn command(&self, node: &str) -> Option<&dyn AdHocCommand> {
        self.commands().find(|command| command.node() == node)
    }

    /// The elements to announce among the stream features.
    pub fn stream_features(&self, stage: StreamFeatureStage, host: &VirtualHost) -> Vec<Element> {
        let features = self.inner.stream.iter();
        features
            .filter_map(|feature| feature.advertise(stage, host, self))
            .collect()
    }
}

/// Hooks that an account's actor calls while it loads the account and handles its stanzas.
impl InstalledFeatures {
    /// The kinds of stored records that must be loaded with an account to build its feature state.
    pub fn data_kinds(&self) -> &[&'static str] {
        &self.inner.account_data_kinds
    }

    /// Builds the feature state of an account from its records.
    ///
    /// # Errors
    /// A record cannot be read.
    pub fn load_account_data(
        &self,
        records: &[AccountRecord],
    ) -> Result<FeatureStateMap, StoreError> {
        let mut kept = FeatureStateMap::default();
        for (kind, read) in self
            .inner
            .account_data_kinds
            .iter()
            .zip(&self.inner.account_data_readers)
        {
            let mut of_kind = records.chunk_by(|one, other| one.kind == other.kind);
            let mine = of_kind
                .find(|records| records.first().is_some_and(|datum| datum.kind == *kind))
                .unwrap_or_default();
            if !mine.is_empty() {
                let mistake = |_| Err(StoreError::Corrupt(format!("reading {kind} failed")));
                let read = catch_unwind(|| read(mine)).unwrap_or_else(mistake);
                kept.apply(read?);
            }
        }
        Ok(kept)
    }

    /// Deserialises the state that features keep for a session, as saved by this or another node. A
    /// feature's unreadable data is dropped, unless it is marked as required.
    ///
    /// # Errors
    /// Required data cannot be read. The session must then be closed, because a stanza filter
    /// depends on that data.
    pub fn restore_session_data(
        &self,
        written: &[SerializedSessionData],
    ) -> Result<FeatureStateMap, StoreError> {
        let mut kept = FeatureStateMap::default();
        for it in written {
            let corrupt = |why: &str| Err(StoreError::Corrupt(format!("{}: {why}", it.name)));
            let read = match self.inner.session_data_readers.get(&*it.name) {
                Some(read) => {
                    catch_unwind(AssertUnwindSafe(|| read(&it.record))).unwrap_or_else(|_| {
                        corrupt("the feature panicked while decoding its session data")
                    })
                }
                None => corrupt("no installed feature can decode this session data"),
            };
            match read {
                Ok(keep) => kept.apply(keep),
                Err(error) if it.required => return Err(error),
                Err(error) => {
                    tracing::debug!(%error, "cannot decode a feature's session data; dropping it");
                }
            }
        }
        Ok(kept)
    }

    /// Runs the filters on a stanza that a client of the account sent.
    pub fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        self.filter_outbound(stanza, account).0
    }

    /// Like [`Self::outbound`], with the [rule](StanzaFilter::rule) that has stopped the stanza.
    pub fn filter_outbound(
        &self,
        stanza: &mut Stanza,
        account: AccountView<'_>,
    ) -> (FilterVerdict, &'static str) {
        self.run_filters(|filter| filter.outbound(stanza, account))
    }

    /// Runs the filters on a stanza for the account.
    pub fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        self.filter_inbound(stanza, account).0
    }

    /// Like [`Self::inbound`], with the [rule](StanzaFilter::rule) that has stopped the stanza.
    pub fn filter_inbound(
        &self,
        stanza: &mut Stanza,
        account: AccountView<'_>,
    ) -> (FilterVerdict, &'static str) {
        self.run_filters(|filter| filter.inbound(stanza, account))
    }

    /// Whether any filter needs to check this stanza for each session separately, through
    /// [`allows_delivery`](Self::allows_delivery). If a filter panics, the result is true.
    pub fn filters_per_session(&self, stanza: &Stanza, account: AccountView<'_>) -> bool {
        self.inner.filters.iter().any(|filter| {
            let asked = || filter.filters_per_session(stanza, account);
            catch_unwind(AssertUnwindSafe(asked)).unwrap_or(true)
        })
    }

    /// Whether the filters let a stanza that is addressed to the account's bare JID reach
    /// `session`, or be stored offline if `session` is `None`. Applies to messages and presence.
    /// False if a filter panics.
    pub fn allows_delivery(
        &self,
        stanza: &Stanza,
        session: Option<SessionView<'_>>,
        account: AccountView<'_>,
    ) -> bool {
        self.inner.filters.iter().all(|filter| {
            let asked = || filter.allows_delivery(stanza, session, account);
            catch_unwind(AssertUnwindSafe(asked)).unwrap_or(false)
        })
    }

    /// Whether the filters let the account exchange presence with an address. If one panics, the result is false.
    pub fn shares_presence(&self, with: &Jid, account: AccountView<'_>) -> bool {
        self.inner.filters.iter().all(|filter| {
            let asked = || filter.shares_presence(with, account);
            catch_unwind(AssertUnwindSafe(asked)).unwrap_or(false)
        })
    }

    /// Whether the account's messages with this address are archived. Any feature can veto.
    pub fn should_archive(
        &self,
        contact: &Jid,
        host: &VirtualHost,
        account: AccountView<'_>,
    ) -> bool {
        self.inner.archiving.iter().all(|archiving| {
            let asked = || archiving.should_archive(contact, host, account);
            catch_unwind(AssertUnwindSafe(asked)).unwrap_or(false)
        })
    }

    /// Whether the filters let an address receive a session's presence broadcast. If one panics, the result is false.
    pub fn shows_presence(&self, of: SessionView<'_>, to: &Jid, account: AccountView<'_>) -> bool {
        self.inner.filters.iter().all(|filter| {
            let asked =
                || filter.shares_presence(to, account) && filter.shows_presence(of, to, account);
            catch_unwind(AssertUnwindSafe(asked)).unwrap_or(false)
        })
    }

    /// The policy for stanzas between an account and addresses with which it has no subscription.
    pub fn stranger_policy(&self) -> Option<&dyn crate::StrangerPolicy> {
        self.inner.strangers.as_deref()
    }

    /// Runs the filters in order, and returns the first verdict that drops or bounces the stanza.
    fn run_filters(
        &self,
        mut ask: impl FnMut(&dyn StanzaFilter) -> FilterVerdict,
    ) -> (FilterVerdict, &'static str) {
        let ask_all = AssertUnwindSafe(|| {
            for filter in &self.inner.filters {
                match ask(&**filter) {
                    FilterVerdict::Pass => {}
                    verdict => return (verdict, filter.rule()),
                }
            }
            (FilterVerdict::Pass, "")
        });
        catch_unwind(ask_all).unwrap_or_else(|_| {
            (
                FilterVerdict::Refuse(Condition::InternalServerError.into()),
                "a filter that has failed",
            )
        })
    }

    /// Notifies the features of a presence broadcast, and returns the actions that they request.
    pub fn on_presence(
        &self,
        event: PresenceEvent<'_>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_session_event(|events| events.on_presence(event, account))
    }

    /// Notifies the features that a presence subscriber on another server has sent the account
    /// presence or an IQ result. Returns the actions that the features request.
    pub fn on_remote_contact_stanza(
        &self,
        stanza: &Stanza,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_session_event(|events| events.on_remote_contact_stanza(stanza, account))
    }

    /// Notifies the features of a client's reply to a feature's IQ, and returns the actions that they request.
    pub fn on_client_reply(
        &self,
        session: &Jid,
        tag: &str,
        answer: &Result<Option<Element>, StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_session_event(|events| events.on_client_reply(session, tag, answer, account))
    }

    /// Notifies the features of a client's newly discovered capabilities, and returns the actions that they request.
    pub fn on_features_discovered(
        &self,
        session: &Jid,
        features: &[Box<str>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_session_event(|events| {
            events.on_features_discovered(session, features, account)
        })
    }

    /// Collects from all features the messages to send to a contact whose presence subscription was just approved.
    pub fn on_subscriber_approved(&self, contact: &Jid, account: AccountView<'_>) -> Vec<Stanza> {
        self.dispatch_session_event(|events| events.on_subscriber_approved(contact, account))
    }

    /// Notifies the features that a client's stanza is about to go to another server, and returns their actions.
    pub fn on_send_to_remote(
        &self,
        stanza: &Stanza,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_session_event(|events| events.on_send_to_remote(stanza, account))
    }

    /// Offers a presence probe to the features in turn. Returns the actions of the first feature
    /// that recognises the probe's payload.
    pub fn on_probe(&self, probe: &Stanza, account: AccountView<'_>) -> Option<Vec<FeatureAction>> {
        let mut events = self.inner.events.iter();
        events.find_map(|events| {
            let asked = AssertUnwindSafe(|| events.on_probe(probe, account));
            catch_unwind(asked).unwrap_or_default()
        })
    }

    /// Asks each feature whether a subscription request is pre-approved, for example by an
    /// invitation token. Returns the actions of the first feature that says so.
    pub fn on_subscription_request(
        &self,
        request: &Stanza,
        account: AccountView<'_>,
    ) -> Option<Vec<FeatureAction>> {
        let mut events = self.inner.events.iter();
        events.find_map(|events| {
            let asked = AssertUnwindSafe(|| events.on_subscription_request(request, account));
            catch_unwind(asked).unwrap_or_default()
        })
    }

    /// Notifies the features that another account was removed, and returns the actions that they request.
    pub fn on_account_removed(
        &self,
        somebody: &BareJid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_session_event(|events| events.on_account_removed(somebody, account))
    }

    /// Notifies the features that a contact is removed from the roster, and returns the actions that they request.
    pub fn on_contact_removed(
        &self,
        contact: &BareJid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_session_event(|events| events.on_contact_removed(contact, account))
    }

    /// Collects the results of all session event handlers, and skips those that panic.
    fn dispatch_session_event<T>(
        &self,
        ask: impl Fn(&dyn SessionEventHandler) -> Vec<T>,
    ) -> Vec<T> {
        let events = self.inner.events.iter();
        events
            .flat_map(|events| {
                catch_unwind(AssertUnwindSafe(|| ask(&**events))).unwrap_or_default()
            })
            .collect()
    }

    /// Handles a stanza that a client addressed to a host, such as a multicast request. Returns the
    /// stanzas to send on the client's behalf, or an error. `None` if no handler recognises it.
    pub fn handle_client_stanza_to_host(
        &self,
        stanza: &Stanza,
        host: &Arc<VirtualHost>,
        account: AccountView<'_>,
    ) -> Option<Result<Vec<Stanza>, StanzaError>> {
        self.inner.host.iter().find_map(|handler| {
            let handled = AssertUnwindSafe(|| handler.handle(stanza, host, account));
            catch_unwind(handled)
                .unwrap_or_else(|_| Some(Err(Condition::InternalServerError.into())))
        })
    }

    /// Handles a message that another server or a component addressed to a host, such as an abuse
    /// report. Returns the messages to send as a result, or `None` if no handler recognises it.
    pub fn handle_external_message_to_host(
        &self,
        message: &Stanza,
        host: &Arc<VirtualHost>,
    ) -> Option<Vec<Stanza>> {
        self.inner.host.iter().find_map(|handler| {
            let received = AssertUnwindSafe(|| handler.receive(message, host));
            catch_unwind(received).unwrap_or_default()
        })
    }

    /// The pre-authentication handler for this namespace on a host.
    pub fn pre_login_handler(
        &self,
        namespace: &str,
        host: &VirtualHost,
        secure: bool,
    ) -> Option<&dyn PreLoginIqHandler> {
        self.enabled_pre_login_handlers(host, secure)
            .find(|handler| handler.namespace() == namespace)
    }

    /// The stream features that advertise the pre-authentication handlers of a host.
    pub fn pre_login_stream_features(&self, host: &VirtualHost, secure: bool) -> Vec<Element> {
        self.enabled_pre_login_handlers(host, secure)
            .map(PreLoginIqHandler::stream_feature)
            .collect()
    }

    fn enabled_pre_login_handlers(
        &self,
        host: &VirtualHost,
        secure: bool,
    ) -> impl Iterator<Item = &dyn PreLoginIqHandler> {
        let handlers = self.inner.before_login.iter().map(AsRef::as_ref);
        handlers.filter(move |handler| handler.is_enabled(host, secure))
    }
}

/// The error for a request whose handler panicked. The panic was logged where it happened.
fn panic_error(_: Box<dyn Any + Send>) -> Result<Option<Element>, StanzaError> {
    Err(StanzaError::new(Condition::InternalServerError))
}

/// Wraps an answer so that a panic in its asynchronous part is answered with `internal-server-error`.
fn catch_panics(answer: IqAnswer) -> IqAnswer {
    match answer {
        IqAnswer::Now(_) => answer,
        IqAnswer::Later(future) => {
            let caught = AssertUnwindSafe(future).catch_unwind();
            IqAnswer::Later(
                caught
                    .map(|answer| answer.unwrap_or_else(panic_error))
                    .boxed(),
            )
        }
        IqAnswer::Ordered(future) => {
            let caught = AssertUnwindSafe(future).catch_unwind();
            let outcome =
                caught.map(|outcome| outcome.unwrap_or_else(|panic| panic_error(panic).into()));
            IqAnswer::Ordered(outcome.boxed())
        }
        IqAnswer::Results(results) => IqAnswer::Results(results.catch_panics(panic_error)),
        IqAnswer::Offline(answer) => IqAnswer::Offline(Box::new(|offline| {
            let caught = catch_unwind(AssertUnwindSafe(|| answer(offline)));
            caught.map_or_else(|panic| IqAnswer::Now(panic_error(panic)), catch_panics)
        })),
    }
}

impl fmt::Debug for InstalledFeatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstalledFeatures")
            .field("installed", &self.inner.specs.len())
            .finish_non_exhaustive()
    }
}
