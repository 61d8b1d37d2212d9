//! Dispatches calls to the installed features. A panic in a feature affects only the requester.

use std::any::Any;
use std::collections::HashMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures_util::FutureExt;
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError};
use rookery_storage::{Datum, StoreError};
use rookery_xml::Element;

use crate::account::{AccountView, FeatureState, StateUpdate};
use crate::account_node::{AccountNode, AccountNodes, HostNodes};
use crate::archiving::Archiving;
use crate::before_login::BeforeLogin;
use crate::command::AdHocCommand;
use crate::filter::{StanzaFilter, Verdict};
use crate::host::Host;
use crate::host_handler::HostHandler;
use crate::iq::{Answer, ErasedIqHandler, IqContext};
use crate::order::Order;
use crate::session_data::SerializedState;
use crate::session_events::{PresenceEvent, SessionEvents};
use crate::sessions::SessionView;
use crate::spec::Spec;
use crate::stream_feature::{Stage, StreamFeature};
use crate::waiting::{WaitingMessage, WaitingMessageHandler};

/// All installed features. Cheap to clone.
#[derive(Clone, Default)]
pub struct Features {
    pub(crate) inner: Arc<InstalledHandlers>,
}

/// The handlers that features have registered.
#[derive(Default)]
pub(crate) struct InstalledHandlers {
    pub(crate) specs: Vec<Spec>,
    pub(crate) iq: HashMap<(&'static str, &'static str), Box<dyn ErasedIqHandler>>,
    pub(crate) stream: Vec<Box<dyn StreamFeature>>,
    pub(crate) before_login: Vec<Box<dyn BeforeLogin>>,
    pub(crate) filters: Vec<Box<dyn StanzaFilter>>,
    pub(crate) events: Vec<Box<dyn SessionEvents>>,
    pub(crate) host: Vec<Box<dyn HostHandler>>,
    pub(crate) archiving: Vec<Box<dyn Archiving>>,
    pub(crate) account_nodes: Vec<Box<dyn AccountNode>>,
    pub(crate) own_nodes: Vec<Box<dyn AccountNodes>>,
    pub(crate) host_nodes: Vec<Box<dyn HostNodes>>,
    pub(crate) commands: Vec<Box<dyn AdHocCommand>>,
    pub(crate) waiting: Vec<Box<dyn WaitingMessageHandler>>,
    pub(crate) kinds: Vec<&'static str>,
    pub(crate) readers: Vec<AccountDataReader>,
    pub(crate) records: HashMap<&'static str, SessionDataReader>,
}

/// Builds a feature's account data from the records of its kind.
pub(crate) type AccountDataReader = fn(&[Datum]) -> Result<StateUpdate, StoreError>;

/// Deserialises a feature's session data.
pub(crate) type SessionDataReader =
    Box<dyn Fn(&[u8]) -> Result<StateUpdate, StoreError> + Send + Sync>;

// === impl Features ===

impl Features {
    /// The specs of the installed features, in order.
    pub fn specs(&self) -> &[Spec] {
        &self.inner.specs
    }

    /// Answers an IQ request. `None`, meaning `service-unavailable`, if no handler covers the payload and the
    /// addressee.
    ///
    /// If the handler panics, the requester gets `internal-server-error`.
    pub fn answer(&self, payload: &Element, context: IqContext<'_>) -> Option<Answer> {
        let handler = self.inner.iq.get(&(payload.namespace(), payload.name()))?;
        let answer = AssertUnwindSafe(|| handler.handle(payload, context));
        catch_unwind(answer).map_or_else(
            |panic| Some(Answer::Now(failed(panic))),
            |answer| answer.map(contained),
        )
    }

    /// The service discovery handler for the owner-only account node with this name.
    pub fn account_node(&self, node: &str) -> Option<&dyn AccountNode> {
        let mut nodes = self.inner.account_nodes.iter().map(AsRef::as_ref);
        nodes.find(|known| known.node() == node)
    }

