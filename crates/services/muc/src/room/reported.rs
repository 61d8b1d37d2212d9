//! What a room discloses to the operator when a user reports one of its occupants (XEP-0377).

use std::pin::Pin;

use rookery_abuse::{OccupantResolver, ReportedOccupant};
use rookery_stanza::Jid;

use super::Room;
use crate::{MucService, RoomAdminError};

impl Room {
    /// Describes the holder of `nick`, unless the reporter may not read the room.
    fn reported_occupant(&self, nick: &str, reporter: &Jid) -> Option<ReportedOccupant> {
        let may_read = self.access.shows_archive(&self.requester(reporter));
        let occupant = self.occupants.named(nick);
        may_read.then(|| ReportedOccupant {
            has_archive: self.access.has_archive(),
            account: occupant.map(|it| it.account.clone()),
            id: occupant.map(|it| it.id.to_string()),
        })
    }
}

impl OccupantResolver for MucService {
    fn resolve<'a>(
        &'a self,
        occupant: &'a Jid,
        reporter: &'a Jid,
    ) -> Pin<Box<dyn Future<Output = Option<ReportedOccupant>> + Send + 'a>> {
        Box::pin(async move {
            let nick = (occupant.resource()).filter(|_| self.serves(occupant.domain()))?;
            match self.read(&occupant.bare()).await {
                Ok(room) => room.reported_occupant(nick, reporter),
                Err(RoomAdminError::NoRoom(_)) => None,
                Err(error) => {
                    tracing::warn!(%occupant, %error, "cannot read a room; the report names only the nickname");
                    None
                }
            }
        })
    }
}
