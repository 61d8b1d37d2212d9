//! The metadata that identifies the caller of every RPC, and its validation. Traced calls also carry their trace
//! context.

use rookery_telemetry::span;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// This node's version of the protocol between nodes.
pub const VERSION: u32 = 2;

const CLUSTER: &str = "rookery-cluster";
const MEMBER: &str = "rookery-member";
const RUN: &str = "rookery-incarnation";
const ADDRESS: &str = "rookery-address";
const VERSION_KEY: &str = "rookery-version";
const TARGET_KEY: &str = "rookery-for";

/// Identifies the node that makes an RPC. As a gRPC client interceptor, it adds its fields to every call's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RpcCallerIdentity {
    /// The cluster that the caller belongs to.
    pub cluster: String,
    /// The caller's member id; 0 until the caller is admitted.
    pub member: u64,
    /// Id of the caller's process, which rises with each restart; 0 until the process is registered.
    pub run_id: u32,
    /// The caller's current address, which other nodes may not know yet.
    pub address: String,
}

/// gRPC client interceptor that adds the caller's identity and the target's member id. A different node at the
/// target's address then rejects the call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RpcIdentityInterceptor {
    /// The calling node.
    pub caller: RpcCallerIdentity,
    /// The target member id; 0 for any node.
    pub member: u64,
}

/// Server interceptor that accepts only calls from this cluster and this protocol version.
#[derive(Clone, Debug)]
pub struct SameClusterInterceptor {
    /// Id of this node's cluster, to which callers must belong.
    pub cluster: String,
}

/// Why a call is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcCallerError {
    /// A metadata field is missing or invalid.
    #[error("RPC refused: the calling node's metadata has no valid {0}")]
    Missing(&'static str),
    /// The caller belongs to another cluster.
    #[error("RPC refused: this is cluster {ours}, the caller belongs to {theirs}")]
    Cluster {
        /// This node's cluster id.
        ours: String,
        /// The caller's cluster id.
        theirs: String,
    },
    /// The call is addressed to another member.
    #[error("RPC refused: it is for cluster member {meant}, but this is member {member}")]
    Member {
        /// This node's member id.
        member: u64,
        /// The member id that the call names.
        meant: u64,
    },
    /// The caller uses another protocol version.
    #[error(
        "RPC refused: this node speaks version {VERSION} of the protocol between nodes, but the caller speaks {0}"
    )]
    Version(u32),
}

// === impl RpcCallerIdentity ===

impl RpcCallerIdentity {
    /// Reads the caller from a call's metadata.
    ///
    /// # Errors
    /// When a field is missing or invalid, or the protocol version differs.
    pub fn of(metadata: &MetadataMap) -> Result<Self, RpcCallerError> {
        let text = |name| {
            let value = metadata.get(name).and_then(|value| value.to_str().ok());
            value.ok_or(RpcCallerError::Missing(name))
        };
        let version = text(VERSION_KEY)?.parse();
        match version {
            Ok(VERSION) => {}
            Ok(other) => return Err(RpcCallerError::Version(other)),
            Err(_) => return Err(RpcCallerError::Missing(VERSION_KEY)),
        }
        let member = text(MEMBER)?.parse();
        let run_id = text(RUN)?.parse();
        Ok(Self {
            cluster: text(CLUSTER)?.to_owned(),
            member: member.map_err(|_| RpcCallerError::Missing(MEMBER))?,
            run_id: run_id.map_err(|_| RpcCallerError::Missing(RUN))?,
            address: text(ADDRESS)?.to_owned(),
        })
    }
}

impl Interceptor for RpcCallerIdentity {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        for (name, text) in [(CLUSTER, &self.cluster), (ADDRESS, &self.address)] {
            let value = AsciiMetadataValue::try_from(text);
            let value = value.map_err(|_| Status::internal(format!("{name} is not ASCII")))?;
            metadata.insert(name, value);
        }
        metadata.insert(MEMBER, self.member.into());
        metadata.insert(RUN, self.run_id.into());
        metadata.insert(VERSION_KEY, VERSION.into());
        if let Some(span) = span::current()
            && let Ok(traceparent) = AsciiMetadataValue::try_from(span.traceparent())
        {
            metadata.insert(span::TRACEPARENT, traceparent);
        }
        Ok(request)
    }
}