    /// The service discovery handlers for per-account nodes.
    pub fn nodes_of_accounts(&self) -> impl Iterator<Item = &dyn AccountNodes> {
        self.inner.own_nodes.iter().map(AsRef::as_ref)
    }

    /// The service discovery handlers for host nodes.
    pub fn nodes_of_hosts(&self) -> impl Iterator<Item = &dyn HostNodes> {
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
    pub fn stream_features(&self, stage: Stage, host: &Host) -> Vec<Element> {
        let features = self.inner.stream.iter();
        features
            .filter_map(|feature| feature.advertise(stage, host, self))
            .collect()
    }
}

/// Hooks that the home of an account calls.
impl Features {
    /// The kinds of stored records that must be loaded with an account to build its feature state.
    pub fn data_kinds(&self) -> &[&'static str] {
        &self.inner.kinds
    }

    /// Builds the feature state of an account from its records.
    ///
    /// # Errors
    /// A record cannot be read.
    pub fn keep(&self, records: &[Datum]) -> Result<FeatureState, StoreError> {
        let mut kept = FeatureState::default();
        for (kind, read) in self.inner.kinds.iter().zip(&self.inner.readers) {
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

    /// Restores session data that this or another node has serialised. Unreadable data is dropped unless it is
    /// required.
    ///
    /// # Errors
    /// Required session data cannot be read. The session must be closed, because a filter depends on that data.
    pub fn keep_again(&self, written: &[SerializedState]) -> Result<FeatureState, StoreError> {
        let mut kept = FeatureState::default();
        for it in written {
            let corrupt = |why: &str| Err(StoreError::Corrupt(format!("{}: {why}", it.name)));
            let read = match self.inner.records.get(&*it.name) {
                Some(read) => {
                    catch_unwind(AssertUnwindSafe(|| read(&it.record))).unwrap_or_else(|_| {
                        corrupt("the feature panicked while decoding its session data")
                    })
                }
                None => corrupt("no installed feature can decode this session data"),
            };
            match read {
                Ok(keep) => kept.apply(keep),
                Err(error) if it.needed => return Err(error),
                Err(error) => {
                    tracing::debug!(%error, "unreadable session data of a feature dropped");
                }
            }
        }
        Ok(kept)
    }

    /// Runs the filters on a stanza that a client of the account sent.
    pub fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> Verdict {
        self.ask_filters(|filter| filter.outbound(stanza, account))
    }

    /// Runs the filters on a stanza for the account.
    pub fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> Verdict {
        self.ask_filters(|filter| filter.inbound(stanza, account))
    }

    /// Whether any filter needs to check this stanza for each session separately, through
    /// [`reaches`](Self::reaches). If a filter panics, the result is true.
    pub fn judges_sessions(&self, stanza: &Stanza, account: AccountView<'_>) -> bool {
        self.inner.filters.iter().any(|filter| {
            let asked = || filter.judges_sessions(stanza, account);
            catch_unwind(AssertUnwindSafe(asked)).unwrap_or(true)
        })
    }

    /// Whether a message or presence to the bare JID may be delivered to `session`, or with `None`, be stored
    /// offline. If a filter panics, the result is false.
    pub fn reaches(
        &self,
        stanza: &Stanza,
        session: Option<SessionView<'_>>,
        account: AccountView<'_>,
    ) -> bool {
        self.inner.filters.iter().all(|filter| {
            let asked = || filter.reaches(stanza, session, account);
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
    pub fn archives(&self, contact: &Jid, host: &Host, account: AccountView<'_>) -> bool {
        self.inner.archiving.iter().all(|archiving| {
            let asked = || archiving.archives(contact, host, account);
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

    /// Runs the filters in order, and returns the first verdict that drops or bounces the stanza.
    fn ask_filters(&self, mut ask: impl FnMut(&dyn StanzaFilter) -> Verdict) -> Verdict {
        for filter in &self.inner.filters {
            let asked = AssertUnwindSafe(|| ask(&**filter));
            let verdict = catch_unwind(asked)
                .unwrap_or_else(|_| Verdict::Refuse(Condition::InternalServerError.into()));
            if verdict != Verdict::Pass {
                return verdict;
            }
        }
        Verdict::Pass
    }

    /// Notifies the features of a presence broadcast, and returns the actions that they request.
    pub fn presence(&self, event: PresenceEvent<'_>, account: AccountView<'_>) -> Vec<Order> {
        self.react(|events| events.presence(event, account))
    }

    /// Notifies the features of presence or an IQ result from a remote subscriber's client, and returns their actions.
    pub fn heard_from_contact(&self, stanza: &Stanza, account: AccountView<'_>) -> Vec<Order> {
        self.react(|events| events.heard_from_contact(stanza, account))
    }

    /// Notifies the features of a client's reply to a feature's IQ, and returns the actions that they request.
    pub fn answered(
        &self,
        session: &Jid,
        tag: &str,
        answer: &Result<Option<Element>, StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<Order> {
        self.react(|events| events.answered(session, tag, answer, account))
    }

    /// Notifies the features of a client's newly discovered capabilities, and returns the actions that they request.
    pub fn learned(
        &self,
        session: &Jid,
        features: &[Box<str>],
        account: AccountView<'_>,
    ) -> Vec<Order> {
        self.react(|events| events.learned(session, features, account))
    }

    /// The messages to send to a new presence subscriber.
    pub fn admitted(&self, contact: &Jid, account: AccountView<'_>) -> Vec<Stanza> {
        self.react(|events| events.admitted(contact, account))
    }

    /// Notifies the features that a client's stanza is about to go to another server, and returns their actions.
    pub fn sent_to_other_server(&self, stanza: &Stanza, account: AccountView<'_>) -> Vec<Order> {
        self.react(|events| events.sent_to_other_server(stanza, account))
    }

    /// Offers a presence probe to the features, and returns the actions of the first that understands its payload.
    pub fn probed(&self, probe: &Stanza, account: AccountView<'_>) -> Option<Vec<Order>> {
        let mut events = self.inner.events.iter();
        events.find_map(|events| {
            let asked = AssertUnwindSafe(|| events.probed(probe, account));
            catch_unwind(asked).unwrap_or_default()
        })
    }

    /// Offers a subscription request to the features, and returns the actions of the first that finds it pre-approved.
    pub fn requested(&self, request: &Stanza, account: AccountView<'_>) -> Option<Vec<Order>> {
        let mut events = self.inner.events.iter();
        events.find_map(|events| {
            let asked = AssertUnwindSafe(|| events.requested(request, account));
            catch_unwind(asked).unwrap_or_default()
        })
    }

    /// Notifies the features that another account was removed, and returns the actions that they request.
    pub fn removed(&self, somebody: &BareJid, account: AccountView<'_>) -> Vec<Order> {
        self.react(|events| events.removed(somebody, account))
    }

    /// Collects the results of all session event handlers, and skips those that panic.
    fn react<T>(&self, ask: impl Fn(&dyn SessionEvents) -> Vec<T>) -> Vec<T> {
        let events = self.inner.events.iter();
        events
            .flat_map(|events| {
                catch_unwind(AssertUnwindSafe(|| ask(&**events))).unwrap_or_default()
            })
            .collect()
    }

    /// Notifies the features of messages that have reached no actively used client, and returns their actions.
    pub fn waits(&self, messages: &[WaitingMessage<'_>], account: AccountView<'_>) -> Vec<Order> {
        self.call(|waiting| waiting.waits(messages, account))
    }

    /// Notifies the features that a session in MUC rooms ended because it was not resumed, and returns their actions.
    pub fn expired(&self, session: &Jid, account: AccountView<'_>) -> Vec<Order> {
        self.call(|waiting| waiting.expired(session, account))
    }

    /// Notifies the features of an IQ reply to the account, such as from a push service, and returns their actions.
    pub fn answered_from_outside(
        &self,
        from: &Jid,
        id: &str,
        answer: Result<(), &StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<Order> {
        self.call(|waiting| waiting.answered(from, id, answer, account))
    }

    /// Collects the actions of all handlers for waiting messages, and skips the handlers that panic.
    fn call(&self, ask: impl Fn(&dyn WaitingMessageHandler) -> Vec<Order>) -> Vec<Order> {
        let waiting = self.inner.waiting.iter();
        waiting
            .flat_map(|waiting| {
                catch_unwind(AssertUnwindSafe(|| ask(&**waiting))).unwrap_or_default()
            })
            .collect()
    }

    /// Handles a client's stanza to a host. Returns the stanzas to send in its place or an error; `None` if no
    /// handler understands it.
    pub fn to_host(
        &self,
        stanza: &Stanza,
        host: &Arc<Host>,
        account: AccountView<'_>,
    ) -> Option<Result<Vec<Stanza>, StanzaError>> {
        self.inner.host.iter().find_map(|handler| {
            let handled = AssertUnwindSafe(|| handler.handle(stanza, host, account));
            catch_unwind(handled)
                .unwrap_or_else(|_| Some(Err(Condition::InternalServerError.into())))
        })
    }

    /// Handles a message to a host from another server or a component. Returns the messages to send in its place, if
    /// a handler understands it.
    pub fn received_at_host(&self, message: &Stanza, host: &Arc<Host>) -> Option<Vec<Stanza>> {
        self.inner.host.iter().find_map(|handler| {
            let received = AssertUnwindSafe(|| handler.receive(message, host));
            catch_unwind(received).unwrap_or_default()
        })
    }

    /// The pre-authentication handler for this namespace on a host.
    pub fn before_login(
        &self,
        namespace: &str,
        host: &Host,
        secure: bool,
    ) -> Option<&dyn BeforeLogin> {
        self.open_before_login(host, secure)
            .find(|handler| handler.namespace() == namespace)
    }

    /// The stream features that advertise the pre-authentication handlers of a host.
    pub fn announced_before_login(&self, host: &Host, secure: bool) -> Vec<Element> {
        self.open_before_login(host, secure)
            .map(BeforeLogin::announcement)
            .collect()
    }

    fn open_before_login(
        &self,
        host: &Host,
        secure: bool,
    ) -> impl Iterator<Item = &dyn BeforeLogin> {
        let handlers = self.inner.before_login.iter().map(AsRef::as_ref);
        handlers.filter(move |handler| handler.is_open(host, secure))
    }
}

/// The error for a request whose handler panicked. The panic was logged where it happened.
fn failed(_: Box<dyn Any + Send>) -> Result<Option<Element>, StanzaError> {
    Err(StanzaError::new(Condition::InternalServerError))
}

/// Wraps an answer so that a panic in its asynchronous part is answered with `internal-server-error`.
fn contained(answer: Answer) -> Answer {
    match answer {
        Answer::Now(_) => answer,
        Answer::Later(future) => {
            let caught = AssertUnwindSafe(future).catch_unwind();
            Answer::Later(caught.map(|answer| answer.unwrap_or_else(failed)).boxed())
        }
        Answer::Ordered(future) => {
            let caught = AssertUnwindSafe(future).catch_unwind();
            let outcome =
                caught.map(|outcome| outcome.unwrap_or_else(|panic| failed(panic).into()));
            Answer::Ordered(outcome.boxed())
        }
        Answer::Results(results) => Answer::Results(results.contained(failed)),
        Answer::Offline(answer) => Answer::Offline(Box::new(|offline| {
            let caught = catch_unwind(AssertUnwindSafe(|| answer(offline)));
            caught.map_or_else(|panic| Answer::Now(failed(panic)), contained)
        })),
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Features")
            .field("installed", &self.inner.specs.len())
            .finish_non_exhaustive()
    }
}
