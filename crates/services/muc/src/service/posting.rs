//! Posts the messages of the administration API to rooms.

use std::sync::Arc;

use rookery_stanza::{BareJid, Stanza};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchivePageQuery, ArchivePageResult,
    MessageLogPagingExt as _, MessageRow,
};
use tokio::time::{sleep, timeout};

use super::administration::{POLL_INTERVAL, REQUEST_TIMEOUT};
use super::{MucService, RoomAdminError};
use crate::room::Room;

/// A post is looked for among this many of the newest posts.
const MAX_CONCURRENT_POSTS: usize = 200;
/// How far the clock of a room's node may be behind this node's.
const MAX_CLOCK_SKEW_MILLIS: u64 = 60_000;

impl MucService {
    /// Posts a groupchat message from the room itself, and waits until it is archived. Concurrent posts need
    /// different ids.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn post(&self, room: &BareJid, message: Stanza) -> Result<(), RoomAdminError> {
        if self.read_served(room).await?.is_locked {
            return Err(RoomAdminError::NoRoom(room.clone()));
        }
        let service = BareJid::from_prepared(room.domain()).to_jid();
        let now = self.shared.clock.unix_millis();
        let query = ArchivePageQuery {
            filter: ArchiveFilter {
                with: Some(service.clone()),
                start: Some(now.saturating_sub(MAX_CLOCK_SKEW_MILLIS)),
                end: None,
            },
            end: ArchivePageDirection::Newest,
            limit: MAX_CONCURRENT_POSTS,
            ..ArchivePageQuery::default()
        };
        let (log, id) = (&self.context()?.store.log, message.id.clone());
        let before = log.tail(room).await?.last;
        self.send(message.with_from(service).with_to(room.to_jid()))?;
        let is_post = |row: &MessageRow| {
            Some(row.id) > before
                && Stanza::parse_trusted(row.payload.clone()).is_ok_and(|it| it.id == id)
        };
        let has_post =
            |page| matches!(page, ArchivePageResult::Page(page) if page.rows.iter().any(is_post));
        let is_done = async {
            while !has_post(log.page(room, query.clone()).await?) {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(REQUEST_TIMEOUT, is_done)
            .await
            .map_err(|_| RoomAdminError::TimedOut)?
    }

    /// Marks a groupchat message so that the room accepts it from a session of `author` that has not joined, if the
    /// author may speak there.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn mark_post(
        &self,
        room: &BareJid,
        mut message: Stanza,
        author: &BareJid,
        nick: Option<String>,
    ) -> Result<Stanza, RoomAdminError> {
        self.check_exists(room).await?;
        self.check_served(room)?;
        let config = Arc::clone(&self.context()?.shared_config);
        Room::new(room.clone(), config).mark_post(&mut message, author, nick);
        Ok(message.with_to(room.to_jid()))
    }
}
