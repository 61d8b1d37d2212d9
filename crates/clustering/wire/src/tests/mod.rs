//! Golden bytes of every message, so that adjacent versions can read each other.
//!
//! A new field or message adds a line to the golden file and changes no other line. Changing a line requires a new
//! [`VERSION`](crate::VERSION), and nodes of different versions cannot work together.

use std::collections::BTreeSet;
use std::fmt::{Debug, Write};

use bytes::Bytes;
use prost::Message;

use crate::raft::*;

const GOLDEN: &str = include_str!("messages-2.txt");

const DEFINITIONS: [&str; 4] = [
    include_str!("../../../../../proto/rookery/cluster/v1/forwarding.proto"),
    include_str!("../../../../../proto/rookery/cluster/v1/leases.proto"),
    include_str!("../../../../../proto/rookery/cluster/v1/raft.proto"),
    include_str!("../../../../../proto/rookery/cluster/v1/sessions.proto"),
];

/// Builds the golden file's line (name and hex bytes) for each protobuf message, and checks that the line on record
/// decodes to the same message.
struct GoldenBytesChecker {
    golden: std::str::Lines<'static>,
    written: String,
}

// === impl GoldenBytesChecker ===

impl GoldenBytesChecker {
    fn add<M: Message + Default + PartialEq + Debug>(&mut self, message: M) {
        let name = std::any::type_name::<M>().rsplit("::").next().unwrap();
        write!(self.written, "{name} ").unwrap();
        for byte in message.encode_to_vec() {
            write!(self.written, "{byte:02x}").unwrap();
        }
        self.written.push('\n');
        let line = self.golden.next().unwrap_or_default();
        let bytes = line.split(' ').nth(1).unwrap_or_default();
        let digits = bytes.as_bytes().chunks(2);
        let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
        let read = M::decode(&*digits.map(byte).collect::<Vec<u8>>());
        assert_eq!(read.as_ref(), Ok(&message), "{line}");
    }
}

