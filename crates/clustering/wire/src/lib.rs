//! The gRPC protocol between the nodes of a cluster.
//!
//! The definitions are in `proto/`. [`raft`] holds the generated code, and [`forwarding`] and [`sessions`] are aliases
//! of it. [`caller`] is the metadata of every call: the calling node, its cluster and its version.
//!
//! This crate contains no cluster logic.

pub mod caller;
#[cfg(test)]
mod tests;

pub use caller::{
    RpcCallerError, RpcCallerIdentity, RpcIdentityInterceptor, SameClusterInterceptor, VERSION,
};

/// Code generated from `proto/rookery/cluster/v1`: `raft.proto` (the replicated log), `forwarding.proto` (peer
/// messages), `sessions.proto` (session transfer) and `leases.proto`.
pub mod raft {
    #![expect(
        clippy::allow_attributes,
        clippy::allow_attributes_without_reason,
        clippy::empty_structs_with_brackets,
        clippy::excessive_nesting,
        clippy::pedantic,
        unused_qualifications,
        reason = "made by tonic-prost-build"
    )]

    tonic::include_proto!("rookery.cluster.v1");
}

/// The messages that carry stanzas between two nodes.
pub use raft as forwarding;

/// Session transfer between nodes.
pub use raft as sessions;

/// Leases and failure detection.
pub use raft as leases;
