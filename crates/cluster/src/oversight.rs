//! What operators see of the nodes, and what they have them do.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_routing::MemberId;
use rookery_wire::raft as wire;
use tonic::Request;

use crate::member::ProposeError;
use crate::node::Node;
use crate::succession::SuccessionError;

/// How long a node may take to say how it is.
const ANSWER: Duration = Duration::from_secs(1);

/// How long a leader may take to hand over.
const HANDOVER: Duration = Duration::from_secs(6);

/// How often a node looks whether the others have given it up, and how many times it has to see that.
const LOOK: Duration = Duration::from_secs(1);
const GIVEN_UP: u32 = 3;

/// How far a node is, by its own word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The last entry of its log.
    pub last: u64,
    /// The last entry that its table has.
    pub applied: u64,
    /// How many sessions it is about to give to other nodes, since it has more than they have.
    pub leaving: u64,
    /// The readiness gates that keep it from serving.
    pub closed_gates: Vec<String>,
    /// Whether it was told to stop.
    pub stopping: bool,
}

// === impl Node ===

impl Node {
    /// The name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.member.identity.cluster
    }

    /// Whether its log has stopped for good: it agrees on nothing with the others any more, and has to be started again.
    pub fn has_stopped(&self) -> bool {
        self.member.has_stopped()
    }

    /// Whether somebody leads who has a majority, as far as this node knows.
    pub fn is_led(&self) -> bool {
        self.member.is_led()
    }

    /// Returns when the others have given this run up, and the node still belongs to the cluster: it is to be started again.
    pub async fn given_up(&self) {
        // A node that is taken out loses its run a moment before it is no member any more.
        let mut looks = 0;
        while looks < GIVEN_UP {
            tokio::time::sleep(LOOK).await;
            let is_member = self.table().members().get(self.id()).is_some();
            let is_over = is_member && self.member.is_declared_dead(self.run_id());
            looks = if is_over { looks + 1 } else { 0 };
        }
    }

    /// Records the readiness gates that keep this node from serving. The other nodes see them in its status.
    pub fn report_closed_gates(&self, gates: Vec<String>) {
        self.member.readiness.lock().closed_gates = gates;
    }

    /// Records that this node was told to stop, so that no votes are moved to it during its grace period.
    pub fn report_stopping(&self) {
        self.member.readiness.lock().is_stopping = true;
    }

    /// The number of the last election that this node knows of.
    pub fn term(&self) -> u64 {
        self.member.raft.metrics().borrow().current_term
    }

    /// Asks all nodes how far they are. Those that do not answer, or answer as somebody else, are missing.
    pub async fn survey(&self) -> BTreeMap<MemberId, Progress> {
        let members = self.table().members();
        let asked = members.iter().map(|(id, member)| async move {
            if id == self.id() {
                return Some((id, self.member.status(0)?));
            }
            let asked = self.member.peers.status(id.0, &member.address);
            let status = tokio::time::timeout(ANSWER, asked).await.ok()??;
            (status.member == id.0).then_some((id, status))
        });
        let answers = join_all(asked).await.into_iter().flatten();
        answers
            .map(|(id, status)| {
                let wire::StatusResponse {
                    last,
                    applied,
                    leaving,
                    closed_gates,
                    stopping,
                    ..
                } = status;
                let progress = Progress {
                    last,
                    applied,
                    leaving,
                    closed_gates,
                    stopping,
                };
                (id, progress)
            })
            .collect()
    }

    /// Has a voter lead in place of the one that does.
    ///
    /// # Errors
    /// When it does not lead in the end.
    pub async fn have_lead(&self, successor: MemberId) -> Result<(), SuccessionError> {
        let member = &self.member;
        let (leader, address) = member.leader().ok_or(ProposeError::NoLeader)?;
        if leader == successor.0 {
            return Ok(());
        }
        if leader == member.identity.member {
            return member.have_lead(successor.0).await;
        }
        let mut request = Request::new(wire::LeadRequest {
            member: successor.0,
        });
        request.set_timeout(HANDOVER);
        let asked = member.peers.member(leader, &address).lead(request).await;
        asked.map_err(|status| SuccessionError::Refused(status.message().to_owned()))?;
        member.until_it_leads(successor.0).await
    }
}