fn text(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn vote() -> Vote {
    Vote {
        term: 3,
        node: 5,
        committed: true,
    }
}

fn log_id(index: u64) -> LogId {
    LogId {
        term: 3,
        node: 5,
        index,
    }
}

fn membership() -> Membership {
    Membership {
        voters: vec![Voters { ids: vec![1, 5] }],
        nodes: [(5, "node-5:7280".to_owned())].into(),
    }
}

fn raft(lines: &mut GoldenBytesChecker) {
    use append_response::Result::{Conflict, HigherVote, Partial, Success};
    use entry::Payload;
    use snapshot_chunk::Chunk;
    lines.add(vote());
    lines.add(log_id(300));
    lines.add(Voters { ids: vec![1, 5] });
    lines.add(membership());
    let entry = |payload| Entry {
        id: Some(log_id(301)),
        payload,
    };
    lines.add(entry(None));
    lines.add(entry(Some(Payload::Command(text("command")))));
    lines.add(entry(Some(Payload::Membership(membership()))));
    lines.add(AppendRequest {
        vote: Some(vote()),
        previous: Some(log_id(300)),
        entries: vec![entry(None)],
        committed: Some(log_id(299)),
    });
    let upto = Some(log_id(300));
    lines.add(Nothing {});
    lines.add(PartialSuccess { upto });
    for result in [
        Success(Nothing {}),
        Partial(PartialSuccess { upto }),
        Conflict(Nothing {}),
        HigherVote(vote()),
    ] {
        lines.add(AppendResponse {
            result: Some(result),
        });
    }
    lines.add(VoteRequest {
        vote: Some(vote()),
        last: upto,
    });
    lines.add(VoteResponse {
        vote: Some(vote()),
        granted: true,
        last: upto,
    });
    let header = SnapshotHeader {
        vote: Some(vote()),
        last: upto,
        membership_id: Some(log_id(7)),
        membership: Some(membership()),
        id: "300".to_owned(),
    };
    lines.add(header.clone());
    for chunk in [
        Chunk::Header(header),
        Chunk::Frame(text("frame")),
        Chunk::End(2),
    ] {
        lines.add(SnapshotChunk { chunk: Some(chunk) });
    }
    lines.add(SnapshotResponse { vote: Some(vote()) });
}

fn directory(lines: &mut GoldenBytesChecker) {
    lines.add(ProposeRequest {
        command: text("command"),
    });
    lines.add(ProposeResponse {
        index: 300,
        answer: text("answer"),
    });
    lines.add(LeadRequest { member: 5 });
    lines.add(StatusRequest { about: 5 });
    let status = StatusResponse {
        cluster: "verona".to_owned(),
        member: 5,
        leader: 1,
        leader_address: "node-1:7280".to_owned(),
        last: 300,
        applied: 299,
        address: "node-5:7280".to_owned(),
        removed: true,
        unix_millis: 1_700_000_000_000,
        version: 2,
        leaving: 0,
        closed_gates: Vec::new(),
        stopping: false,
        demoted: false,
        store_heartbeat: 0,
        ..StatusResponse::default()
    };
    lines.add(status.clone());
    lines.add(StatusResponse {
        store_heartbeat: 41,
        ..status.clone()
    });
    lines.add(StatusResponse {
        release: "0.3.0".to_owned(),
        overloaded: true,
        clients_return: true,
        ..status.clone()
    });
    lines.add(StatusResponse {
        demoted: true,
        ..status.clone()
    });
    lines.add(StatusResponse {
        leaving: 12,
        ..status.clone()
    });
    lines.add(StatusResponse {
        closed_gates: vec!["store".to_owned()],
        stopping: true,
        ..status
    });
}

fn leases(lines: &mut GoldenBytesChecker) {
    lines.add(SecretResponse {
        secret: text("secret"),
    });
    lines.add(RenewRequest {
        unreachable: vec![7, 8],
        ..RenewRequest::default()
    });
    lines.add(RenewResponse { votes: true });
    lines.add(InquireRequest {
        run: 7,
        give_up: true,
    });
    lines.add(InquireResponse { gone: true });
}

fn sessions(lines: &mut GoldenBytesChecker) {
    lines.add(RelayRequest {
        body: text("<body/>"),
        service: String::new(),
    });
    lines.add(RelayResponse {
        body: text("<body/>"),
    });
    lines.add(TakeRequest {
        jid: "a@b/c".to_owned(),
        id: 7,
        written: text("session"),
    });
    lines.add(Taken {});
    lines.add(RebalanceRequest { rate: 50, age: 600 });
    lines.add(Rebalancing {});
    lines.add(GiveRequest {
        account: "a@b".to_owned(),
        stream: "stream".to_owned(),
    });
    for given in [Given::Sent, Given::Unknown, Given::Over, Given::Stays] {
        lines.add(GiveResponse {
            given: given.into(),
            handled: 9,
            table: 0,
        });
    }
}

fn key() -> SessionKey {
    SessionKey {
        jid: text("a@b/c"),
        id: 7,
    }
}

fn stanza() -> Stanza {
    Stanza {
        kind: 2,
        from: text("a@b/c"),
        to: text("d@e"),
        id: Some(text("1")),
        lang: Some(text("it")),
        attributes: text(" x:y='z'"),
        payload: text("<body/>"),
        children: vec![child()],
    }
}

fn child() -> Child {
    Child {
        namespace: text("jabber:client"),
        name: text("body"),
        begin: 1,
        end: 7,
    }
}

fn ingress() -> IngressId {
    IngressId {
        session: 7,
        count: 300,
    }
}

fn row() -> RowId {
    RowId { order: 8, salt: 9 }
}

fn deliveries() -> Deliveries {
    Deliveries {
        deliveries: vec![delivery()],
    }
}

fn delivery() -> Delivery {
    Delivery {
        occupant: None,
        copied: None,
        repeated: false,
        digest: None,
        stanza: Some(stanza()),
        row: Some(row()),
        copy: true,
        age: Some(300),
    }
}

/// Adds golden lines for the protobuf types that are nested in the messages forwarded between nodes.
fn parts(lines: &mut GoldenBytesChecker) {
    lines.add(child());
    lines.add(stanza());
    lines.add(ingress());
    lines.add(key());
    lines.add(row());
    lines.add(Rows { rows: vec![row()] });
    lines.add(delivery());
    lines.add(deliveries());
    lines.add(Stanzas {
        stanzas: vec![stanza()],
        ingress: vec![ingress()],
    });
    lines.add(mark());
    lines.add(archive());
}

fn mark() -> Mark {
    Mark {
        id: "10".to_owned(),
        timestamp: 1_700_000_000_000,
    }
}

fn archive() -> Archive {
    Archive {
        start: Some(mark()),
        end: Some(mark()),
    }
}

fn from_session(lines: &mut GoldenBytesChecker) {
    use from_session::Said;
    let bind = Bind {
        client: text("0123456789abcdef"),
        carbons: true,
        archive: true,
        connected: Some(1_700_000_000_000),
        credential_version: None,
    };
    lines.add(bind.clone());
    for said in [
        Said::Bind(bind),
        Said::Submit(Stanzas::default()),
        Said::Unbind(deliveries()),
        Said::Confirmed(Rows { rows: vec![row()] }),
        Said::Detached(deliveries()),
        Said::Active(true),
        Said::RefusedBusy(deliveries()),
        Said::RefusedGone(deliveries()),
        Said::Queued(300),
        Said::Suspend(true),
    ] {
        lines.add(FromSession {
            session: Some(key()),
            said: Some(said),
        });
    }
}

fn to_session(lines: &mut GoldenBytesChecker) {
    use to_session::Said;
    let bound = Bound {
        jid: text("a@b/c"),
        archive: Some(archive()),
    };
    lines.add(bound.clone());
    for said in [
        Said::Bound(bound),
        Said::NotBound(text("<error/>")),
        Said::Deliver(deliveries()),
        Said::Close(Close::Moved.into()),
        Said::Released(true),
        Said::State(text("state")),
        Said::Suspended(true),
    ] {
        lines.add(ToSession {
            session: Some(key()),
            said: Some(said),
        });
    }
}

/// Builds samples of the three protobuf messages that forward stanzas to accounts on another node.
fn stanzas() -> (Single, FanOut, Probe) {
    let to = vec![text("a@b")];
    let single = Single {
        for_service: false,
        notice: false,
        stanza: Some(stanza()),
        ingress: Some(ingress()),
    };
    let fan_out = FanOut {
        stanza: Some(stanza()),
        to: to.clone(),
    };
    let from = text("a@b/c");
    (
        single,
        fan_out,
        Probe {
            from,
            to,
            flush: false,
        },
    )
}

fn registration() -> Registration {
    Registration {
        session: Some(key()),
        state: text("state"),
        unconfirmed: vec![row()],
        confirmed: vec![row()],
        suspended: true,
    }
}

fn unprocessed() -> Unprocessed {
    Unprocessed {
        number: 300,
        items: vec![0, 2],
    }
}

fn messages(lines: &mut GoldenBytesChecker) {
    use peer_message::Content;
    let (single, fan_out, probe) = stanzas();
    let account = || text("a@b");
    let register = Register {
        account: account(),
        sessions: vec![registration()],
    };
    let returned = Returned {
        account: account(),
        unbegun: vec![unprocessed()],
        upto: 301,
    };
    let close_account = CloseAccount {
        account: account(),
        why: Close::Conflict.into(),
    };
    lines.add(single.clone());
    lines.add(fan_out.clone());
    lines.add(probe.clone());
    lines.add(registration());
    lines.add(register.clone());
    lines.add(unprocessed());
    lines.add(returned.clone());
    lines.add(close_account.clone());
    for content in [
        Content::Stanza(single),
        Content::FanOut(fan_out),
        Content::Probe(probe),
        Content::FromSession(FromSession::default()),
        Content::ToSession(ToSession::default()),
        Content::Register(register),
        Content::AskToRegister(account()),
        Content::Recall(account()),
        Content::Returned(returned),
        Content::CloseAccount(close_account),
    ] {
        lines.add(PeerMessage {
            unawaited: true,
            traceparent: String::new(),
            age: 300,
            content: Some(content),
        });
    }
}

fn batches(lines: &mut GoldenBytesChecker) {
    lines.add(Batch {
        first: 300,
        table: 40,
        messages: vec![PeerMessage::default()],
    });
    lines.add(Progress {
        run: 7,
        received: 299,
        settled: vec![1, 298],
        ..Progress::default()
    });
}

fn traces(lines: &mut GoldenBytesChecker) {
    lines.add(PeerMessage {
        traceparent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".into(),
        ..PeerMessage::default()
    });
}

/// Fields that version 0.0.2 does not know, in the order of their addition.
fn added_fields(lines: &mut GoldenBytesChecker) {
    lines.add(RenewRequest {
        unreachable: Vec::new(),
        failure_timeout_seconds: 5,
    });
    lines.add(GiveResponse {
        table: 7,
        ..GiveResponse::default()
    });
    lines.add(Progress {
        original_indexes: true,
        ..Progress::default()
    });
    lines.add(Bind {
        credential_version: Some(7),
        ..Bind::default()
    });
    lines.add(Progress {
        move_confirmations: true,
        ..Progress::default()
    });
}

#[test]
fn every_message_matches_its_golden_bytes() {
    let mut lines = GoldenBytesChecker {
        golden: GOLDEN.lines(),
        written: String::new(),
    };
    for add in [
        raft,
        directory,
        leases,
        sessions,
        parts,
        from_session,
        to_session,
        messages,
        batches,
        traces,
        added_fields,
    ] {
        add(&mut lines);
    }
    assert_eq!(lines.written, GOLDEN);
}

#[test]
fn every_proto_message_has_a_golden_line() {
    let defined = DEFINITIONS.iter().flat_map(|file| file.lines());
    let defined = defined.filter_map(|line| line.strip_prefix("message ")?.split(' ').next());
    let written = GOLDEN.lines().filter_map(|line| line.split(' ').next());
    assert_eq!(
        written.collect::<BTreeSet<_>>(),
        defined.collect::<BTreeSet<_>>()
    );
}
