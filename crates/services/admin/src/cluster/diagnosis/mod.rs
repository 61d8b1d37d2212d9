//! Cluster diagnosis, and safety checks for cluster operations.

use super::{Cluster, Node, State};

/// A node is reported as lagging if it is more than this many Raft log entries behind. Each entry holds up to 512
/// routing table changes.
const MAX_LAG_ENTRIES: u64 = 1024;

// === impl Cluster ===

impl Cluster {
    /// The node with this id.
    pub fn node(&self, id: u64) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the number of Raft voters, and how many of them respond.
    pub fn voters(&self) -> (usize, usize) {
        count(&self.nodes, None)
    }

    /// Whether a majority of the voters responds, so that the cluster can commit changes.
    pub fn has_quorum(&self) -> bool {
        let (voters, answering) = self.voters();
        spare(voters, answering).is_some()
    }

    /// How many voters serve clients.
    pub fn serving_voters(&self) -> usize {
        self.nodes
            .iter()
            .filter(|node| node.votes && node.serves())
            .count()
    }

    /// How many more Raft voters can fail before the cluster loses its quorum. Counts only voters
    /// that serve clients; `None` if those are already too few for a quorum.
    pub fn spare_voters(&self) -> Option<usize> {
        spare(self.voters().0, self.serving_voters())
    }

