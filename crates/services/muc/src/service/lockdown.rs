//! An operator's measures against a flood: closing a room to its guests, and erasing the messages of many authors or all.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{ArchivePageDirection, ArchiveRange, PAGE_BYTES};
use rookery_xml::Element;
use tokio::time::{sleep, timeout};

use super::administration::{POLL_INTERVAL, REQUEST_TIMEOUT};
use super::erasure::is_tombstone;
use super::store::RoomStore;
use super::{MucService, RoomAdminError};
use crate::affiliation::Affiliation;
use crate::ns;
use crate::room::{Room, erasure};

/// The options of a room that is locked down. An empty temporary room would end, and anybody could create it again.
const OPTIONS: [(&str, &str); 3] = [
    ("membersonly", "1"),
    ("allowregistration", "0"),
    ("persistentroom", "1"),
];

/// Maximum members or messages in one request to a room.
const BATCH: usize = 500;

/// What a lockdown has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoomLockdown {
    /// The accounts that were occupants, followers or self-registered members, and are shut out now.
    pub removed: BTreeSet<BareJid>,
    /// The number of self-registered members among them.
    pub members: usize,
    /// The number of erased messages.
    pub messages: usize,
}

impl MucService {
    /// Makes a room members-only, and removes everybody whom nobody has granted an affiliation. Erases what such users
    /// wrote in the last period of the length `erase`. Repeating it completes an interrupted lockdown.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn lock_down(
        &self,
        room: &BareJid,
        erase: Option<Duration>,
    ) -> Result<RoomLockdown, RoomAdminError> {
        let (began, before) = (
            self.shared.clock.unix_millis(),
            self.read_served(room).await?,
        );
        let fields = OPTIONS.map(|(name, value)| {
            FormField::new(format!("muc#roomconfig_{name}")).with_value(value)
        });
        let form = DataForm::of_kind(FormType::Submit, ns::ROOM_CONFIG);
        let form = fields.into_iter().fold(form, DataForm::with_field);
        self.configure_room(room, &form).await?;

        let self_made = self.read(room).await?.access.affiliations.self_made();
        for members in self_made.chunks(BATCH) {
            self.end_memberships(room, members).await?;
        }
        let after = self.read(room).await?;
        let is_outsider = |it: &BareJid| after.access.is_outsider(it);
        let followers = before.access.followers.iter().map(|(it, _)| it.clone());
        let users = before.clients().into_iter().map(|it| it.bare());
        let mut done = RoomLockdown {
            members: self_made.len(),
            removed: (users.chain(followers).chain(self_made).filter(is_outsider)).collect(),
            messages: 0,
        };
        if let Some(period) = erase {
            let since = began.saturating_sub(period.as_millis().try_into().unwrap_or(u64::MAX));
            done.messages = self.erase_authors(room, since, is_outsider).await?;
        }
        Ok(done)
    }

    /// Deletes all messages that a room has now, and their copies in local accounts.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn clear(&self, room: &BareJid) -> Result<(), RoomAdminError> {
        let holders = self.read_served(room).await?.copy_holders();
        let store = &self.context()?.store;
        let Some(until) = store.log.tail(room).await?.last else {
            return Ok(());
        };
        self.send_request(room, erasure::clear_request(until))?;
        let (range, end) = (
            ArchiveRange::for_delivery(room, None, None),
            ArchivePageDirection::Oldest,
        );
        let oldest = async || {
            let page = range.scan(&*store.log, end, 1, PAGE_BYTES).await?;
            Ok::<_, StoreError>(page.rows.first().map(|it| it.id).filter(|it| *it <= until))
        };
        let mut left = oldest().await?;
        if left.is_none() {
            // Only copies may be left, and the log would not show when the room has taken those back.
            return Ok(store.withdraw_all(room, Some(until), &holders).await?);
        }
        while left.is_some() {
            let progress = async {
                let mut now = left;
                while now == left {
                    sleep(POLL_INTERVAL).await;
                    now = oldest().await?;
                }
                Ok::<_, StoreError>(now)
            };
            left = (timeout(REQUEST_TIMEOUT, progress).await)
                .map_err(|_| RoomAdminError::TimedOut)??;
        }
        Ok(())
    }

    async fn end_memberships(
        &self,
        room: &BareJid,
        members: &[BareJid],
    ) -> Result<(), RoomAdminError> {
        // The empty nickname ends the reservation.
        let items = members.iter().map(|it| {
            Element::new("item", ns::ADMIN)
                .with_attribute("jid", it.to_string())
                .with_attribute("nick", "")
                .with_attribute("affiliation", Affiliation::None.as_str())
        });
        let query = items.fold(Element::new("query", ns::ADMIN), Element::with_child);
        self.send_request(room, query)?;
        let has_any = |it: Room| {
            members
                .iter()
                .any(|user| it.access.affiliations.is_self_made(user))
        };
        let is_done = async {
            while has_any(self.read(room).await?) {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(REQUEST_TIMEOUT, is_done)
            .await
            .map_err(|_| RoomAdminError::TimedOut)?
    }

    /// Erases the messages that the selected authors sent `since` that time, and returns their number. The occupants
    /// get retractions for the newest batch.
    pub(super) async fn erase_authors(
        &self,
        room: &BareJid,
        since: u64,
        is_selected: impl Fn(&BareJid) -> bool + Sync,
    ) -> Result<usize, RoomAdminError> {
        let store = &self.context()?.store;
        let start = StoredMessageId::from_halves(StoredMessageId::order_at(since), 0);
        let is_meant = |it: &Stanza| author_of(it).is_some_and(|author| is_selected(&author));
        let ids = store
            .select(room, (since > 0).then_some(start), is_meant)
            .await?;
        for (index, batch) in ids.rchunks(BATCH).enumerate() {
            self.send_request(room, erasure::request(batch, index == 0))?;
            timeout(REQUEST_TIMEOUT, until_erased(store, room, batch))
                .await
                .map_err(|_| RoomAdminError::TimedOut)??;
        }
        Ok(ids.len())
    }
}

async fn until_erased(
    store: &RoomStore,
    room: &BareJid,
    ids: &[StoredMessageId],
) -> Result<(), StoreError> {
    for id in ids {
        while (store.row(room, *id).await?).is_some_and(|it| !is_tombstone(&it)) {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// The real JID in a message of the room's log. A tombstone has none.
fn author_of(message: &Stanza) -> Option<BareJid> {
    let x = message.child("x", ns::USER).ok()??;
    let jid = Jid::parse(x.child("item", ns::USER)?.attribute("jid")?);
    jid.ok().map(|it| it.bare())
}
