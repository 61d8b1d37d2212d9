//! Applies membership commands: admission, runs, node states and the protocol version.

use std::sync::Arc;

use crate::command::{Answer, Command, CommandRefusal, Event};
use crate::members::{Member, MemberId, MemberState, Members, Run, RunId, VersionRange};

/// Member id of the founder. Other ids are Raft log indexes of admissions, which are always higher.
const FOUNDER: MemberId = MemberId(1);

/// Applies a membership command.
pub(crate) fn carry_out(
    members: &mut Members,
    index: u64,
    command: Command,
    events: &mut Vec<Event>,
) -> Answer {
    match command {
        Command::Found {
            admission,
            address,
            versions,
        } => match members.get(FOUNDER).map(|founder| founder.admission) {
            Some(known) if known != admission => Answer::Refused(CommandRefusal::Founded),
            None if !members.is_empty() => Answer::Refused(CommandRefusal::Founded),
            _ => admit(members, FOUNDER.0, admission, address, versions),
        },
        Command::Admit {
            admission,
            address,
            versions,
        } => admit(members, index, admission, address, versions),
        Command::Register {
            member,
            nonce,
            address,
            versions,
        } => register(members, member, nonce, (address, versions), events),
        Command::Serve(member) => stand(members, member, MemberState::Serving, events),
        Command::Drain(member) => stand(members, member, MemberState::Draining, events),
        Command::Down(run) => {
            if members.end(run) {
                events.extend([Event::Down(run), Event::Members]);
            }
            Answer::Done
        }
        Command::Remove(member) => remove(members, member, events),
        Command::Finalize(version) => finalize(members, version),
        Command::Batch { .. } => Answer::Refused(CommandRefusal::NoRun),
    }
}

fn admit(
    members: &mut Members,
    index: u64,
    admission: u64,
    address: Arc<str>,
    versions: VersionRange,
) -> Answer {
    let asked = members
        .iter()
        .find(|(_, member)| member.admission == admission);
    if let Some((id, _)) = asked {
        return Answer::Admitted(id);
    }
    if let Some(refusal) = check_version(members, versions) {
        return Answer::Refused(refusal);
    }
    let member = Member {
        admission,
        address,
        versions,
        standing: MemberState::Joining,
        run: None,
    };
    members.all.insert(MemberId(index), member);
    Answer::Admitted(MemberId(index))
}

fn register(
    members: &mut Members,
    id: MemberId,
    nonce: u64,
    (address, versions): (Arc<str>, VersionRange),
    events: &mut Vec<Event>,
) -> Answer {
    let Some(before) = members.get(id).map(|member| member.run) else {
        return Answer::Refused(CommandRefusal::NoMember);
    };
    if let Some(run) = before.filter(|run| run.nonce == nonce) {
        return Answer::Registered(run.run_id);
    }
    if let Some(refusal) = check_version(members, versions) {
        return Answer::Refused(refusal);
    }
    if let Some(run) = before {
        members.end(run.run_id);
        events.push(Event::Down(run.run_id));
    }
    members.last += 1;
    let run_id = RunId(members.last);
    members.runs.insert(run_id, id);
    if members.version == 0 {
        members.version = versions.max;
    }
    if let Some(member) = members.all.get_mut(&id) {
        member.address = address;
        member.versions = versions;
        member.standing = MemberState::Joining;
        member.run = Some(Run { run_id, nonce });
    }
    events.extend([Event::Up(run_id), Event::Members]);
    Answer::Registered(run_id)
}

fn check_version(
    members: &Members,
    VersionRange { min, max }: VersionRange,
) -> Option<CommandRefusal> {
    let active = members.version;
    let speaks = active == 0 || VersionRange { min, max }.contains(active);
    (!speaks).then_some(CommandRefusal::Version { active, min, max })
}

fn stand(
    members: &mut Members,
    id: MemberId,
    standing: MemberState,
    events: &mut Vec<Event>,
) -> Answer {
    let Some(member) = members.all.get_mut(&id) else {
        return Answer::Refused(CommandRefusal::NoMember);
    };
    if std::mem::replace(&mut member.standing, standing) != standing {
        events.push(Event::Members);
    }
    Answer::Done
}

fn remove(members: &mut Members, id: MemberId, events: &mut Vec<Event>) -> Answer {
    if members.run(id).is_some() {
        return Answer::Refused(CommandRefusal::Running);
    }
    if members.all.remove(&id).is_some() {
        events.push(Event::Members);
    }
    Answer::Done
}

/// Refuses a version that any node does not support, as that node could not read the next entry.
fn finalize(members: &mut Members, version: u32) -> Answer {
    let unable = members
        .iter()
        .map(|(_, member)| member.versions)
        .find(|range| !range.contains(version));
    if let Some(VersionRange { min, max }) = unable {
        let active = members.version;
        return Answer::Refused(CommandRefusal::Version { active, min, max });
    }
    members.version = members.version.max(version);
    Answer::Done
}