    /// Problems that need action, worded for the on-call operator.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.node(self.seen_by).is_none() {
            problems.push(format!(
                "node {} (this node) was removed from the cluster: stop its process; if it starts again, it \
                 joins as a new node",
                self.seen_by
            ));
        }
        problems.extend(self.quorum_problem());
        if !self.shut.is_empty() {
            problems.push(format!(
                "node {} (this node) is not ready ({}): check its log, and /readyz?verbose of all nodes",
                self.seen_by,
                self.shut.join(", ")
            ));
        }
        problems.extend(self.nodes.iter().filter_map(|node| self.node_problem(node)));
        if !self.any_node_serves(None) {
            problems.push("no node serves: look at /readyz?verbose of each".to_owned());
        }
        problems
    }

    fn quorum_problem(&self) -> Option<String> {
        let ((voters, answering), serving) = (self.voters(), self.serving_voters());
        let needed = majority(voters);
        if !self.has_quorum() {
            return Some(format!(
                "only {answering} of {voters} voters answer, {needed} are needed: nobody can log in until more \
                 are back; if they or their disks are lost for good, see `rookery cluster reform`"
            ));
        }
        match self.spare_voters() {
            None => Some(format!(
                "only {serving} of {voters} voters serve: the quorum depends on nodes that do not serve"
            )),
            Some(0) => Some(format!(
                "{serving} of {voters} voters serve: the loss of one more stops the cluster; {}",
                if self.nodes.len() >= 3 {
                    "bring the others back"
                } else {
                    "add nodes until 3 vote"
                }
            )),
            Some(_) if self.leader.is_none() => {
                Some("there is no leader: an election should end within seconds".to_owned())
            }
            Some(_) => None,
        }
    }

    fn node_problem(&self, node: &Node) -> Option<String> {
        let id = node.id;
        if let Some(error) = &node.tls_error {
            return Some(format!(
                "{node} is cut off from node {} by TLS ({error}): give both an unexpired certificate of a CA \
                 that is in cluster.tls.ca on both",
                self.seen_by
            ));
        }
        let missing = node
            .applied
            .map(|applied| self.last_entry.saturating_sub(applied));
        match (node.state, missing) {
            (State::Down, _) => Some(format!(
                "{node} is down or unreachable: if it runs, its /readyz says what it is waiting for; otherwise \
                 start it, or remove it with `rookery node decommission {id} --yes`"
            )),
            (_, None) => Some(format!(
                "{node} does not answer node {}: look at its process and at the network between them{}",
                self.seen_by,
                if self.has_quorum() {
                    "; if it stays silent, the others take over from it within 20 seconds"
                } else {
                    ""
                }
            )),
            (State::Joining, _) => Some(format!(
                "{node} is joining and does not serve yet: its log and its /readyz say what it is waiting for"
            )),
            // Skip the node that made this report: its own readiness problems are listed separately.
            (State::NotReady, _) if id != self.seen_by => Some(format!(
                "{node} is not ready ({}): look at its log",
                node.shut.join(", ")
            )),
            (_, Some(missing)) if missing > MAX_LAG_ENTRIES => Some(format!(
                "{node} is {missing} entries behind: check its disk and CPU"
            )),
            _ if node.clients_return => Some(format!(
                "{node} has given up rebalancing, because the load balancer does not send its clients to the emptier \
                 nodes: turn session affinity off, check that it knows all nodes, and run `rookery cluster rebalance --min-age 0`"
            )),
            _ => None,
        }
    }

    /// Checks that a node can be drained.
    ///
    /// # Errors
    /// Returns the reason why the node cannot be drained.
    pub fn may_drain(&self, id: u64) -> Result<(), String> {
        let node = self.require_node(id)?;
        self.check_quorum()?;
        if node.state == State::Down {
            return Err(format!("{node} is down: it has no sessions to drain"));
        }
        if !node.responds() {
            return Err(format!(
                "{node} does not answer: it cannot hand over its sessions; if it is lost, `rookery node \
                 decommission {id}` removes it"
            ));
        }
        self.check_others_serve(node)
    }

    /// Returns the ids of the nodes that can take part in rebalancing: those that serve clients.
    ///
    /// # Errors
    /// When the cluster has no quorum, or fewer than two nodes serve clients.
    pub fn may_rebalance(&self) -> Result<Vec<u64>, String> {
        self.check_quorum()?;
        let serving = self.nodes.iter();
        let serving = serving.filter(|node| node.serves());
        let serving: Vec<u64> = serving.map(|node| node.id).collect();
        match serving.as_slice() {
            [] | [_] => {
                Err("no other node serves: there is nowhere to move sessions to".to_owned())
            }
            _ => Ok(serving),
        }
    }

    /// Checks that a drained node can be returned to service.
    ///
    /// # Errors
    /// When the node is unknown, still joining or down, or the cluster has no quorum.
    pub fn may_undrain(&self, id: u64) -> Result<(), String> {
        let node = self.require_node(id)?;
        self.check_quorum()?;
        match node.state {
            State::Serving | State::NotReady | State::Draining | State::Silent => Ok(()),
            State::Joining => Err(format!("{node} is starting and will serve once ready")),
            State::Down => Err(format!("{node} is down: start it to return it to service")),
        }
    }

    /// Checks that a node is drained or down, so that it can be removed.
    ///
    /// # Errors
    /// The node is neither drained nor down. The error gives its state and its number of remaining sessions.
    pub fn check_drained(&self, id: u64) -> Result<(), String> {
        let node = self.require_node(id)?;
        let state = node.state;
        match (state, node.sessions) {
            _ if node.is_unreachable() => Ok(()),
            (State::Draining, 0) => Ok(()),
            (_, sessions) => Err(format!(
                "{node} is {state} and has {sessions} sessions: drain it first, and wait until it has none"
            )),
        }
    }

    /// Checks that a node can be removed, and describes the consequences.
    ///
    /// # Errors
    /// Why removal is unsafe.
    pub fn may_remove(&self, id: u64) -> Result<String, String> {
        let node = self.require_node(id)?;
        self.check_quorum()?;
        self.check_others_serve(node)?;
        let (mut voters, mut answering) = count(&self.nodes, Some(id));
        if voters == 0 {
            // The only Raft voter is being removed, as in a two-node cluster. Another node is promoted to voter first,
            // so one responding voter remains.
            (voters, answering) = (1, 1);
        }
        let spare = spare(voters, answering).ok_or_else(|| {
            format!(
                "without {node} {voters} voters are left, of which {answering} answer: the cluster would lose \
                 its quorum; bring others back first"
            )
        })?;
        let mut consequence = format!(
            "{node} with {} sessions leaves the cluster for good; voters left: {voters}",
            node.sessions
        );
        if spare == 0 {
            consequence.push_str(", and none of them may be lost");
        }
        if node.is_unreachable() && node.state != State::Down {
            consequence.push_str("; it does not answer: make sure that its process has ended");
        }
        Ok(consequence)
    }

    /// Picks the next Raft leader: the node `wanted` if one is given, or else the best candidate.
    ///
    /// # Errors
    /// Why there is no eligible node.
    pub fn successor(&self, wanted: Option<u64>) -> Result<u64, String> {
        self.check_quorum()?;
        let Some(id) = wanted else {
            let others = self
                .nodes
                .iter()
                .filter(|node| self.leader != Some(node.id));
            let able = others.filter(|node| node.votes && node.responds());
            let best = able.max_by_key(|node| (node.state == State::Serving, node.applied));
            return best.map(|node| node.id).ok_or_else(|| {
                "no other voter answers: there is no candidate for leader".to_owned()
            });
        };
        let node = self.require_node(id)?;
        match node {
            Node { votes: false, .. } => Err(format!("{node} does not vote, so it cannot lead")),
            node if !node.responds() => Err(format!("{node} does not answer")),
            _ => Ok(id),
        }
    }

    fn require_node(&self, id: u64) -> Result<&Node, String> {
        self.node(id).ok_or_else(|| {
            let all: Vec<String> = self.nodes.iter().map(|node| node.id.to_string()).collect();
            format!("there is no node {id}; there are {}", all.join(", "))
        })
    }

    /// Checks that the cluster has a quorum.
    fn check_quorum(&self) -> Result<(), String> {
        let (voters, answering) = self.voters();
        if self.has_quorum() {
            return Ok(());
        }
        let needed = majority(voters);
        Err(format!(
            "only {answering} of {voters} voters answer, but a quorum needs {needed}: bring the \
             missing voters back first"
        ))
    }

    fn check_others_serve(&self, node: &Node) -> Result<(), String> {
        if self.any_node_serves(Some(node.id)) {
            return Ok(());
        }
        Err(format!(
            "no other node serves: {node} is the last one that clients can use"
        ))
    }

    /// Whether any node other than `except` serves clients.
    fn any_node_serves(&self, except: Option<u64>) -> bool {
        self.nodes
            .iter()
            .any(|node| Some(node.id) != except && node.serves())
    }
}

/// Counts the Raft voters and how many of them respond, leaving out the node `except`.
fn count(nodes: &[Node], except: Option<u64>) -> (usize, usize) {
    let others = nodes.iter().filter(|node| Some(node.id) != except);
    let votes = others.filter(|node| node.votes).map(Node::responds);
    votes.fold((0, 0), |(voters, answering), answers| {
        (voters + 1, answering + usize::from(answers))
    })
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

fn spare(voters: usize, answering: usize) -> Option<usize> {
    answering.checked_sub(majority(voters))
}

#[cfg(test)]
mod tests;
