//! Applies membership commands: joining and leaving, process registration, node states and the protocol version.

use std::sync::Arc;

use crate::command::{CommandAnswer, CommandRefusal, RoutingCommand, RoutingEvent};
use crate::members::{
    ClusterMember, ClusterMembers, LiveNodeRun, MemberId, MemberState, ProtocolVersionRange, RunId,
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
) -> CommandAnswer {
    match command {
        RoutingCommand::Found {
            admission,
            address,
            versions,
        } => match members.get(FOUNDER).map(|founder| founder.admission) {
            Some(known) if known != admission => CommandAnswer::Refused(CommandRefusal::Founded),
            None if !members.is_empty() => CommandAnswer::Refused(CommandRefusal::Founded),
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
            CommandAnswer::Done
        }
        RoutingCommand::Remove(member) => remove(members, member, events),
        RoutingCommand::Finalize(version) => finalize(members, version),
        RoutingCommand::Batch { .. } => CommandAnswer::Refused(CommandRefusal::NoRun),
    }
}

fn admit(
    members: &mut ClusterMembers,
    index: u64,
    admission: u64,
    address: Arc<str>,
    versions: ProtocolVersionRange,
) -> CommandAnswer {
    let asked = members
        .iter()
        .find(|(_, member)| member.admission == admission);
    if let Some((id, _)) = asked {
        return CommandAnswer::Admitted(id);
    }
    if let Some(refusal) = check_version(members, versions) {
        return CommandAnswer::Refused(refusal);
    }
    let member = ClusterMember {
        admission,
        address,
        versions,
        state: MemberState::Joining,
        run: None,
    };
    members.all.insert(MemberId(index), member);
    CommandAnswer::Admitted(MemberId(index))
}

fn register(
    members: &mut ClusterMembers,
    id: MemberId,
    nonce: u64,
    address: Arc<str>,
    versions: ProtocolVersionRange,
    events: &mut Vec<RoutingEvent>,
) -> CommandAnswer {
    let Some(before) = members.get(id).map(|member| member.run) else {
        return CommandAnswer::Refused(CommandRefusal::NoMember);
    };
    if let Some(run) = before.filter(|run| run.nonce == nonce) {
        return CommandAnswer::Registered(run.run_id);
    }
    if let Some(refusal) = check_version(members, versions) {
        return CommandAnswer::Refused(refusal);
    }
    if let Some(run) = before {
        members.end(run.run_id);
        events.push(RoutingEvent::Down(run.run_id));
    }
    members.last_run_id += 1;
    let run_id = RunId(members.last_run_id);
    members.runs.insert(run_id, id);
    if members.version == 0 {
        members.version = versions.max;
    }
    if let Some(member) = members.all.get_mut(&id) {
        member.address = address;
        member.versions = versions;
        member.state = MemberState::Joining;
        member.run = Some(LiveNodeRun { run_id, nonce });
    }
    events.extend([RoutingEvent::Up(run_id), RoutingEvent::MembersChanged]);
    CommandAnswer::Registered(run_id)
}

fn check_version(
    members: &ClusterMembers,
    ProtocolVersionRange { min, max }: ProtocolVersionRange,
) -> Option<CommandRefusal> {
    let active = members.version;
    let speaks = active == 0 || ProtocolVersionRange { min, max }.contains(active);
    (!speaks).then_some(CommandRefusal::Version { active, min, max })
}

fn set_state(
    members: &mut ClusterMembers,
    id: MemberId,
    standing: MemberState,
    events: &mut Vec<RoutingEvent>,
) -> CommandAnswer {
    let Some(member) = members.all.get_mut(&id) else {
        return CommandAnswer::Refused(CommandRefusal::NoMember);
    };
    if std::mem::replace(&mut member.state, standing) != standing {
        events.push(RoutingEvent::MembersChanged);
    }
    CommandAnswer::Done
}

fn remove(
    members: &mut ClusterMembers,
    id: MemberId,
    events: &mut Vec<RoutingEvent>,
) -> CommandAnswer {
    if members.run(id).is_some() {
        return CommandAnswer::Refused(CommandRefusal::Running);
    }
    if members.all.remove(&id).is_some() {
        events.push(RoutingEvent::MembersChanged);
    }
    CommandAnswer::Done
}

/// Activates a protocol version for the cluster. Refuses if any node lacks support and could not read new log entries.
fn finalize(members: &mut ClusterMembers, version: u32) -> CommandAnswer {
    let unable = members
        .iter()
        .map(|(_, member)| member.versions)
        .find(|range| !range.contains(version));
    if let Some(ProtocolVersionRange { min, max }) = unable {
        let active = members.version;
        return CommandAnswer::Refused(CommandRefusal::Version { active, min, max });
    }
    members.version = members.version.max(version);
    CommandAnswer::Done
}
