//! Registers a starting node in the Raft log, waits until the node has caught up with the log, and
//! obtains its first lease.
//!
//! The node can be declared dead at any point. It has served no clients yet, so it then registers
//! again with a new process id.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use rookery_lifecycle::{Lease, TaskScope};
use rookery_routing::{MemberId, NodeProcessId, RoutingCommand, RoutingCommandResult};
use tokio::time::{Instant, timeout, timeout_at};

use crate::admission::random;
use crate::directory::{PeerDiscovery, PeerStatuses};
use crate::error::ClusterError;
use crate::member::RaftMember;
use crate::node::{ClusterNodeSettings, VERSIONS};
use crate::raft::NodeAddress;
use crate::retry::StartupStepBackoff;
use crate::{lease, reform};

/// If a starting node's Raft proposal is not committed within this time, the node asks its peers
/// for the current leader and node addresses. The values on its own disk may be outdated.
const ASK_PEERS_AFTER: Duration = Duration::from_millis(250);

/// How long start-up waits for a peer to show its version.
const VERSION_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A node process that is registered in the Raft log, and when its registration was proposed.
struct RegisteredNodeProcess {
    run: NodeProcessId,
    proposed_at: Instant,
}

/// The steps that register this node process with the cluster at start-up.
pub(crate) struct NodeProcessRegistrar<'a> {
    pub(crate) member: &'a Arc<RaftMember>,
    pub(crate) settings: &'a ClusterNodeSettings,
    pub(crate) others: &'a PeerDiscovery,
}

// === impl NodeProcessRegistrar ===

