//! `rookery cluster reform`: recovers from the loss of a quorum by forming a new cluster.

use rookery_admin::AdminClient;

use crate::exit::CliError;
use crate::format::OutputFormat;

use crate::target::AdminRequestTarget;
use rookery_config::RookeryConfig;
use rookery_node::NodeError;
use serde_json::json;

/// Marks this node's cluster as having lost its quorum for good. At its next start, the node forms a new cluster.
pub(crate) fn reform(
    confirmed: Option<&str>,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let directory = crate::store::prepare_as_owner(config)?.cluster();
    let failed = |error: rookery_cluster::NodeIdentityError| {
        CliError::from(NodeError::from(rookery_cluster::ClusterError::from(error)))
    };
    let Some(cluster) = rookery_cluster::cluster_in(&directory).map_err(failed)? else {
        let none = "the node of this configuration belongs to no cluster".to_owned();
        return Err(CliError::Refused(none));
    };
    check_quorum_is_lost(config)?;
    if confirmed != Some(&*cluster) {
        return Err(CliError::RefusedWithDetails(vec![
            format!(
                "this node belongs to cluster {cluster}. If the majority of its voters is lost for good, it can \
                 form a new cluster with the same store. Nodes of {cluster} that come back after that join the \
                 new cluster automatically."
            ),
            format!("To confirm, add --confirm {cluster}"),
        ]));
    }
    rookery_cluster::mark_lost(&directory, &cluster).map_err(failed)?;
    let line = format!(
        "cluster {cluster} is abandoned. Now restart this node gracefully (SIGTERM), so that its sessions \
         survive: it founds a new cluster, which all other nodes join when they restart\n"
    );
    format.print_result(
        &line,
        &json!({ "answer": "abandoned", "cluster": &*cluster }),
    )
}

/// Fails if the running node reports that its cluster still has a quorum. A node that is stopped or still joining
/// cannot report on the quorum, so the check passes.
fn check_quorum_is_lost(config: &RookeryConfig) -> Result<(), CliError> {
    let Some(client) = AdminClient::connect(&config.admin_socket())? else {
        return Ok(());
    };
    match AdminRequestTarget::Server(client).cluster() {
        Err(error @ CliError::Client(_)) => Err(error),
        Ok(cluster) if cluster.has_quorum() => {
            let (voters, answering) = cluster.voters();
            Err(CliError::Refused(format!(
                "{answering} of {voters} voters answer: the cluster is not lost; see `rookery cluster status`"
            )))
        }
        _ => Ok(()),
    }
}
