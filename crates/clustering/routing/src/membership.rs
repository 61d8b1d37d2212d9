//! Applies membership commands: joining and leaving, process registration, node states and the protocol version.

use std::sync::Arc;

use crate::command::{RoutingCommand, RoutingCommandRefusal, RoutingCommandResult, RoutingEvent};
use crate::members::{
    ClusterMember, ClusterMembers, LiveNodeProcess, MemberId, MemberState, NodeProcessId,
    ProtocolVersionRange,
};

/// Member id of the node that founds a cluster. Later members get a higher id: the Raft log index at which they
/// joined.
const FOUNDER: MemberId = MemberId(1);

/// Applies a membership command.
pub(crate) fn apply(
    members: &mut ClusterMembers,
    index: u64,
    command: RoutingCommand,
    events: &mut Vec<RoutingEvent>,
) -> RoutingCommandResult {
    match command {
        RoutingCommand::Found {
            admission,
            address,
            versions,
        } => match members.get(FOUNDER).map(|founder| founder.admission) {
            Some(known) if known != admission => {
                RoutingCommandResult::Refused(RoutingCommandRefusal::Founded)
            }
            None if !members.is_empty() => {
                RoutingCommandResult::Refused(RoutingCommandRefusal::Founded)
            }
            _ => admit(members, FOUNDER.0, admission, address, versions),
        },
        RoutingCommand::Admit {
            admission,
            address,
            versions,
        } => admit(members, index, admission, address, versions),
        RoutingCommand::Register {
            member,
            nonce,
            address,
            versions,
        } => register(members, member, nonce, address, versions, events),
        RoutingCommand::Serve(member) => set_state(members, member, MemberState::Serving, events),
        RoutingCommand::Drain(member) => set_state(members, member, MemberState::Draining, events),
        RoutingCommand::Down(run) => {
            if members.end(run) {
                events.extend([RoutingEvent::Down(run), RoutingEvent::MembersChanged]);
            }
            RoutingCommandResult::Done
        }
        RoutingCommand::Remove(member) => remove(members, member, events),
        RoutingCommand::Finalize(version) => finalize(members, version),
        RoutingCommand::Batch { .. } => RoutingCommandResult::Refused(RoutingCommandRefusal::NoRun),
    }
}

fn admit(
    members: &mut ClusterMembers,
    index: u64,
    admission: u64,
    address: Arc<str>,
    versions: ProtocolVersionRange,
) -> RoutingCommandResult {
    let asked = members
        .iter()
        .find(|(_, member)| member.admission == admission);
    if let Some((id, _)) = asked {
        return RoutingCommandResult::Admitted(id);
    }
    if let Some(refusal) = check_version(members, versions) {
        return RoutingCommandResult::Refused(refusal);
    }
    let member = ClusterMember {
        admission,
        address,
        versions,
        state: MemberState::Joining,
        run: None,
    };
    members.all.insert(MemberId(index), member);
    RoutingCommandResult::Admitted(MemberId(index))
}

fn register(
    members: &mut ClusterMembers,
    id: MemberId,
    nonce: u64,
    address: Arc<str>,
    versions: ProtocolVersionRange,
    events: &mut Vec<RoutingEvent>,
) -> RoutingCommandResult {
    let Some(before) = members.get(id).map(|member| member.run) else {
        return RoutingCommandResult::Refused(RoutingCommandRefusal::NoMember);
    };
    if let Some(run) = before.filter(|run| run.nonce == nonce) {
        return RoutingCommandResult::Registered(run.run_id);
    }
    if let Some(refusal) = check_version(members, versions) {
        return RoutingCommandResult::Refused(refusal);
    }
    if let Some(run) = before {
        members.end(run.run_id);
        events.push(RoutingEvent::Down(run.run_id));
    }
    members.last_run_id += 1;
    let run_id = NodeProcessId(members.last_run_id);
    members.runs.insert(run_id, id);
    if members.version == 0 {
        members.version = versions.max;
    }
    if let Some(member) = members.all.get_mut(&id) {
        member.address = address;
        member.versions = versions;
        member.state = MemberState::Joining;
        member.run = Some(LiveNodeProcess { run_id, nonce });
    }
    events.extend([RoutingEvent::Up(run_id), RoutingEvent::MembersChanged]);
    RoutingCommandResult::Registered(run_id)
}

fn check_version(
    members: &ClusterMembers,
    ProtocolVersionRange { min, max }: ProtocolVersionRange,
) -> Option<RoutingCommandRefusal> {
    let active = members.version;
    let speaks = active == 0 || ProtocolVersionRange { min, max }.contains(active);
    (!speaks).then_some(RoutingCommandRefusal::Version { active, min, max })
}

fn set_state(
    members: &mut ClusterMembers,
    id: MemberId,
    standing: MemberState,
    events: &mut Vec<RoutingEvent>,
) -> RoutingCommandResult {
    let Some(member) = members.all.get_mut(&id) else {
        return RoutingCommandResult::Refused(RoutingCommandRefusal::NoMember);
    };
    if std::mem::replace(&mut member.state, standing) != standing {
        events.push(RoutingEvent::MembersChanged);
    }
    RoutingCommandResult::Done
}

fn remove(
    members: &mut ClusterMembers,
    id: MemberId,
    events: &mut Vec<RoutingEvent>,
) -> RoutingCommandResult {
    if members.run(id).is_some() {
        return RoutingCommandResult::Refused(RoutingCommandRefusal::Running);
    }
    if members.all.remove(&id).is_some() {
        events.push(RoutingEvent::MembersChanged);
    }
    RoutingCommandResult::Done
}

/// Activates a protocol version for the cluster. Refuses if any node lacks support and could not read new log entries.
fn finalize(members: &mut ClusterMembers, version: u32) -> RoutingCommandResult {
    let unable = members
        .iter()
        .map(|(_, member)| member.versions)
        .find(|range| !range.contains(version));
    if let Some(ProtocolVersionRange { min, max }) = unable {
        let active = members.version;
        return RoutingCommandResult::Refused(RoutingCommandRefusal::Version { active, min, max });
    }
    members.version = members.version.max(version);
    RoutingCommandResult::Done
}