impl NodeProcessRegistrar<'_> {
    /// Registers this node process, and returns its id and its lease.
    ///
    /// The wait for a quorum has no limit, since a restart would not help. Once a quorum has registered the node,
    /// `join_timeout` applies.
    pub(crate) async fn start(
        &self,
        scope: &TaskScope,
    ) -> Result<(NodeProcessId, Lease), ClusterError> {
        if self.member.identity.founder {
            self.found().await?;
        }
        lease::detect_failures(self.member, scope)?;
        let mut registered = self.register().await?;
        let deadline = Instant::now() + self.settings.join_timeout;
        loop {
            let RegisteredNodeProcess { run, proposed_at } = registered;
            let acquired = lease::acquire(
                self.member,
                run,
                self.settings.failure_timeout,
                &self.settings.wait,
                scope,
            );
            let Ok(acquired) = timeout_at(deadline, acquired).await else {
                return Err(self.timed_out());
            };
            match acquired? {
                Some(lease) if proposed_at.elapsed() < lease::UNREACHABLE_AFTER => {
                    return Ok((run, lease));
                }
                // Start-up took so long that the leader may be about to declare this process dead as unreachable.
                Some(_) => {
                    tracing::info!(%run, "this node was slow to connect to its peers; registering it again");
                }
                None => {
                    tracing::warn!(%run, "this node was declared dead before it served clients; registering it again");
                }
            }
            registered = self.register().await?;
        }
    }

    /// Creates the Raft group and puts the founder into the routing table. Repeating it changes nothing.
    async fn found(&self) -> Result<(), ClusterError> {
        let RaftMember { raft, identity, .. } = &**self.member;
        let address = self.settings.address.as_str();
        let initialized = raft.is_initialized().await;
        if !initialized.map_err(ClusterError::stopped)? {
            let group = BTreeMap::from([(identity.member, NodeAddress(address.to_owned()))]);
            let founded = raft.initialize(group).await;
            founded.map_err(ClusterError::stopped)?;
        }
        let found = RoutingCommand::Found {
            admission: identity.admission,
            address: address.into(),
            versions: VERSIONS,
        };
        match self.commit(&found).await?.0 {
            RoutingCommandResult::Refused(refusal) => Err(ClusterError::Refused(refusal)),
            _ => Ok(()),
        }
    }

    /// Registers this node's start in the Raft log. The node gets a new process id, and its
    /// previous id becomes invalid.
    async fn register(&self) -> Result<RegisteredNodeProcess, ClusterError> {
        let register = RoutingCommand::Register {
            member: MemberId(self.member.identity.member),
            nonce: random()?,
            address: self.settings.address.as_str().into(),
            versions: VERSIONS,
        };
        let (answer, proposed_at) = self.commit(&register).await?;
        match answer {
            RoutingCommandResult::Registered(run) => {
                self.check_peer_versions().await?;
                Ok(RegisteredNodeProcess { run, proposed_at })
            }
            RoutingCommandResult::Refused(refusal) => Err(ClusterError::Refused(refusal)),
            other => Err(ClusterError::UnexpectedReply(format!("{other:?}"))),
        }
    }

    /// Fails if a running peer is too old: releases before 0.3.0 do not name themselves. A peer that does not answer passes.
    async fn check_peer_versions(&self) -> Result<(), ClusterError> {
        let (peers, members) = (&self.member.peers, self.member.table.members());
        let check = |id: u64, address: Arc<str>| async move {
            match timeout(VERSION_CHECK_TIMEOUT, peers.status(id, &address)).await {
                Ok(Some(status)) if status.member == id && status.release.is_empty() => {
                    let address = peers.address(id, &address);
                    Err(ClusterError::UnsupportedPeer { address })
                }
                _ => Ok(()),
            }
        };
        let running = members
            .iter()
            .filter(|(id, it)| id.0 != self.member.identity.member && it.run.is_some());
        let checks = running.map(|(id, it)| check(id.0, Arc::clone(&it.address)));
        try_join_all(checks).await.map(drop)
    }

    /// Commits a command to the Raft log during start-up, and waits until this node has applied it. Returns its result
    /// and the start time of the successful attempt. Works even if all nodes have restarted at new addresses.
    async fn commit(
        &self,
        command: &RoutingCommand,
    ) -> Result<(RoutingCommandResult, Instant), ClusterError> {
        let member = self.member;
        let command = Bytes::from(command.encode());
        let cluster = &member.identity.cluster;
        let mut retry = StartupStepBackoff::new(
            &self.settings.wait,
            "a quorum of the voters to elect a leader",
        );
        loop {
            if member.has_stopped() {
                let why = "the Raft log cannot be written; check the disk".to_owned();
                return Err(ClusterError::Stopped(why));
            }
            let (mut done, mut heard) = (None, PeerStatuses::default());
            let attempt = Instant::now();
            // Check for a quorum first: a restarted former leader still considers itself leader, and would block the
            // command for seconds.
            if member.has_leader() {
                done = member.try_once(&command).await?;
            }
            if done.is_none() && retry.elapsed() > ASK_PEERS_AFTER {
                reform::check_not_replaced(&*self.settings.claims, cluster).await?;
                heard = self.others.query_peers(0).await;
                for one in heard.answers().iter().filter(|one| one.cluster == *cluster) {
                    member.peers.record_address(one.member, &one.address);
                }
                if let Some((leader, address)) = heard.leader(cluster) {
                    done = member.try_at(leader, address, &command).await?;
                }
            }
            match done {
                // The cluster refused to register this node, so the leader will not replicate its
                // Raft log here. Return without waiting for the log.
                Some((_, refused @ RoutingCommandResult::Refused(_))) => {
                    return Ok((refused, attempt));
                }
                Some((index, answer)) => {
                    return self.catch_up(index).await.map(|()| (answer, attempt));
                }
                None => retry.pause(self.missing_voters(&heard)).await,
            }
        }
    }

    /// Names the voters that did not answer.
    fn missing_voters(&self, heard: &PeerStatuses) -> String {
        let metrics = self.member.raft.metrics().borrow().clone();
        let group = metrics.membership_config.membership();
        let answers = |id: &u64| {
            *id == self.member.identity.member
                || heard.answers().iter().any(|one| one.member == *id)
        };
        let missing = group.voter_ids().filter(|id| !answers(id));
        let missing = missing.filter_map(|id| Some(group.get_node(&id)?.0.as_str()));
        let mut reasons: Vec<String> = missing
            .map(|at| format!("voter {at} does not answer"))
            .collect();
        if !reasons.is_empty() {
            reasons.push(
                "start them, or see `rookery cluster reform` if they are lost for good".to_owned(),
            );
        }
        reasons.extend(Some(heard.unreachable()).filter(|silent| !silent.is_empty()));
        reasons.join("; ")
    }

    /// Waits until this node has applied the Raft log entry at `index`.
    ///
    /// It times out only if the leader goes silent, because receiving a large snapshot may take long.
    async fn catch_up(&self, index: u64) -> Result<(), ClusterError> {
        let member = self.member;
        // Disable elections while catching up. This node cannot win one with an incomplete Raft
        // log, and starting one would depose the leader.
        member.raft.runtime_config().elect(false);
        let mut retry = StartupStepBackoff::new(
            &self.settings.wait,
            "the leader to replicate its log to this node",
        );
        let mut applied = pin!(member.applied(index));
        loop {
            let silence = member
                .last_contact
                .since_leader_message()
                .min(retry.elapsed());
            if silence > self.settings.join_timeout {
                return Err(self.timed_out());
            }
            let reason = format!(
                "the leader has not reached this node at {} for {} s (a firewall or NetworkPolicy may block that port)",
                self.settings.address,
                silence.as_secs()
            );
            tokio::select! {
                applied = &mut applied => break applied?,
                () = retry.pause(reason) => {}
            }
        }
        member.raft.runtime_config().elect(true);
        Ok(())
    }

    fn timed_out(&self) -> ClusterError {
        let wait = self.settings.wait.current();
        ClusterError::JoinTimeout(wait.map(|wait| wait.to_string()).unwrap_or_default())
    }
}
