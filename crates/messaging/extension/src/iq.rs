//! The extension point for IQ requests that the server answers, for a host or on behalf of an account.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::message_log::MessageRowHeader;
use rookery_xml::Element;

use crate::account::AccountView;
use crate::action::IqAnswerWithActions;
use crate::features::InstalledFeatures;
use crate::host::VirtualHost;
use crate::results::ResultMessageStream;

/// The type of an IQ request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IqMethod {
    /// `type='get'`.
    Get,
    /// `type='set'`.
    Set,
}

/// How the sender of an IQ is related to the account that it addresses, from closest to most
/// distant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SenderRelationToAccount {
    /// A session of the account itself.
    Own,
    /// A contact that is allowed to see the account's presence.
    Subscriber,
    /// Anybody else, who must not learn whether the account exists (RFC 6120 §13.11).
    Stranger,
}

/// The entity that a request is addressed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IqAddressee {
    /// The host itself.
    Host,
    /// An account, on whose behalf the server answers.
    Account(BareJid, SenderRelationToAccount),
}

/// Which IQ addressees (hosts, accounts) a handler answers for. A request outside this scope gets
/// `service-unavailable`, as if the payload were unknown or the account did not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IqHandlerScope {
    /// Whether the handler answers requests that are addressed to a host.
    pub host: bool,
    /// Who may send this request to an account: only the owner, also presence subscribers, or anybody. `None` if the
    /// handler does not answer requests to accounts.
    pub account: Option<SenderRelationToAccount>,
}

/// The context of an IQ request: its addresses, method and account.
#[derive(Clone, Copy, Debug)]
pub struct IqContext<'a> {
    /// Whether the request is an IQ get or an IQ set.
    pub method: IqMethod,
    /// The sender's full JID.
    pub from: &'a Jid,
    /// The host or account that the request is addressed to.
    pub addressee: &'a IqAddressee,
    /// The host of the addressee.
    pub host: &'a Arc<VirtualHost>,
    /// The account whose actor handles the request: the addressed account, or the sender's account
    /// if a host is addressed.
    pub account: AccountView<'a>,
    /// All installed features.
    pub features: &'a InstalledFeatures,
}

