//! IQ answers that are preceded by result messages (XEP-0313 §4, XEP-0013 §2.4).

use std::any::Any;
use std::fmt;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_stanza::{Stanza, StanzaError};
use rookery_xml::Element;

use crate::order::Order;

/// The result messages for a request of the account's own session. They are sent in order, before the IQ answer.
///
/// They are dropped if the session ends, because the client can repeat the query. The queries of one session are
/// answered one at a time, in order.
pub struct ResultStream {
    /// Actions that the home performs before the first result message is sent.
    pub orders: Vec<Order>,
    answering: ResultProducer,
}

/// Sends the results and produces the answer.
type ResultProducer = Box<dyn FnOnce(Box<dyn ResultSink>) -> BoxFuture<'static, IqResult> + Send>;

/// The payload of the answer, if it has one, or an error.
type IqResult = Result<Option<Element>, StanzaError>;

/// Sends result messages to the requesting session.
pub trait ResultSink: Send {
    /// Sends the stanzas as fast as the client reads them. The iterator advances only when the session can queue more.
    ///
    /// # Errors
    /// The session has ended, or its client has stopped reading. The caller should abort the query.
    fn send<'a>(
        &'a mut self,
        results: &'a mut (dyn Iterator<Item = Stanza> + Send),
    ) -> BoxFuture<'a, Result<(), StanzaError>>;
}

// === impl ResultStream ===

impl ResultStream {
    /// Wraps a function that sends the results and returns the answer.
    pub fn new<F>(answering: impl FnOnce(Box<dyn ResultSink>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = IqResult> + Send + 'static,
    {
        Self {
            orders: Vec::new(),
            answering: Box::new(|asker| answering(asker).boxed()),
        }
    }

    /// Catches a panic while the results are produced, and answers with the result of `failed` instead.
    pub(crate) fn contained(self, failed: fn(Box<dyn Any + Send>) -> IqResult) -> Self {
        let Self { orders, answering } = self;
        let answering: ResultProducer = Box::new(move |asker| {
            let answer = AssertUnwindSafe(async move { answering(asker).await });
            let contained = answer.catch_unwind();
            contained
                .map(move |answer| answer.unwrap_or_else(failed))
                .boxed()
        });
        Self { orders, answering }
    }

    /// Sends the results and returns the answer.
    pub fn answer(self, asker: Box<dyn ResultSink>) -> BoxFuture<'static, IqResult> {
        (self.answering)(asker)
    }
}

impl fmt::Debug for ResultStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResultStream")
            .field("orders", &self.orders)
            .finish_non_exhaustive()
    }
}
