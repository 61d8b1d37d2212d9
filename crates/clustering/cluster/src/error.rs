//! Errors that keep a node out of its cluster.

use std::net::SocketAddr;

use rookery_routing::RoutingCommandRefusal;

use crate::identity::NodeIdentityError;
use crate::member::ProposeError;

/// Why a node cannot join, stay in or leave its cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The node's directory is unreadable or inconsistent.
    #[error(transparent)]
    Identity(#[from] NodeIdentityError),
    /// The node's Raft log or snapshot cannot be read or written.
    #[error("{0}")]
    Disk(String),
    /// The peers belong to different clusters.
    #[error(
        "the nodes in cluster.peers belong to different clusters, {0} and {1}: list the nodes of only one"
    )]
    DifferentClusters(String, String),
    /// The peers belong to another cluster than this node.
    #[error(
        "this node belongs to cluster {own}, but the nodes in cluster.peers belong to {theirs}: list nodes of {own} \
         there, or remove {directory} to join {theirs} as a new member (on Kubernetes, delete the pod's volume claim)"
    )]
    OtherCluster {
        /// This node's cluster id.
        own: String,
        /// The peers' cluster id.
        theirs: String,
        /// The directory that holds this node's identity.
        directory: String,
    },
    /// Another node of the cluster uses a different protocol version.
    #[error(
        "the node at {address} speaks version {theirs} of the protocol between nodes, but this \
         node speaks version {}: stop all nodes of \
         the earlier version before you start one of the later",
        rookery_wire::VERSION
    )]
    OtherVersion {
        /// The other node's address.
        address: String,
        /// The other node's protocol version.
        theirs: u32,
    },
    /// Another node of the cluster runs a version that this one cannot work with, although their protocol version is
    /// the same.
    #[error(
        "the node at {address} runs Rookery 0.2.0 or older, which cannot run beside this version: upgrade one \
         version at a time, or stop all nodes before you start this version (docs/operations/upgrading.md)"
    )]
    UnsupportedPeer {
        /// The other node's address.
        address: String,
    },
    /// The shared store belongs to a different cluster than the peers.
    #[error(
        "the store belongs to cluster {store}, but the nodes in cluster.peers belong to {theirs}: all nodes of a \
         cluster must use the same store"
    )]
    OtherStore {
        /// The cluster id in the store.
        store: String,
        /// The peers' cluster id.
        theirs: String,
    },
    /// The store holds no cluster id, although this node belongs to a cluster.
    #[error(
        "the store belongs to no cluster, but this node belongs to {cluster}: all nodes of a cluster must use the \
         same store; if its data is lost, run `rookery backup restore`, or `rookery store adopt` to start without any"
    )]
    EmptyStore {
        /// This node's cluster id.
        cluster: String,
    },
    /// The peers and this node do not accept each other's certificates.
    #[error(
        "TLS handshake failed with the nodes in cluster.peers ({0}): set cluster.tls on all nodes or on none; \
         certificates must be signed by an authority in cluster.tls.ca and issued for cluster.tls.name"
    )]
    TlsMismatch(String),
    /// The cluster lost its quorum permanently and was replaced.
    #[error(
        "cluster {0} was replaced by a new cluster: restart this node to join it as a new member"
    )]
    Replaced(String),
    /// A running node has the address that this new node advertises.
    #[error(
        "a running node at {socket} already advertises {address} in this store: give each node its own cluster.advertise, and each \
         deployment its own PostgreSQL database or store.redis.prefix"
    )]
    AddressInUse {
        /// The advertised address.
        address: String,
        /// The socket address at which the other node responded.
        socket: SocketAddr,
    },
    /// The node registered with the cluster, but did not become able to serve clients within the join timeout.
    #[error(
        "timed out {0}; check cluster.advertise, and that all nodes reach each other in both directions on the port of cluster.listen"
    )]
    JoinTimeout(String),
    /// The cluster refused to admit, register or remove the node.
    #[error("the cluster refuses this node: {0}")]
    Refused(RoutingCommandRefusal),
    /// The last node cannot leave.
    #[error("cannot remove the only node of a cluster")]
    OnlyNode,
    /// Raft is not running on this node: it could not start, it has failed, or the node is shutting down.
    #[error("Raft is not running on this node, because of a failure or a shutdown: {0}")]
    Stopped(String),
    /// The address of the listener for other nodes cannot be read.
    #[error("cannot read the local address of cluster.listen: {0}")]
    Listener(std::io::Error),
    /// The routing table answered a registration with the result of another command.
    #[error("unexpected reply to this node's registration: {0}; report this as a bug")]
    UnexpectedReply(String),
    /// A command could not be committed to the Raft log.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

// === impl ClusterError ===

impl ClusterError {
    /// The error for a call that Raft failed because it has stopped.
    pub(crate) fn stopped(cause: impl std::fmt::Display) -> Self {
        Self::Stopped(cause.to_string())
    }

    /// The error for an operation that shutdown interrupted.
    pub(crate) fn stopping() -> Self {
        Self::Stopped("the node is being stopped".to_owned())
    }
}