/// The answer to a request: the payload of the result, if it has one, or an error.
pub enum IqAnswer {
    /// The answer is available immediately.
    Now(Result<Option<Element>, StanzaError>),
    /// The answer is computed asynchronously, while the account continues to handle other stanzas.
    Later(BoxFuture<'static, Result<Option<Element>, StanzaError>>),
    /// The answer is computed asynchronously, and the account processes no other stanza until then. The client's next
    /// stanza therefore sees any change that this request stored (RFC 6120 §10.1).
    Ordered(BoxFuture<'static, IqAnswerWithActions>),
    /// The answer is preceded by a series of result messages, as for a MAM query. The account
    /// handles other stanzas meanwhile. Senders other than the account's own sessions get
    /// `service-unavailable`.
    Results(ResultMessageStream),
    /// The answer is built by a callback that is given the list of the account's offline messages.
    /// A request to a host gets `service-unavailable`, because hosts have no offline messages.
    Offline(OfflineMessagesCallback),
}

/// Builds an IQ answer from an account's offline messages, which are passed in order.
///
/// The list comes from the account's actor, not from the store. The store records deliveries with a
/// short delay, so it may still list messages that were just delivered.
pub type OfflineMessagesCallback = Box<dyn FnOnce(Vec<MessageRowHeader>) -> IqAnswer + Send>;

/// The payload of a request that a handler understands.
pub trait IqRequest: Sized {
    /// The name of the payload's element.
    const NAME: &'static str;
    /// The namespace of the payload. Requests are dispatched by namespace and name.
    const NAMESPACE: &'static str;

    /// Parses the payload, or returns an error, usually `bad-request`. Most requests allow only one method, which
    /// [`IqMethod::must_be`] checks.
    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError>;
}

/// Answers one kind of request.
pub trait IqHandler: Send + Sync + 'static {
    /// The parsed payload type that this handler answers.
    type Request: IqRequest;
    /// The addressees (hosts, accounts) that this handler answers for.
    const SCOPE: IqHandlerScope;
    /// If set, every sender except the account's owner gets this error, whatever the payload. With `None`, the handler
    /// must check the sender itself.
    const NON_OWNER_ERROR: Option<Condition> = None;

    /// Answers a parsed request.
    fn handle(&self, request: Self::Request, context: IqContext<'_>) -> IqAnswer;
}

/// Describes an IQ request whose payload element has no content, such as a ping. A plain function can answer it
/// ([`FeatureRegistry::answer`](crate::FeatureRegistry::answer)).
#[derive(Clone, Copy, Debug)]
pub struct EmptyPayloadIqSpec {
    /// The IQ type that the request must have. The other type gets `bad-request`.
    pub method: IqMethod,
    /// The name of the payload's element.
    pub name: &'static str,
    /// The namespace of the payload's element.
    pub namespace: &'static str,
    /// The addressees (hosts, accounts) that the request is answered for.
    pub scope: IqHandlerScope,
}

/// A type-erased handler, as the registry stores it.
pub(crate) trait ErasedIqHandler: Send + Sync {
    /// Parses and answers a request. Returns `None` if the handler does not answer for this addressee.
    fn handle(&self, payload: &Element, context: IqContext<'_>) -> Option<IqAnswer>;
}

/// An IQ handler that consists of a function, for a request with an empty payload.
pub(crate) struct EmptyPayloadIqHandler<F>(pub(crate) EmptyPayloadIqSpec, pub(crate) F);

/// Adapts a typed IQ handler to the type-erased trait that the registry stores.
pub(crate) struct IqHandlerAdapter<H>(pub(crate) H);

// === impl IqMethod ===

impl IqMethod {
    /// Checks that the request has the IQ type `only` (RFC 6120 §8.3.3.1).
    ///
    /// # Errors
    /// `bad-request` if it has the other type.
    pub fn must_be(self, only: Self) -> Result<(), StanzaError> {
        if self == only {
            Ok(())
        } else {
            Err(Condition::BadRequest.into())
        }
    }
}

// === impl IqContext ===

impl IqContext<'_> {
    /// Whether the sender is a session of the addressed account.
    pub fn is_own(&self) -> bool {
        matches!(
            self.addressee,
            IqAddressee::Account(_, SenderRelationToAccount::Own)
        )
    }
}

// === impl IqHandlerScope ===

impl IqHandlerScope {
    fn covers(self, addressee: &IqAddressee) -> bool {
        match addressee {
            IqAddressee::Host => self.host,
            IqAddressee::Account(_, relation) => {
                self.account.is_some_and(|farthest| *relation <= farthest)
            }
        }
    }
}

// === impl IqHandlerAdapter ===

impl<H: IqHandler> ErasedIqHandler for IqHandlerAdapter<H> {
    fn handle(&self, payload: &Element, context: IqContext<'_>) -> Option<IqAnswer> {
        if !H::SCOPE.covers(context.addressee) {
            return None;
        }
        if let Some(condition) = H::NON_OWNER_ERROR.filter(|_| !context.is_own()) {
            return Some(IqAnswer::Now(Err(condition.into())));
        }
        Some(match H::Request::parse(context.method, payload) {
            Ok(request) => self.0.handle(request, context),
            Err(error) => IqAnswer::Now(Err(error)),
        })
    }
}

impl<F> ErasedIqHandler for EmptyPayloadIqHandler<F>
where
    F: Fn(IqContext<'_>) -> IqAnswer + Send + Sync,
{
    fn handle(&self, _: &Element, context: IqContext<'_>) -> Option<IqAnswer> {
        let Self(request, answer) = self;
        let is_right = context.method.must_be(request.method);
        let covers = request.scope.covers(context.addressee);
        covers.then(|| match is_right {
            Ok(()) => answer(context),
            Err(error) => IqAnswer::Now(Err(error)),
        })
    }
}

impl fmt::Debug for IqAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(answer) => f.debug_tuple("Now").field(answer).finish(),
            Self::Later(_) => f.write_str("Later"),
            Self::Ordered(_) => f.write_str("Ordered"),
            Self::Results(results) => f.debug_tuple("Results").field(results).finish(),
            Self::Offline(_) => f.write_str("Offline"),
        }
    }
}
