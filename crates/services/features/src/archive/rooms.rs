//! Adds the messages of subscribed rooms (MUC/Sub) to the queries of an account's archive.

use rookery_archive::followers::{SubscribedArchives, Subscription};
use rookery_archive::query::ArchiveResultIter;
use rookery_archive::reader::ArchiveReader;
use rookery_extension::{FeatureStateMap, RoomServices};
use rookery_stanza::payload::archive::MamQuery;
use rookery_stanza::{Condition, Jid, StanzaError};
use rookery_storage::AccountDataStore;
use rookery_storage::records::to_stanza_error;

use super::preferences::archives_room;
use crate::blocking::UserBlockList;

/// A query is repeated if a subscription has ended meanwhile, because it may have read a message from after a ban.
const MAX_ATTEMPTS: usize = 3;

pub(super) async fn answer_with_rooms(
    reader: ArchiveReader<'_>,
    query: MamQuery,
    store: &dyn AccountDataStore,
    state: &FeatureStateMap,
) -> Result<ArchiveResultIter, StanzaError> {
    let Some(RoomServices(domains)) = state.get() else {
        return reader.answer(query).await;
    };
    let (log, account) = (reader.log, reader.parties.archive);
    let is_blocked = &|jid: &Jid| {
        state
            .get::<UserBlockList>()
            .is_some_and(|it| it.blocks(jid))
    };
    let find = || Subscription::find_uncleared(store, domains, account);
    let mut rooms = find().await.map_err(|it| to_stanza_error(&it))?;
    for _ in 0..MAX_ATTEMPTS {
        rooms.retain(|it| archives_room(it.room.as_jid(), state) && !is_blocked(it.room.as_jid()));
        let subscribed = Some(SubscribedArchives {
            log,
            account,
            subscriptions: &rooms,
            is_blocked,
        });
        let results = ArchiveReader {
            subscribed,
            ..reader
        }
        .answer(query.clone())
        .await?;
        let current = find().await.map_err(|it| to_stanza_error(&it))?;
        if rooms.iter().all(|it| it.is_among(&current)) {
            return Ok(results);
        }
        rooms = current;
    }
    Err(Condition::ResourceConstraint.into())
}
