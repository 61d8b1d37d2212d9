//! How a node finds its cluster: it founds one, is admitted to one, or comes back to its own.
//!
//! Who founds a cluster is decided by the store that all nodes have together: there, whoever comes first puts the cluster's
//! id, and everybody else joins that one. So any number of nodes may start at once, with the same settings.

use std::time::Duration;

use bytes::Bytes;
use rookery_routing::{Answer, Command, MemberId};
use rookery_storage::ClaimStore;
use tokio::time::timeout;

use crate::config::Bootstrap;
use crate::directory::{Directory, Heard};
use crate::error::ClusterError;
use crate::identity::{Identity, Secret};
use crate::member::ProposeError;
use crate::node::{Settings, VERSIONS};
use crate::peers::Peers;
use crate::reform;
use crate::retry::Retry;

/// The claim in the store that says which cluster its nodes belong to.
pub(crate) const CLAIM: &str = "cluster";

/// How long a member waits for the store to say whose it is.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// The member that founds a cluster.
const FOUNDER: u64 = 1;

/// The cluster whose nodes have this store together, if there is one; a store that does not answer soon has none.
pub async fn cluster_of(claims: &dyn ClaimStore) -> Option<String> {
    let claimed = timeout(PATIENCE, claims.claimed(CLAIM)).await;
    claimed.ok()?.ok()?
}

/// Whoever has left its cluster, or was removed from it while it was away, is nobody: what it had is put away. So is whose cluster
/// is over.
pub(crate) async fn forget_former(
    settings: &Settings,
    others: &Directory,
) -> Result<Option<Identity>, ClusterError> {
    let directory = &settings.directory;
    let Some(identity) = Identity::read(directory)? else {
        return Ok(None);
    };
    let Some(identity) = reform::part(settings, others, identity).await? else {
        return Ok(None);
    };
    let Identity {
        cluster, member, ..
    } = &identity;
    let mut is_former = identity.left;
    if !is_former && *member != 0 {
        let heard = others.ask(*member).await;
        heard.check_versions()?;
        let mut own = heard.answers().iter().filter(|one| one.cluster == *cluster);
        if let Some(first) = own.next() {
            is_former = first.removed || own.any(|one| one.removed);
        } else {
            let heard = reform::living(&*settings.claims, heard).await;
            if let Some(theirs) = heard.cluster()? {
                return Err(ClusterError::OtherCluster {
                    own: cluster.clone(),
                    theirs: theirs.to_owned(),
                    directory: directory.display().to_string(),
                });
            }
        }
    }
    if !is_former {
        return Ok(Some(identity));
    }
    tracing::warn!(member, directory = %directory.display(), "this node was removed from its cluster: what it had is put away, and it joins as a new member");
    identity.put_away(directory)?;
    Ok(None)
}

/// Who this node is: known, founder, or admitted by the others.
pub(crate) async fn identify(
    settings: &Settings,
    others: &Directory,
    known: Option<Identity>,
) -> Result<Identity, ClusterError> {
    // Whoever waited for a cluster that is lost belongs to none.
    let is_lost = |it: &Identity| it.member == 0 && settings.replaces.as_ref() == Some(&it.cluster);
    let mut identity = match known.filter(|it| !is_lost(it)) {
        Some(identity) if identity.member != 0 => {
            check_store(settings, &identity).await?;
            return Ok(identity);
        }
        Some(identity) => identity,
        None => begin(settings, others).await?,
    };
    // Written before it is asked for: asked again after a crash, the same number gets the same answer.
    identity.write(&settings.directory)?;
    let store = claim(settings, &identity).await?;
    if store != identity.cluster {
        let theirs = std::mem::replace(&mut identity.cluster, store.clone());
        if !std::mem::take(&mut identity.founder) {
            return Err(ClusterError::OtherStore { store, theirs });
        }
        identity.write(&settings.directory)?;
    }
    identity.member = if identity.founder {
        tracing::info!(cluster = identity.cluster, "founding a cluster");
        FOUNDER
    } else {
        let (member, secret) = admit(settings, others, &identity).await?;
        identity.secret = secret;
        member
    };
    Ok(identity)
}

/// A node that nobody knows yet: it belongs to the cluster of the others, if they have one.
async fn begin(settings: &Settings, others: &Directory) -> Result<Identity, ClusterError> {
    let mut retry = Retry::new(&settings.wait, "a peer that belongs to a cluster");
    loop {
        let heard = reform::living(&*settings.claims, others.ask(0).await).await;
        if let Some(cluster) = heard.cluster()? {
            return nobody_yet(settings, cluster.to_owned(), false);
        }
        let mut reason = format!("cluster.bootstrap is \"never\"; {}", heard.silent());
        if settings.bootstrap == Bootstrap::Auto {
            let Some(lost) = &settings.replaces else {
                return found(settings);
            };
            let Some(socket) = others.running_node_of(lost).await else {
                return found(settings);
            };
            reason = format!(
                "cluster.replaces names cluster {lost} as lost, but a node that uses this store runs at {socket}: remove the setting; \
                 if that is another deployment, give this one its own store.redis.prefix"
            );
        }
        retry.pause(reason).await;
    }
}

