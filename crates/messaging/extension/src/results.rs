//! IQ answers that are preceded by result messages (XEP-0313 §4, XEP-0013 §2.4).

use std::any::Any;
use std::fmt;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_stanza::{Stanza, StanzaError};
use rookery_xml::Element;

use crate::action::FeatureAction;

/// The result messages of a query, such as a MAM query, by one of the account's own sessions. They
/// are sent in order, before the IQ answer.
///
/// They are dropped if the session ends, because the client can repeat the query. The queries of
/// one session are answered one at a time, in order.
pub struct ResultMessageStream {
    /// Actions that the account's actor performs before the first result message is sent.
    pub actions: Vec<FeatureAction>,
    producer: SendQueryResultsFn,
}

/// Sends a query's result messages, then returns the IQ reply.
type SendQueryResultsFn =
    Box<dyn FnOnce(Box<dyn ResultMessageSink>) -> BoxFuture<'static, IqResult> + Send>;

/// The outcome of an IQ request: the optional payload of the result, or a stanza error.
type IqResult = Result<Option<Element>, StanzaError>;

/// Sends result messages to the requesting session.
pub trait ResultMessageSink: Send {
    /// Sends the stanzas as fast as the client reads them. The iterator advances only when the session can queue more.
    ///
    /// # Errors
    /// The session has ended, or its client has stopped reading. The caller should abort the query.
    fn send<'a>(
        &'a mut self,
        results: &'a mut (dyn Iterator<Item = Stanza> + Send),
    ) -> BoxFuture<'a, Result<(), StanzaError>>;
}

// === impl ResultMessageStream ===

impl ResultMessageStream {
    /// Creates the stream from a function that sends a query's result messages and then returns the
    /// IQ reply.
    pub fn new<F>(answering: impl FnOnce(Box<dyn ResultMessageSink>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = IqResult> + Send + 'static,
    {
        Self {
            actions: Vec::new(),
            producer: Box::new(|asker| answering(asker).boxed()),
        }
    }

    /// Catches a panic while the result messages are produced. `failed` then converts the panic
    /// into the IQ reply.
    pub(crate) fn catch_panics(self, failed: fn(Box<dyn Any + Send>) -> IqResult) -> Self {
        let Self {
            actions: orders,
            producer: answering,
        } = self;
        let answering: SendQueryResultsFn = Box::new(move |asker| {
            let answer = AssertUnwindSafe(async move { answering(asker).await });
            let contained = answer.catch_unwind();
            contained
                .map(move |answer| answer.unwrap_or_else(failed))
                .boxed()
        });
        Self {
            actions: orders,
            producer: answering,
        }
    }

    /// Sends the query's result messages to the requesting session, then returns the IQ reply.
    pub fn answer(self, asker: Box<dyn ResultMessageSink>) -> BoxFuture<'static, IqResult> {
        (self.producer)(asker)
    }
}

impl fmt::Debug for ResultMessageStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResultMessageStream")
            .field("orders", &self.actions)
            .finish_non_exhaustive()
    }
}
