//! XEP-0313 §5.1.2: the archive of a room.

use rookery_archive::ArchiveQuery;
use rookery_archive::query::{
    Limits, LogRead, LogReadResult, QueryParties, QueryStep, Results, metadata,
};
use rookery_delivery::{Routed, Stanzas};
use rookery_stanza::payload::archive::{Query, form};
use rookery_stanza::{BareJid, Condition, IqType, Kind, Stanza, StanzaError, ns as names};
use rookery_storage::StoreError;
use rookery_storage::message_log::{End, LogReads as _, Page, PageResult, Row};
use rookery_xml::Element;

use super::RoomContext;
use crate::{MAX_ANSWER_BYTES, ns};

impl RoomContext {
    /// Answers an archive request: the result messages, then the IQ response.
    pub(super) async fn ask_archive(
        &self,
        room: &BareJid,
        request: Stanza,
        sees_jids: bool,
    ) -> Vec<Routed> {
        let answered = answer(self, room, &request, sees_jids).await;
        let (messages, reply) = match answered {
            Ok((messages, finish)) => (messages, Some(request.result_reply(finish))),
            Err(error) => (Vec::new(), request.error_reply(&error)),
        };
        let one = |stanza| Routed {
            content: Stanzas::One(stanza, None),
            permit: None,
        };
        messages.into_iter().chain(reply).map(one).collect()
    }
}

async fn answer(
    context: &RoomContext,
    room: &BareJid,
    request: &Stanza,
    sees_jids: bool,
) -> Result<(Vec<Stanza>, Option<Element>), StanzaError> {
    let refusal = |_: StoreError| StanzaError::new(Condition::ResourceConstraint);
    if request.has("metadata", names::ARCHIVE) {
        let span = context.store.log.span(room).await.map_err(refusal)?;
        return Ok((Vec::new(), Some(metadata(span).to_element())));
    }
    if request.kind == Kind::Iq(IqType::Get) {
        return Ok((Vec::new(), Some(form())));
    }
    let bad = || StanzaError::new(Condition::BadRequest);
    let query = request.child(Query::NAME, names::ARCHIVE).ok().flatten();
    let query = Query::parse(&query.ok_or_else(bad)?);
    let query = query.map_err(|error| StanzaError::new(error.condition()))?;
    // The room has already checked the requester's access.
    let parties = QueryParties {
        archive: room,
        asker: room.as_jid(),
    };
    let (mut query, mut question) = ArchiveQuery::new(query, parties, &Limits::default())?;
    let mut found: Results = loop {
        let answer = put(context, room, question, sees_jids)
            .await
            .map_err(refusal)?;
        match query.answered(answer)? {
            QueryStep::Ask(next, another) => (query, question) = (next, another),
            QueryStep::Send(found) => break found,
        }
    };
    let asker = request.from.clone().ok_or_else(bad)?;
    let messages = found.by_ref().map(|it| it.with_to(asker.clone())).collect();
    Ok((messages, Some(found.finish().to_element())))
}

/// Runs one query on the message log.
async fn put(
    context: &RoomContext,
    room: &BareJid,
    question: LogRead,
    sees_jids: bool,
) -> Result<LogReadResult, StoreError> {
    let log = &context.store.log;
    let shown = |row: Row| if sees_jids { row } else { anonymous(row) };
    Ok(match question {
        LogRead::Rows(ids) => {
            let rows = log.rows(room, ids).await?.into_iter();
            LogReadResult::Rows(rows.map(|row| row.map(shown)).collect())
        }
        LogRead::Page(query) => {
            let end = query.end;
            LogReadResult::Page(match log.page(room, query).await? {
                PageResult::Page(mut page) => {
                    shorten(&mut page, end);
                    page.rows = page.rows.into_iter().map(shown).collect();
                    PageResult::Page(page)
                }
                none @ PageResult::NoSuchRow(_) => none,
            })
        }
        LogRead::Count(filter, limit) => {
            LogReadResult::Count(log.count(room, filter, limit).await?)
        }
    })
}

/// Truncates an archive page to the byte limit of a response. Keeps the messages at the requested end, and at least
/// one (XEP-0313 §4.3.1).
fn shorten(page: &mut Page, end: End) {
    let mut bytes = 0;
    let fits = |row: &&Row| {
        bytes += row.payload.len();
        bytes <= MAX_ANSWER_BYTES
    };
    let fitting = match end {
        End::Oldest => page.rows.iter().take_while(fits).count(),
        End::Newest => page.rows.iter().rev().take_while(fits).count(),
    };
    let excess = page.rows.len().saturating_sub(fitting.max(1));
    page.complete &= excess == 0;
    match end {
        End::Oldest => page.rows.truncate(page.rows.len() - excess),
        End::Newest => drop(page.rows.drain(..excess)),
    }
}

/// Removes the sender's real JID from an archived message.
fn anonymous(mut row: Row) -> Row {
    if let Ok(mut message) = Stanza::parse_again(row.payload.clone()) {
        message.retain(|child| !child.is("x", ns::USER));
        let mut payload = Vec::with_capacity(row.payload.len());
        message.write(&mut payload);
        row.payload = payload.into();
    } else {
        // Clear a message that cannot be parsed, because it might reveal the real JID.
        row.payload.clear();
    }
    row
}
