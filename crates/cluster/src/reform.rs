//! A cluster that has lost the majority of its voters for good is over, and another one takes its place.
//!
//! An operator says so on one of the nodes that are left ([`give_up`]). At its next start that node notes in the store that the
//! cluster is over, and founds another one there. Whoever belongs to the one that is over finds the note, wherever it was and
//! whoever agrees with it: it ends ([`until_over`]), and is a new member of the other one when it is started again.
//!
//! Nobody acts for an account in both meanwhile: the homes of the later cluster have greater epochs, and the store refuses what
//! those of the earlier one write.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use rookery_storage::{ClaimStore, StoreError};
use tokio::time::{sleep, timeout};

use crate::admission::{CLAIM, PATIENCE, found};
use crate::directory::{Directory, Heard};
use crate::error::ClusterError;
use crate::identity::{Identity, IdentityError, failed};
use crate::node::Settings;
use crate::retry::Retry;

/// What an operator has said of the cluster of this node: its name is in there.
const GIVEN_UP: &str = "given-up";

/// How often a node looks whether its cluster is over.
const LOOK: Duration = Duration::from_secs(5);

/// The cluster that the node of this directory belongs to, if it belongs to one.
///
/// # Errors
/// When that cannot be read.
pub fn cluster_in(directory: &Path) -> Result<Option<String>, IdentityError> {
    let identity = Identity::read(directory)?;
    Ok(identity.map(|identity| identity.cluster))
}

/// Writes down that this cluster is lost, for the next start of the node of this directory.
///
/// # Errors
/// When it cannot be written.
pub fn give_up(directory: &Path, cluster: &str) -> Result<(), IdentityError> {
    let path = directory.join(GIVEN_UP);
    let write = || {
        fs::write(&path, cluster)?;
        File::open(&path)?.sync_all()?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|source| failed(&path, source))
}

/// Whether an operator has given this cluster up on this node.
fn is_given_up(directory: &Path, cluster: &str) -> Result<bool, IdentityError> {
    let path = directory.join(GIVEN_UP);
    match fs::read_to_string(&path) {
        Ok(named) => Ok(named.trim() == cluster),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(failed(&path, source)),
    }
}

/// The claim in the store that says that a cluster is over.
fn over(cluster: &str) -> String {
    format!("{CLAIM}-over-{cluster}")
}

/// Whether a cluster is over.
pub(crate) async fn is_over(claims: &dyn ClaimStore, cluster: &str) -> Result<bool, StoreError> {
    let claimed = claims.claimed(&over(cluster)).await?;
    Ok(claimed.is_some())
}

/// Returns when the cluster is over.
pub(crate) async fn until_over(claims: &dyn ClaimStore, cluster: &str) {
    loop {
        sleep(LOOK).await;
        if matches!(is_over(claims, cluster).await, Ok(true)) {
            return;
        }
    }
}

/// # Errors
/// When the cluster is over. A store that does not answer says nothing.
pub(crate) async fn check(claims: &dyn ClaimStore, cluster: &str) -> Result<(), ClusterError> {
    match timeout(PATIENCE, is_over(claims, cluster)).await {
        Ok(Ok(true)) => Err(ClusterError::Over(cluster.to_owned())),
        _ => Ok(()),
    }
}

/// What was heard, without the nodes of clusters that are over: some may not have noticed yet.
pub(crate) async fn living(claims: &dyn ClaimStore, mut heard: Heard) -> Heard {
    for cluster in heard.clusters() {
        if check(claims, &cluster).await.is_err() {
            heard.ignore(&cluster);
        }
    }
    heard
}

/// Parts with a cluster that is over: what this member had is put away. Returns who it is then: nobody yet, or the founder of
/// the next cluster.
pub(crate) async fn part(
    settings: &Settings,
    others: &Directory,
    identity: Identity,
) -> Result<Option<Identity>, ClusterError> {
    let (directory, cluster) = (&settings.directory, identity.cluster.clone());
    let mut founds = is_given_up(directory, &cluster)?;
    if founds && let Some((leader, address)) = others.ask(0).await.leader(&cluster) {
        tracing::error!(
            cluster,
            leader,
            address,
            "the cluster was given up on this node, and has a leader: it is not lost, and the node stays in it"
        );
        fs::remove_file(directory.join(GIVEN_UP)).map_err(|source| failed(directory, source))?;
        founds = false;
    }
    if !founds && check(&*settings.claims, &cluster).await.is_ok() {
        return Ok(Some(identity));
    }
    end(settings, &cluster).await;
    identity.put_away(directory)?;
    let directory = directory.display();
    if founds {
        tracing::warn!(%directory, cluster, "the cluster is over: this node founds another one, and what it had is put away");
        return found(settings).map(Some);
    }
    tracing::warn!(%directory, cluster, "the cluster is over, and another one has its place: this node joins that one, and what it had is put away");
    Ok(None)
}

/// Notes that a cluster is over, and that another one may have the store.
async fn end(settings: &Settings, cluster: &str) {
    let claims = &settings.claims;
    let mut retry = Retry::new(
        &settings.wait,
        "the store to record that the cluster is over",
    );
    loop {
        let noted = async {
            claims.claim(&over(cluster), "over").await?;
            claims.release_claim(CLAIM, cluster).await
        };
        match noted.await {
            Ok(()) => return,
            Err(error) => retry.pause(error.to_string()).await,
        }
    }
}
