//! Formats the cluster status for a terminal.

use rookery_admin::cluster::{Cluster, Node};

/// A column of the node table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NodeTableColumn {
    Node,
    Address,
    State,
    Role,
    Sessions,
    Leaving,
    Applied,
    Behind,
}

/// The output of `rookery cluster status`.
pub(crate) fn status(cluster: &Cluster) -> String {
    use NodeTableColumn::{Address, Behind, Node, Role, Sessions, State};
    let problems = cluster.problems();
    let verdict = match problems.len() {
        0 => "all is well".to_owned(),
        1 => "1 problem".to_owned(),
        many => format!("{many} problems"),
    };
    let sessions: u64 = cluster.nodes.iter().map(|node| node.sessions).sum();
    let mut text = format!("cluster {}: {verdict}\n", cluster.id);
    for problem in problems {
        text.extend(["  ! ", &problem, "\n"]);
    }
    let serving = cluster.nodes.iter().filter(|node| node.serves()).count();
    text.extend([
        &format!("nodes     {serving} of {} serve\n", cluster.nodes.len()),
        "leader    ",
        &leader(cluster),
        "\n",
        "voters    ",
        &voters(cluster),
        "\n",
        "sessions  ",
        &sessions.to_string(),
        "\n\n",
    ]);
    text + &table(cluster, &[Node, Address, State, Role, Sessions, Behind])
}

/// The output of `rookery raft status`.
pub(crate) fn raft_status(cluster: &Cluster) -> String {
    use NodeTableColumn::{Address, Applied, Behind, Node, Role};
    let Cluster {
        term, last_entry, ..
    } = cluster;
    let (leader, voters) = (leader(cluster), voters(cluster));
    let head = format!(
        "leader      {leader}\nvoters      {voters}\nterm        {term}\nlast entry  {last_entry}\n\n"
    );
    head + &table(cluster, &[Node, Address, Role, Applied, Behind])
}

fn leader(cluster: &Cluster) -> String {
    let leader = cluster.leader.and_then(|id| cluster.node(id));
    leader.map_or_else(|| "nobody".to_owned(), Node::to_string)
}

fn voters(cluster: &Cluster) -> String {
    let (voters, answering) = cluster.voters();
    let spare = match cluster.spare_voters() {
        _ if !cluster.has_quorum() => "no quorum".to_owned(),
        None | Some(0) => "none may be lost".to_owned(),
        Some(spare) => format!("{spare} may be lost"),
    };
    match cluster.serving_voters() {
        serving if serving == answering => format!("{answering} of {voters} answer; {spare}"),
        serving => format!("{answering} of {voters} answer, {serving} of them serving; {spare}"),
    }
}

/// A table with a header and one line per node.
pub(crate) fn table(cluster: &Cluster, columns: &[NodeTableColumn]) -> String {
    let head = columns
        .iter()
        .map(|column| column.name().to_owned())
        .collect();
    let line = |node| {
        columns
            .iter()
            .map(|column| column.of(cluster, node))
            .collect()
    };
    let lines: Vec<Vec<String>> = std::iter::once(head)
        .chain(cluster.nodes.iter().map(line))
        .collect();
    let width = |column: usize| {
        let cells = lines.iter().filter_map(|line| line.get(column));
        cells.map(String::len).max().unwrap_or_default()
    };
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let written = lines.iter().map(|line| {
        let cells = line.iter().zip(&widths);
        let cells: Vec<String> = cells
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        cells.join("  ").trim_end().to_owned() + "\n"
    });
    written.collect()
}

// === impl NodeTableColumn ===

impl NodeTableColumn {
    fn name(self) -> &'static str {
        match self {
            Self::Node => "NODE",
            Self::Address => "ADDRESS",
            Self::State => "STATE",
            Self::Role => "ROLE",
            Self::Sessions => "SESSIONS",
            Self::Leaving => "LEAVING",
            Self::Applied => "APPLIED",
            Self::Behind => "BEHIND",
        }
    }

    fn of(self, cluster: &Cluster, node: &Node) -> String {
        let silent = || "no answer".to_owned();
        match self {
            Self::Node => node.id.to_string(),
            Self::Address => node.address.clone(),
            Self::State => node.state.to_string(),
            Self::Role if cluster.leader == Some(node.id) => "leader".to_owned(),
            Self::Role => if node.votes { "voter" } else { "listener" }.to_owned(),
            Self::Sessions => node.sessions.to_string(),
            Self::Leaving => node.leaving.to_string(),
            Self::Applied => node
                .applied
                .map_or_else(silent, |applied| applied.to_string()),
            Self::Behind => node.applied.map_or_else(silent, |applied| {
                cluster.last_entry.saturating_sub(applied).to_string()
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_admin::cluster::State;

    use super::*;

    #[test]
    fn a_status_says_first_what_is_wrong() {
        let node = |id, applied: Option<u64>| Node {
            id,
            address: format!("node-{id}:7280"),
            state: applied.map_or(State::Silent, |_| State::Serving),
            shut: Vec::new(),
            votes: true,
            applied,
            sessions: 20 / id,
            leaving: 0,
            clients_return: false,
            tls_error: None,
        };
        let cluster = Cluster {
            id: "5f".to_owned(),
            seen_by: 1,
            leader: Some(1),
            term: 2,
            last_entry: 80,
            shut: Vec::new(),
            nodes: vec![node(1, Some(80)), node(5, Some(79)), node(17, None)],
        };
        let expected = "\
cluster 5f: 2 problems
  ! 2 of 3 voters serve: the loss of one more stops the cluster; bring the others back
  ! node 17 (node-17:7280) does not answer node 1: look at its process and at the network between them; if it stays silent, the others take over from it within 20 seconds
nodes     2 of 3 serve
leader    node 1 (node-1:7280)
voters    2 of 3 answer; none may be lost
sessions  25

NODE  ADDRESS       STATE    ROLE    SESSIONS  BEHIND
1     node-1:7280   serving  leader  20        0
5     node-5:7280   serving  voter   4         1
17    node-17:7280  silent   voter   1         no answer
";
        assert_eq!(status(&cluster), expected);
    }
}
