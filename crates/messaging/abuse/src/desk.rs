//! The settings for stored reports, and the port through which a report learns who a room's occupant is.

use std::fmt;
use std::pin::Pin;

use rookery_stanza::{BareJid, Jid};

use crate::InvalidSetting;

settings! {
    /// The reports that `rookery abuse` and the console show.
    DeskConfig => DeskRules {
        /// Days to keep a report and its copy of the reported message. 0 keeps none. By default 30.
        report_days: u32 = 30, public 30;
    }
}

impl DeskConfig {
    pub(crate) fn validate(&self) -> Result<(), InvalidSetting> {
        InvalidSetting::unless_at_most("desk.report_days", self.report_days, 3650)
    }
}

/// Looks up the occupants of local rooms.
pub trait OccupantResolver: Send + Sync + fmt::Debug {
    /// Describes the occupant JID `occupant`. `None` unless it is in a local room that the client `reporter` may read.
    fn resolve<'a>(
        &'a self,
        occupant: &'a Jid,
        reporter: &'a Jid,
    ) -> Pin<Box<dyn Future<Output = Option<ReportedOccupant>> + Send + 'a>>;
}

/// A reported nickname in a local room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedOccupant {
    /// Whether the room's archive is on.
    pub has_archive: bool,
    /// The real JID of the user who has the nickname now.
    pub account: Option<BareJid>,
    /// That user's occupant id (XEP-0421).
    pub id: Option<String>,
}