/// The `traceparent` of a call; empty if it has none.
pub fn traceparent(metadata: &MetadataMap) -> &str {
    let value = metadata.get(span::TRACEPARENT);
    value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

// === impl RpcIdentityInterceptor ===

impl RpcIdentityInterceptor {
    /// Checks that a call is addressed to `member`, or to any node.
    ///
    /// # Errors
    /// When the call is addressed to another member.
    pub fn check_target(member: u64, metadata: &MetadataMap) -> Result<(), RpcCallerError> {
        let meant = metadata
            .get(TARGET_KEY)
            .and_then(|value| value.to_str().ok());
        match meant.and_then(|value| value.parse().ok()) {
            None | Some(0) => Ok(()),
            Some(meant) if meant == member => Ok(()),
            Some(meant) => Err(RpcCallerError::Member { member, meant }),
        }
    }
}

impl Interceptor for RpcIdentityInterceptor {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let mut request = self.caller.call(request)?;
        request
            .metadata_mut()
            .insert(TARGET_KEY, self.member.into());
        Ok(request)
    }
}

// === impl SameClusterInterceptor ===

impl Interceptor for SameClusterInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let caller = RpcCallerIdentity::of(request.metadata())?;
        if caller.cluster != self.cluster {
            let (ours, theirs) = (self.cluster.clone(), caller.cluster);
            return Err(RpcCallerError::Cluster { ours, theirs }.into());
        }
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

impl From<RpcCallerError> for Status {
    fn from(error: RpcCallerError) -> Self {
        match error {
            RpcCallerError::Missing(_) => Self::unauthenticated(error.to_string()),
            RpcCallerError::Cluster { .. } => Self::permission_denied(error.to_string()),
            RpcCallerError::Version(_) | RpcCallerError::Member { .. } => {
                Self::failed_precondition(error.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn caller(cluster: &str) -> RpcCallerIdentity {
        RpcCallerIdentity {
            cluster: cluster.to_owned(),
            member: 7,
            run_id: 9,
            address: "node-7:7000".to_owned(),
        }
    }

    fn check(request: Request<()>) -> Result<Request<()>, Code> {
        let cluster = "verona".to_owned();
        let checked = SameClusterInterceptor { cluster }.call(request);
        checked.map_err(|status| status.code())
    }

    #[test]
    fn call_from_the_same_cluster_is_accepted_with_its_caller() {
        let request = caller("verona").call(Request::new(())).unwrap();
        let request = check(request).unwrap();
        assert_eq!(request.extensions().get(), Some(&caller("verona")));
    }

    #[test]
    fn a_call_for_one_member_is_not_answered_by_another() {
        let caller = caller("verona");
        let call = |member| {
            let caller = caller.clone();
            RpcIdentityInterceptor { caller, member }
                .call(Request::new(()))
                .unwrap()
        };
        assert_eq!(
            RpcIdentityInterceptor::check_target(9, call(9).metadata()),
            Ok(())
        );
        assert_eq!(
            RpcIdentityInterceptor::check_target(9, call(0).metadata()),
            Ok(())
        );
        let refused = RpcIdentityInterceptor::check_target(12, call(9).metadata()).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "RPC refused: it is for cluster member 9, but this is member 12"
        );
    }

    #[test]
    fn calls_from_other_clusters_or_versions_are_rejected() {
        let foreign = caller("padua").call(Request::new(())).unwrap();
        assert_eq!(check(foreign).unwrap_err(), Code::PermissionDenied);
        assert_eq!(check(Request::new(())).unwrap_err(), Code::Unauthenticated);
        let mut newer = caller("verona").call(Request::new(())).unwrap();
        newer
            .metadata_mut()
            .insert(VERSION_KEY, (VERSION + 1).into());
        assert_eq!(check(newer).unwrap_err(), Code::FailedPrecondition);
    }
}