/// The founder of a new cluster, if nobody else in the store is faster.
pub(crate) fn found(settings: &Settings) -> Result<Identity, ClusterError> {
    let now = settings.clock.unix_millis().saturating_mul(1000);
    let random = getrandom::u32().map_err(no_random)?;
    nobody_yet(settings, Identity::name_cluster(now, random), true)
}

fn nobody_yet(
    settings: &Settings,
    cluster: String,
    founder: bool,
) -> Result<Identity, ClusterError> {
    Ok(Identity {
        cluster,
        // The numbers of TOML have a sign.
        admission: random()? >> 1,
        member: 0,
        founder,
        left: false,
        secret: settings.secret.clone(),
    })
}

/// A member that comes back looks whether the store is still that of its cluster. The cluster may have to go on while the
/// store cannot be asked.
async fn check_store(settings: &Settings, identity: &Identity) -> Result<(), ClusterError> {
    let Ok(store) = timeout(PATIENCE, claim(settings, identity)).await else {
        tracing::warn!(
            "the store is unreachable; rejoining the cluster without checking that the store belongs to it"
        );
        return Ok(());
    };
    let (store, theirs) = (store?, identity.cluster.clone());
    if store == theirs {
        if settings.replaces.is_some() {
            tracing::warn!(
                "cluster.replaces is set: remove it once all nodes serve, or an emptied store goes unnoticed at the next start"
            );
        }
        return Ok(());
    }
    Err(ClusterError::OtherStore { store, theirs })
}

/// Which cluster the nodes of this store belong to: that of a founder, if nobody was faster.
async fn claim(settings: &Settings, identity: &Identity) -> Result<String, ClusterError> {
    let (claims, own) = (&settings.claims, &identity.cluster);
    let may_claim = settings.replaces.is_some() || (identity.founder && identity.member == 0);
    let mut retry = Retry::new(&settings.wait, "the store to name its cluster");
    loop {
        let claimed = async {
            if let Some(lost) = &settings.replaces {
                claims.release_claim(CLAIM, lost).await?;
            }
            if may_claim {
                claims.claim(CLAIM, own).await.map(Some)
            } else {
                claims.claimed(CLAIM).await
            }
        };
        match claimed.await {
            Ok(Some(claimed)) => return Ok(claimed),
            Ok(None) => {
                let cluster = own.clone();
                return Err(ClusterError::EmptyStore { cluster });
            }
            Err(error) => retry.pause(error.to_string()).await,
        }
    }
}

/// Asks the leader for an id, and for the secret of the cluster.
async fn admit(
    settings: &Settings,
    others: &Directory,
    identity: &Identity,
) -> Result<(u64, Secret), ClusterError> {
    let command = Command::Admit {
        admission: identity.admission,
        address: settings.address.as_str().into(),
        versions: VERSIONS,
    };
    let command = Bytes::from(command.encode());
    let caller = identity.caller(&settings.address);
    let peers = Peers::new(caller, others.resolver().clone(), &settings.registry);
    let mut retry = Retry::new(
        &settings.wait,
        "admission to the cluster that the store names",
    );
    loop {
        reform::check(&*settings.claims, &identity.cluster).await?;
        let heard = reform::living(&*settings.claims, others.ask(0).await).await;
        if let Some(theirs) = heard.cluster()?
            && theirs != identity.cluster
        {
            let (store, theirs) = (identity.cluster.clone(), theirs.to_owned());
            return Err(ClusterError::OtherStore { store, theirs });
        }
        let mut why = heard.silent();
        if let Some((leader, address)) = heard.leader(&identity.cluster) {
            match peers.propose(leader, address, command.clone()).await {
                Ok((_, answer)) => match Answer::decode(&answer).map_err(ProposeError::from)? {
                    Answer::Admitted(MemberId(id)) => match peers.secret(leader, address).await {
                        Some(secret) => return Ok((id, secret)),
                        None => why = format!("{address} does not tell the cluster's secret"),
                    },
                    Answer::Refused(refusal) => return Err(ClusterError::Refused(refusal)),
                    other => why = format!("the leader answers {other:?}"),
                },
                Err(status) => why = format!("{address}: {}", status.message()),
            }
        }
        retry
            .pause(not_admitted(&heard, &identity.cluster, &why))
            .await;
    }
}

/// Why a node was not admitted, and what an operator can do.
fn not_admitted(heard: &Heard, cluster: &str, why: &str) -> String {
    if heard.leader(cluster).is_some() {
        return format!("the leader has not admitted this node ({why})");
    }
    match heard.answers().iter().find(|one| one.cluster == cluster) {
        Some(one) => format!(
            "{} answers, and cluster {cluster} has no leader: bring a majority of its voters back; if they or their disks are lost \
             for good, run `rookery cluster reform` on a node that is left",
            one.address
        ),
        None => format!(
            "no node of cluster {cluster} answers ({why}); if that is another deployment, give this one its own store.redis.prefix; \
             only if all its nodes are lost for good, set cluster.replaces = {cluster:?}"
        ),
    }
}

pub(crate) fn random() -> Result<u64, ClusterError> {
    getrandom::u64().map_err(no_random)
}

fn no_random(error: getrandom::Error) -> ClusterError {
    ClusterError::Disk(format!("no random numbers: {error}"))
}
