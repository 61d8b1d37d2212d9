//! Why a node does not take part.

use std::net::SocketAddr;

use rookery_routing::Refusal;

use crate::identity::IdentityError;
use crate::member::ProposeError;

/// Why a node does not take part.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// Its directory contradicts itself.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Its log or its snapshot cannot be read or written.
    #[error("{0}")]
    Disk(String),
    /// The peers belong to different clusters.
    #[error(
        "the nodes in cluster.peers belong to different clusters, {0} and {1}: name those of one only"
    )]
    DifferentClusters(String, String),
    /// The peers belong to another cluster than this node.
    #[error(
        "this node belongs to cluster {own}, and those in cluster.peers to {theirs}: name nodes of {own} there, or remove \
         {directory}, and the node joins {theirs} as a new member"
    )]
    OtherCluster {
        /// This node's.
        own: String,
        /// Theirs.
        theirs: String,
        /// Where it is written down.
        directory: String,
    },
    /// A node of the cluster has another version.
    #[error(
        "the node at {address} speaks version {theirs} of the protocol between nodes, and this one version {}: stop all nodes of \
         the earlier version before you start one of the later",
        rookery_wire::VERSION
    )]
    OtherVersion {
        /// Where it is.
        address: String,
        /// Its version.
        theirs: u32,
    },
    /// The store is that of another cluster.
    #[error(
        "the store belongs to cluster {store}, and the nodes in cluster.peers to {theirs}: all nodes of a cluster have one \
         store together"
    )]
    OtherStore {
        /// The cluster whose store it is.
        store: String,
        /// That of the peers.
        theirs: String,
    },
    /// The store knows no cluster, and this node has one.
    #[error(
        "the store belongs to no cluster, and this node to {cluster}: all nodes of a cluster have one store together; if what it \
         had is lost for good, set cluster.replaces = {cluster:?} for one start"
    )]
    EmptyStore {
        /// This node's.
        cluster: String,
    },
    /// The peers and this node do not accept each other's certificates.
    #[error(
        "no node in cluster.peers can be trusted, or trusts this one ({0}): all nodes or none have cluster.tls; their \
         certificates have to be signed by an authority in cluster.tls.ca, and made out to cluster.tls.name"
    )]
    Distrusted(String),
    /// The cluster has lost its majority for good, and was given up.
    #[error(
        "cluster {0} is over, and another one has its place: start this node again, and it joins that one as a new member"
    )]
    Over(String),
    /// A running node has the address that this new node advertises.
    #[error(
        "a running node at {socket} already advertises {address} in this store: give each node its own cluster.advertise, and each \
         deployment its own Redis or store.redis.prefix"
    )]
    AddressInUse {
        /// The advertised address.
        address: String,
        /// Where the other node answers.
        socket: SocketAddr,
    },
    /// A quorum has registered the node, and it still cannot serve.
    #[error(
        "timed out {0}; check cluster.advertise, and that all nodes reach each other in both directions on the port of cluster.listen"
    )]
    JoinTimeout(String),
    /// The cluster refuses it.
    #[error("the cluster refuses this node: {0}")]
    Refused(Refusal),
    /// The last node cannot leave.
    #[error("this is the only node of its cluster: there is nobody to leave it to")]
    Alone,
    /// The library gave up.
    #[error("the log of the cluster has stopped: {0}")]
    Stopped(String),
    /// Nobody answered.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

// === impl ClusterError ===

impl ClusterError {
    /// The node is being stopped while it does something.
    pub(crate) fn ended() -> Self {
        Self::Stopped("the node is being stopped".to_owned())
    }
}
