//! XEP-0313 §5.1.2: the archive of a room.

use rookery_archive::ArchiveQuery;
use rookery_archive::query::{
    ArchiveOwnerAndRequester, ArchiveQueryLimits, ArchiveQueryStep, ArchiveResultIter,
    ArchiveStoreRead, ArchiveStoreReadResult, metadata,
};
use rookery_delivery::{RoutedPayload, RoutedStanzas};
use rookery_stanza::payload::archive::{MamQuery, form};
use rookery_stanza::{BareJid, Condition, IqType, Stanza, StanzaError, StanzaType, ns as names};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchivePageDirection, ArchivePageResult, ArchivedMessagePage, MessageLogPagingExt as _,
    MessageRow,
};
use rookery_xml::Element;

use super::RoomContext;
use crate::{MAX_ANSWER_BYTES, ns};

impl RoomContext {
    /// Answers an archive request: the result messages, then the IQ response.
    pub(super) async fn answer_archive_query(
        &self,
        room: &BareJid,
        request: Stanza,
        sees_jids: bool,
    ) -> Vec<RoutedStanzas> {
        let answered = answer(self, room, &request, sees_jids).await;
        let (messages, reply) = match answered {
            Ok((messages, finish)) => (messages, Some(request.result_reply(finish))),
            Err(error) => (Vec::new(), request.error_reply(&error)),
        };
        let one = |stanza| RoutedStanzas {
            content: RoutedPayload::One(stanza, None),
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
    if request.kind == StanzaType::Iq(IqType::Get) {
        return Ok((Vec::new(), Some(form())));
    }
    let bad = || StanzaError::new(Condition::BadRequest);
    let query = request.child(MamQuery::NAME, names::ARCHIVE).ok().flatten();
    let query = MamQuery::parse(&query.ok_or_else(bad)?);
    let query = query.map_err(|error| StanzaError::new(error.condition()))?;
    // The room has already checked the requester's access.
    let parties = ArchiveOwnerAndRequester {
        archive: room,
        requester: room.as_jid(),
    };
    let (mut query, mut question) =
        ArchiveQuery::new(query, parties, &ArchiveQueryLimits::default())?;
    let mut found: ArchiveResultIter = loop {
        let answer = read_log(context, room, question, sees_jids)
            .await
            .map_err(refusal)?;
        match query.on_read_result(answer)? {
            ArchiveQueryStep::Read(next, another) => (query, question) = (next, another),
            ArchiveQueryStep::Send(found) => break found,
        }
    };
    let asker = request.from.clone().ok_or_else(bad)?;
    let messages = found.by_ref().map(|it| it.with_to(asker.clone())).collect();
    Ok((messages, Some(found.finish().to_element())))
}

/// Runs one query on the message log.
async fn read_log(
    context: &RoomContext,
    room: &BareJid,
    question: ArchiveStoreRead,
    sees_jids: bool,
) -> Result<ArchiveStoreReadResult, StoreError> {
    let log = &context.store.log;
    let shown = |row: MessageRow| if sees_jids { row } else { anonymous(row) };
    Ok(match question {
        ArchiveStoreRead::Rows(ids) => {
            let rows = log.rows(room, ids).await?.into_iter();
            ArchiveStoreReadResult::Rows(rows.map(|row| row.map(shown)).collect())
        }
        ArchiveStoreRead::Page(query) => {
            let end = query.end;
            ArchiveStoreReadResult::Page(match log.page(room, query).await? {
                ArchivePageResult::Page(mut page) => {
                    truncate_to_fit(&mut page, end);
                    page.rows = page.rows.into_iter().map(shown).collect();
                    ArchivePageResult::Page(page)
                }
                none @ ArchivePageResult::NoSuchRow(_) => none,
            })
        }
        ArchiveStoreRead::Count(filter, limit) => {
            ArchiveStoreReadResult::Count(log.count(room, filter, limit).await?)
        }
    })
}

/// Truncates an archive page to the byte limit of a response, but keeps at least one message. Keeps the oldest
/// messages when paging forwards, and the newest when paging backwards (XEP-0313 §4.3.1).
fn truncate_to_fit(page: &mut ArchivedMessagePage, end: ArchivePageDirection) {
    let mut bytes = 0;
    let fits = |row: &&MessageRow| {
        bytes += row.payload.len();
        bytes <= MAX_ANSWER_BYTES
    };
    let fitting = match end {
        ArchivePageDirection::Oldest => page.rows.iter().take_while(fits).count(),
        ArchivePageDirection::Newest => page.rows.iter().rev().take_while(fits).count(),
    };
    let excess = page.rows.len().saturating_sub(fitting.max(1));
    page.complete &= excess == 0;
    match end {
        ArchivePageDirection::Oldest => page.rows.truncate(page.rows.len() - excess),
        ArchivePageDirection::Newest => drop(page.rows.drain(..excess)),
    }
}

/// Removes the sender's real JID from an archived message.
fn anonymous(mut row: MessageRow) -> MessageRow {
    if let Ok(mut message) = Stanza::parse_trusted(row.payload.clone()) {
        message.retain(|child| !child.is("x", ns::USER));
        let mut payload = Vec::with_capacity(row.payload.len());
        message.write(&mut payload);
        row.payload = payload.into();
    } else {
        // This archived message cannot be parsed, so its sender's real JID cannot be removed. Drop the whole payload.
        row.payload.clear();
    }
    row
}
