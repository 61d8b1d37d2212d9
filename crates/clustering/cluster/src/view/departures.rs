//! Chooses the node that sends unavailable presence for each session of a dead node, and again if that node dies too.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_routing::{ClusterRoutingTable, MemberId, NodeProcessId};
use rookery_stanza::Jid;
use tokio::time::Instant;

/// A node that is declared dead within this time may not have sent the presence.
const DOUBT_TIME: Duration = Duration::from_secs(60);

/// The recently lost sessions that other nodes announce, oldest first.
#[derive(Debug, Default)]
pub(super) struct Departures(VecDeque<Departure>);

#[derive(Debug)]
struct Departure {
    session: Jid,
    /// The newest process that was running when the session's node died. Later ones do not know the session.
    last_witness: Option<NodeProcessId>,
    announcer: NodeProcessId,
    since: Instant,
}

impl Departures {
    /// Removes dead nodes' sessions from one partition of the routing table. Returns the JIDs for which this node must send
    /// unavailable presence.
    ///
    /// One node sends it for each session, no matter where the client has reconnected. That is the account's home, if it has
    /// survived. Otherwise it is the hashed home, or the first witness if that one is no witness.
    pub(super) fn sweep(
        &mut self,
        table: &ClusterRoutingTable,
        own: MemberId,
        part: usize,
        last_witness: Option<NodeProcessId>,
    ) -> Vec<Jid> {
        let mut lost = Vec::new();
        if part == 0 {
            table.sweep_rooms();
            let members = table.members();
            self.0.retain(|it| {
                let is_alive = members.is_alive(it.announcer);
                lost.extend((!is_alive).then(|| (it.session.clone(), it.last_witness, true)));
                is_alive
            });
        }
        lost.extend(table.sweep(part).into_iter().filter_map(|it| {
            let session = it.account.with_resource(&it.route.resource).ok()?;
            Some((session, last_witness, it.lost_home))
        }));
        let (members, mut here) = (table.members(), Vec::new());
        for (session, last_witness, lost_home) in lost {
            let witnesses = || {
                members
                    .hosting()
                    .filter(|id| members.run(*id) <= last_witness)
            };
            let announcer = if lost_home {
                let home = table.hashed_home(&session.bare());
                (witnesses().find(|it| Some(*it) == home)).or_else(|| witnesses().next())
            } else {
                table.home(&session.bare())
            };
            if announcer == Some(own) {
                here.extend(lost_home.then_some(session));
            } else if let Some(announcer) = announcer.and_then(|it| members.run(it)) {
                self.0.push_back(Departure {
                    session,
                    last_witness,
                    announcer,
                    since: Instant::now(),
                });
            }
        }
        here
    }

    /// Forgets the sessions whose announcers have lived long enough.
    pub(super) fn expire(&mut self) {
        let expired = self.0.partition_point(|it| it.since.elapsed() > DOUBT_TIME);
        if expired > 0 {
            self.0.drain(..expired);
            self.0.shrink_to(self.0.len() * 2);
        }
    }
}
