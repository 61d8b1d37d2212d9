//! Creates and joins the rooms of a benchmark (XEP-0045).

use std::time::Duration;

use tokio::time::sleep;

use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::session::{BenchSession, quote};
use crate::stanza;

/// The rooms of one benchmark run. Consecutive sessions share a room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BenchRooms<'a> {
    /// Occupants per room.
    pub(crate) size: u32,
    /// The domain of the room service, unless it is `conference.` and the server's domain.
    pub(crate) service: Option<&'a str>,
    /// Whether presence broadcast is disabled.
    pub(crate) unannounced: bool,
    /// The wait after the rooms are created, and again after they are joined.
    pub(crate) pause: Duration,
}

// === impl BenchRooms ===

impl BenchRooms<'_> {
    /// The JID of the room that the session with this index joins.
    pub(crate) fn jid(self, harness: &BenchHarness, index: u32) -> String {
        let default = format!("conference.{}", harness.options().domain);
        format!(
            "bench{}-{}@{}",
            harness.run_id,
            index / self.size,
            self.service.unwrap_or(&default)
        )
    }

    /// Joins all sessions to their rooms, and reads the presence that this causes.
    pub(crate) async fn join_all(
        self,
        harness: &BenchHarness,
        mut sessions: Vec<BenchSession>,
    ) -> Result<Vec<BenchSession>, BenchError> {
        let Self {
            size, unannounced, ..
        } = self;
        if harness.options().is_relay() {
            for sender in sessions.iter_mut().step_by(size as usize) {
                sender.send(&format!("#{size:07}\n")).await?;
            }
            return Ok(sessions);
        }
        let created = harness.prepare(sessions, |index, mut session| {
            let room = self.jid(harness, index);
            async move {
                if index % size == 0 {
                    join(&mut session, &room, index).await?;
                    unlock(&mut session, &room, unannounced).await?;
                }
                Ok(session)
            }
        });
        let sessions = created.await.map_err(|error| match error {
            BenchError::Timeout => BenchError::MissingPrerequisite(
                "no room answered in time; check the room domain in --service",
            ),
            other => other,
        })?;
        sleep(self.pause).await;
        let joined = harness.prepare(sessions, |index, mut session| {
            let room = self.jid(harness, index);
            async move {
                if index % size != 0 {
                    join(&mut session, &room, index).await?;
                }
                Ok(session)
            }
        });
        let sessions = joined.await?;
        sleep(self.pause).await;
        // The room's reply follows the presence of all later occupants, so none is left for the measurement.
        let drained = harness.prepare(sessions, |index, mut session| {
            let room = self.jid(harness, index);
            async move {
                let query = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
                let request = format!("<iq type='get' id='room' to='{room}'>{query}</iq>");
                session.send_iq("room", &request).await?;
                Ok(session)
            }
        });
        drained.await
    }
}

/// Joins a room, and waits for the self-presence (XEP-0045 §7.2.2).
async fn join(session: &mut BenchSession, room: &str, nick: u32) -> Result<(), BenchError> {
    let occupant = format!("{room}/{nick}");
    let muc = "<x xmlns='http://jabber.org/protocol/muc'/>";
    session
        .send(&format!("<presence to='{occupant}'>{muc}</presence>"))
        .await?;
    loop {
        let reply = session.stanza().await?;
        let from = stanza::attribute(reply.as_bytes(), "from").unwrap_or_default();
        if from.starts_with(room) && stanza::is_error(reply.as_bytes()) {
            let error = stanza::error_element(&reply);
            return Err(BenchError::Refused(
                "a room join (XEP-0045; check --service)",
                quote(error),
            ));
        }
        if from == occupant {
            return Ok(());
        }
    }
}

/// Configures a new room, which admits other occupants (XEP-0045 §10.1).
async fn unlock(
    session: &mut BenchSession,
    room: &str,
    unannounced: bool,
) -> Result<(), BenchError> {
    const FORM: &str = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'>";
    const UNANNOUNCED: &str = "<field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#roomconfig</value></field>\
                               <field var='muc#roomconfig_presencebroadcast'/>";
    let field = if unannounced { UNANNOUNCED } else { "" };
    let request = format!("<iq type='set' id='open' to='{room}'>{FORM}{field}</x></query></iq>");
    session
        .require("the room configuration", "open", &request)
        .await
        .map(drop)
}
