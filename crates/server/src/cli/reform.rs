//! `rookery cluster reform`: what is left of a cluster that has lost its majority goes on as another one.

use rookery_admin::{Client, Request, Response};

use super::exit::Failure;
use super::output;
use crate::config::Config;
use crate::run::{DataDirectory, StartError};

/// Writes down that the cluster of this node is lost. Nothing changes before the node is started again.
pub(super) fn reform(confirmed: Option<&str>, config: &Config) -> Result<(), Failure> {
    DataDirectory::go_on_as_owner(&config.data_dir)?;
    let directory = DataDirectory::prepare(&config.data_dir)?.cluster();
    let failed = |error: rookery_cluster::IdentityError| {
        Failure::from(StartError::from(rookery_cluster::ClusterError::from(error)))
    };
    let Some(cluster) = rookery_cluster::cluster_in(&directory).map_err(failed)? else {
        let none = "the node of this configuration belongs to no cluster".to_owned();
        return Err(Failure::Refused(none));
    };
    is_lost(config)?;
    if confirmed != Some(&*cluster) {
        return Err(Failure::RefusedWithDetails(vec![
            format!(
                "this node belongs to cluster {cluster}. If the majority of its voters is lost for good, it can go on as another \
             cluster, with the same store. Nodes of {cluster} that come back after that have to join that one, which they do by \
             themselves."
            ),
            format!("If that is meant, say so with --confirm {cluster}"),
        ]));
    }
    rookery_cluster::give_up(&directory, &cluster).map_err(failed)?;
    output::print(&format!(
        "cluster {cluster} is given up. Now start this node again, in order (SIGTERM), so that its sessions go on: it founds another \
         cluster, which all other nodes join when they are started again\n"
    ))
}

/// Refuses if the running node says that its cluster can still decide. One that does not run, or waits for the others, says nothing.
fn is_lost(config: &Config) -> Result<(), Failure> {
    let Some(mut server) = Client::connect(&config.admin_socket())? else {
        return Ok(());
    };
    match server.request(&Request::ClusterStatus)? {
        Response::Cluster(cluster) if cluster.has_quorum() => {
            let (voters, answering) = cluster.voters();
            Err(Failure::Refused(format!(
                "{answering} of {voters} voters answer: the cluster is not lost; see `rookery cluster status`"
            )))
        }
        _ => Ok(()),
    }
}
