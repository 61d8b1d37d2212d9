//! Archive queries (§4) and archive metadata (§5).

use std::fmt;
use std::sync::Arc;

use futures_util::FutureExt;
use rookery_archive::ArchiveQuery;
use rookery_archive::query::Results as QueryResults;
use rookery_archive::query::{LogRead, LogReadResult, QueryParties, QueryStep, metadata};
use rookery_extension::{Answer, IqContext, IqHandler, IqMethod, IqRequest, ResultStream, Scope};
use rookery_lifecycle::{Clock, Settings};
use rookery_stanza::payload::archive::{Metadata, Query, form};
use rookery_stanza::{BareJid, Condition, StanzaError, ns};
use rookery_storage::StoreError;
use rookery_storage::message_log::{LogReads as _, MessageLog};
use rookery_telemetry::{Counter, CounterFamily, Histogram, label};
use rookery_xml::Element;

use super::{Config, ERROR_FOR_OTHERS, SCOPE, admit};
use crate::FeatureContext;
use rookery_storage::records::refusal;

/// Answers archive queries (XEP-0313 §4).
pub(super) struct QueryHandler {
    log: Arc<dyn MessageLog>,
    settings: Settings<Config>,
    clock: Clock,
    metrics: Metrics,
}

/// Answers requests for archive metadata (XEP-0313 §5).
pub(super) struct MetadataHandler {
    log: Arc<dyn MessageLog>,
}

/// A MAM `<query/>` request.
pub(super) enum QueryRequest {
    /// Requests the supported query fields (§4.1.5).
    Form,
    /// Requests matching messages (§4).
    Query(Box<Query>),
}

/// A `<metadata/>` request, which asks for the first and last message of the archive.
pub(super) struct MetadataRequest;

#[derive(Clone, Debug)]
struct Metrics {
    queries: CounterFamily<QueryOutcome>,
    messages: Counter,
    duration: Histogram,
}

label! {
    /// How a query ended.
    enum QueryOutcome("result") {
        /// All results were sent.
        Sent = "sent",
        /// The query names an unknown item or an unsupported feature, or the store failed.
        Refused = "refused",
        /// The client read too slowly or disconnected.
        GivenUp = "given_up",
    }
}

// === impl QueryHandler ===

impl QueryHandler {
    pub(super) fn new(parts: &FeatureContext) -> Self {
        let metrics = &parts.metrics;
        Self {
            log: Arc::clone(&parts.log),
            settings: parts.archive.clone(),
            clock: parts.clock.clone(),
            metrics: Metrics {
                queries: metrics.counters("archive_queries_total", "Archive queries, by result."),
                messages: metrics.counter(
                    "archive_results_total",
                    "Messages sent as results of archive queries.",
                ),
                duration: metrics.histogram(
                    "archive_query_duration_seconds",
                    "Time that an archive query takes to read its page.",
                ),
            },
        }
    }

    /// Sends the page of results, then the `<fin/>` that describes it (§4.3).
    fn answer(&self, query: Query, context: &IqContext<'_>) -> Answer {
        let account = context.account.jid.clone();
        let parties = QueryParties {
            archive: &account,
            asker: context.from,
        };
        let limits = self.settings.get().limits();
        let (query, question) = match ArchiveQuery::new(query, parties, &limits) {
            Ok(taken) => taken,
            Err(error) => {
                self.metrics.queries.of(QueryOutcome::Refused).increment();
                return Answer::Now(Err(error));
            }
        };
        let (log, clock, metrics) = (
            Arc::clone(&self.log),
            self.clock.clone(),
            self.metrics.clone(),
        );
        Answer::Results(ResultStream::new(move |mut asker| async move {
            let began = clock.now();
            let found = ask(&*log, &account, query, question).await;
            metrics.duration.observe(clock.now() - began);
            let mut found =
                found.inspect_err(|_| metrics.queries.of(QueryOutcome::Refused).increment())?;
            let messages = found.len();
            let sent = asker.send(&mut found).await;
            metrics.messages.add((messages - found.len()) as u64);
            let ended = if sent.is_ok() {
                QueryOutcome::Sent
            } else {
                QueryOutcome::GivenUp
            };
            metrics.queries.of(ended).increment();
            sent.map(|()| Some(found.finish().to_element()))
        }))
    }
}

/// Runs an archive query to completion by performing the message log reads that it needs.
async fn ask(
    log: &dyn MessageLog,
    account: &BareJid,
    mut query: ArchiveQuery,
    mut question: LogRead,
) -> Result<QueryResults, StanzaError> {
    loop {
        let answer = put(log, account, question).await;
        match query.answered(answer.map_err(|error| refusal(&error))?)? {
            QueryStep::Ask(next, another) => (query, question) = (next, another),
            QueryStep::Send(found) => return Ok(found),
        }
    }
}

/// Performs one read of the account's message log.
async fn put(
    log: &dyn MessageLog,
    account: &BareJid,
    question: LogRead,
) -> Result<LogReadResult, StoreError> {
    Ok(match question {
        LogRead::Rows(ids) => LogReadResult::Rows(log.rows(account, ids).await?),
        LogRead::Page(page) => LogReadResult::Page(log.page(account, page).await?),
        LogRead::Count(filter, limit) => {
            LogReadResult::Count(log.count(account, filter, limit).await?)
        }
    })
}

// === impl MetadataHandler ===

impl MetadataHandler {
    pub(super) fn new(parts: &FeatureContext) -> Self {
        Self {
            log: Arc::clone(&parts.log),
        }
    }
}

// === impl QueryHandler ===

impl IqHandler for QueryHandler {
    type Request = QueryRequest;
    const SCOPE: Scope = SCOPE;
    const OTHERS: Option<Condition> = ERROR_FOR_OTHERS;

    fn handle(&self, request: QueryRequest, context: IqContext<'_>) -> Answer {
        if let Err(error) = admit(&context) {
            return Answer::Now(Err(error));
        }
        match request {
            QueryRequest::Form => Answer::Now(Ok(Some(form()))),
            QueryRequest::Query(query) => self.answer(*query, &context),
        }
    }
}

impl IqHandler for MetadataHandler {
    type Request = MetadataRequest;
    const SCOPE: Scope = SCOPE;
    const OTHERS: Option<Condition> = ERROR_FOR_OTHERS;

    fn handle(&self, MetadataRequest: MetadataRequest, context: IqContext<'_>) -> Answer {
        if let Err(error) = admit(&context) {
            return Answer::Now(Err(error));
        }
        let (log, account) = (Arc::clone(&self.log), context.account.jid.clone());
        let span = async move {
            let span = log.span(&account).await.map_err(|error| refusal(&error))?;
            Ok(Some(metadata(span).to_element()))
        };
        Answer::Later(span.boxed())
    }
}

// === impl QueryRequest ===

impl IqRequest for QueryRequest {
    const NAME: &'static str = Query::NAME;
    const NAMESPACE: &'static str = ns::ARCHIVE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        match method {
            IqMethod::Get => Ok(Self::Form),
            IqMethod::Set => match Query::parse(payload) {
                Ok(query) => Ok(Self::Query(Box::new(query))),
                Err(error) => Err(StanzaError::new(error.condition()).with_text(error.to_string())),
            },
        }
    }
}

impl IqRequest for MetadataRequest {
    const NAME: &'static str = Metadata::NAME;
    const NAMESPACE: &'static str = ns::ARCHIVE;

    fn parse(method: IqMethod, _payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self)
    }
}

impl fmt::Debug for QueryHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryHandler")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for MetadataHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetadataHandler").finish_non_exhaustive()
    }
}
