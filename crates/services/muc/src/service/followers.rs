//! Reads the followers' records across rooms, and removes what has expired.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_archive::followers::{FollowerRecord, UnreadQuery, followed_rooms};
use rookery_extension::{AccountData as _, RoomServices};
use rookery_stanza::BareJid;
use rookery_stanza::payload::mucsub;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{StoreAndMessageLog, StoreError};
use rookery_xml::Element;

use super::{MucService, RoomContext};
use crate::room::followers::{expiring_term, is_expired, subscription_element};
use crate::room::record::RoomConfigRecord;

/// How long after its start, and then how often, a node looks for expired phones.
const EXPIRY_DELAY: Duration = Duration::from_secs(15);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);

/// [`pending_room_messages`] stops at these limits.
const MAX_COUNTED: usize = 10_000;
const MAX_COUNTED_BYTES: usize = 8 << 20;

/// Counts the messages of other users that wait for a subscriber in the logs of rooms.
///
/// # Errors
/// The store fails.
pub async fn pending_room_messages(
    entities: &StoreAndMessageLog,
    account: &BareJid,
) -> Result<u64, StoreError> {
    let records = entities
        .store
        .read_data(account, RoomServices::KIND, None)
        .await?;
    let Some(RoomServices(domains)) = RoomServices::read(&records)? else {
        return Ok(0);
    };
    let query = UnreadQuery {
        domains,
        limit: MAX_COUNTED,
        bytes: MAX_COUNTED_BYTES,
        ..UnreadQuery::default()
    };
    let page = query.run(entities, account).await?;
    let waiting = page.messages.rows.iter().filter_map(|(index, row)| {
        page.subscriptions
            .get(*index)
            .filter(|it| row.with.resource() != Some(&it.nick))?
            .message(row)
    });
    Ok(waiting.count() as u64)
}

impl MucService {
    /// Periodically loads this node's temporary rooms that have expired phones, because nothing else would end them. Also
    /// loads the rooms that have a scheduled erasure, which cancels it.
    pub async fn expire_phones(self) -> ! {
        tokio::time::sleep(EXPIRY_DELAY).await;
        loop {
            if let Some(running) = self.running.get()
                && let Err(error) = running.context.wake_expiring_rooms().await
            {
                tracing::warn!(%error, "cannot search for abandoned temporary rooms; retrying later");
            }
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    }
}

impl RoomContext {
    /// Lists a user's MUC/Sub subscriptions at one domain.
    pub(super) async fn subscriptions(
        &self,
        domain: &str,
        user: &BareJid,
    ) -> Result<Element, StoreError> {
        let rooms = followed_rooms(&*self.store.store, &[domain.to_owned()], user).await?;
        let items = rooms
            .iter()
            .filter_map(|(room, it)| subscription_element(it, Some(room)));
        Ok(items.fold(
            Element::new("subscriptions", mucsub::NAMESPACE),
            Element::with_child,
        ))
    }

    fn is_here(&self, room: &BareJid) -> bool {
        self.nodes.as_ref().is_none_or(|it| it.home(room).is_none())
    }

    async fn wake_expiring_rooms(&self) -> Result<(), StoreError> {
        let domains = self.shared.domains.to_vec();
        let find = |kind| (self.store.store).find_in_domains(&domains, kind, vec![expiring_term()]);
        for (room, _) in find(RoomConfigRecord::KIND).await? {
            self.wake(&room);
        }
        let found = find(FollowerRecord::KIND).await?;
        let (config, now, mut woken) = (
            self.shared.config.get(),
            self.shared.clock.unix_millis(),
            BTreeSet::new(),
        );
        for (room, record) in found {
            let phones = FollowerRecord::from_record(&record.value)?.phones;
            if self.is_here(&room)
                && phones.iter().all(|it| is_expired(it, &config, now))
                && woken.insert(room.clone())
            {
                self.wake(&room);
            }
        }
        Ok(())
    }
}
