//! Admission: a starting node founds a cluster, joins one, or rejoins its own.
//!
//! The shared store elects the founder: the first node writes the cluster id there, and all others join that cluster.
//! Any number of nodes can therefore start at once with the same settings.

use std::time::Duration;

use bytes::Bytes;
use rookery_routing::{Answer, Command, MemberId};
use rookery_storage::ClaimStore;
use tokio::time::timeout;

use crate::config::Bootstrap;
use crate::directory::{Directory, PeerStatuses};
use crate::error::ClusterError;
use crate::identity::{Identity, Secret};
use crate::member::ProposeError;
use crate::node::{Settings, VERSIONS};
use crate::peers::Peers;
use crate::reform;
use crate::retry::Retry;

/// Key in the shared store whose value is the id of the cluster that owns the store.
pub(crate) const CLAIM: &str = "cluster";

/// Timeout for reading a cluster claim from the store.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Member id of the founder.
const FOUNDER: u64 = 1;

/// Returns the id of the cluster that owns this store; `None` if there is none or the store does not answer in time.
pub async fn cluster_of(claims: &dyn ClaimStore) -> Option<String> {
    let claimed = timeout(STORE_TIMEOUT, claims.claimed(CLAIM)).await;
    claimed.ok()?.ok()?
}

/// Reads this node's identity. If the node has left its cluster, was removed while offline, or its cluster was
/// replaced, archives its files so that it starts as a new member.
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
    tracing::warn!(
        member,
        directory = %directory.display(),
        "this node was removed from its cluster; its old files are archived and it joins as a new member"
    );
    identity.put_away(directory)?;
    Ok(None)
}

/// Returns this node's identity: the stored one, a founder's, or one assigned by the leader.
pub(crate) async fn identify(
    settings: &Settings,
    others: &Directory,
    known: Option<Identity>,
) -> Result<Identity, ClusterError> {
    // Discard a pending admission to a cluster that `cluster.replaces` names as lost.
    let is_lost = |it: &Identity| it.member == 0 && settings.replaces.as_ref() == Some(&it.cluster);
    let mut identity = match known.filter(|it| !is_lost(it)) {
        Some(identity) if identity.member != 0 => {
            check_store(settings, &identity).await?;
            return Ok(identity);
        }
        Some(identity) => identity,
        None => begin(settings, others).await?,
    };
    // Save the identity before requesting admission: a retry after a crash then sends the same admission number, and
    // gets the same member id.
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

/// Creates the identity of a new node. It joins the cluster of its peers, if they have one.
async fn begin(settings: &Settings, others: &Directory) -> Result<Identity, ClusterError> {
    let mut retry = Retry::new(&settings.wait, "a peer that belongs to a cluster");
    loop {
        let heard = reform::living(&*settings.claims, others.ask(0).await).await;
        if let Some(cluster) = heard.cluster()? {
            return unadmitted_identity(settings, cluster.to_owned(), false);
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

/// Creates the identity of a founder. Another node may still claim the store first.
pub(crate) fn found(settings: &Settings) -> Result<Identity, ClusterError> {
    let now = settings.clock.unix_millis().saturating_mul(1000);
    let random = getrandom::u32().map_err(no_random)?;
    unadmitted_identity(settings, Identity::name_cluster(now, random), true)
}

fn unadmitted_identity(
    settings: &Settings,
    cluster: String,
    founder: bool,
) -> Result<Identity, ClusterError> {
    Ok(Identity {
        cluster,
        // TOML integers are signed.
        admission: random()? >> 1,
        member: 0,
        founder,
        left: false,
        secret: settings.secret.clone(),
    })
}

/// Checks that the store still belongs to the cluster of a returning member. Skipped if the store is unreachable,
/// because the cluster must be able to restart without it.
async fn check_store(settings: &Settings, identity: &Identity) -> Result<(), ClusterError> {
    let Ok(store) = timeout(STORE_TIMEOUT, claim(settings, identity)).await else {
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

/// Returns the cluster id recorded in the store. A founder first tries to claim the store for its own.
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

/// Requests a member id and the cluster secret from the leader.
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
                        None => why = format!("{address} did not return the cluster secret"),
                    },
                    Answer::Refused(refusal) => return Err(ClusterError::Refused(refusal)),
                    other => why = format!("unexpected reply from the leader: {other:?}"),
                },
                Err(status) => why = format!("{address}: {}", status.message()),
            }
        }
        retry
            .pause(not_admitted(&heard, &identity.cluster, &why))
            .await;
    }
}

/// Builds the message that tells an operator why this node was not admitted, and what to do.
fn not_admitted(heard: &PeerStatuses, cluster: &str, why: &str) -> String {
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
    ClusterError::Disk(format!("no random bytes available: {error}"))
}
