//! Lists and ends the sessions of all nodes.

use rookery_delivery::{RegisteredSession, SessionCloseReason};
use rookery_stanza::BareJid;

use super::prelude::*;
use super::presence::{self, SessionPresence};

/// List sessions in the order of their JIDs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListSessions {
    /// Only the sessions of this account or host.
    pub(super) jid: Option<AnyAddress>,
    /// Only the sessions on the node with this id.
    pub(super) node: Option<u64>,
    /// Start after this full JID.
    pub(super) after: Option<String>,
    /// The maximum number of sessions.
    #[serde(default)]
    pub(super) limit: PageLimit,
    /// Also show the presence of available sessions, which takes a request to each account.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) presence: bool,
}

/// A page of sessions.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct SessionPage {
    pub(super) sessions: Vec<Session>,
    /// The nodes that did not answer, whose sessions are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<u64>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A session. The details of its connection are null after a move to another node, until the client resumes it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Session {
    pub(super) jid: String,
    node: u64,
    /// False while the session waits for its client to resume it (XEP-0198).
    connected: bool,
    /// The client's IP address and port.
    address: Option<String>,
    /// The listener: `c2s` (STARTTLS), `c2s_tls`, `websocket` or `bosh`.
    transport: Option<String>,
    /// The software that the client has named (XEP-0388).
    client: Option<String>,
    /// When the client bound or resumed the session.
    since: Option<Timestamp>,
    /// The bytes that the client has not yet read or acknowledged.
    queued_bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    presence: Option<SessionPresence>,
}

impl ListSessions {
    pub(super) fn of(account: &BareJid) -> Self {
        Self {
            jid: Some(AnyAddress(account.to_jid())),
            node: None,
            after: None,
            limit: PageLimit::default(),
            presence: false,
        }
    }
}

impl Operation for ListSessions {
    type Answer = SessionPage;
    const SPEC: OperationSpec = OperationSpec::read("list_sessions", "sessions", VIEWERS)
        .host_field("jid")
        .command("session", "list");

    async fn run(mut self, cx: &OperationContext<'_>) -> AdminResult<SessionPage> {
        // A node of an earlier version would refuse a query with this field.
        let wants_presence = std::mem::take(&mut self.presence);
        let limit = self.limit.count();
        let NodeRows {
            rows: mut sessions,
            missing_nodes,
        } = cx.on_all_nodes(self).await?;
        sessions.sort_by(|one, other| one.jid.cmp(&other.jid));
        let next = cut_page(&mut sessions, limit, |it| it.jid.clone());
        if wants_presence {
            let accounts = sessions
                .iter()
                .filter_map(|it| it.jid.split('/').next())
                .map(BareJid::from_prepared)
                .collect();
            let mut found = presence::of_accounts(cx, accounts).await?;
            for session in &mut sessions {
                session.presence = found.remove(&session.jid);
            }
        }
        Ok(SessionPage {
            sessions,
            missing_nodes,
            next,
        })
    }
}

impl NodeQuery for ListSessions {
    type Row = Session;
    const NAME: &'static str = "list_sessions";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<Session> {
        if self.node.is_some_and(|wanted| wanted != node.id) {
            return Vec::new();
        }
        let found = find(
            node,
            self.jid.as_ref(),
            self.after.as_deref(),
            self.limit.count() + 1,
        );
        let describe = |RegisteredSession {
                            jid,
                            connection,
                            port,
                        }| Session {
            jid: jid.to_string(),
            node: node.id,
            connected: connection.is_some() && !port.is_detached(),
            address: connection.as_ref().map(|it| {
                std::net::SocketAddr::new(it.peer.ip().to_canonical(), it.peer.port()).to_string()
            }),
            transport: connection.as_ref().map(|it| it.listener.to_owned()),
            since: connection.as_ref().map(|it| Timestamp::rounded(it.since)),
            client: connection.and_then(|it| it.software).map(String::from),
            queued_bytes: port.queued(),
            presence: None,
        };
        found.into_iter().map(describe).collect()
    }
}

/// Whether a client of the account is connected to a node that answers.
pub(super) async fn is_connected(cx: &OperationContext<'_>, account: &BareJid) -> bool {
    let sessions = cx.on_all_nodes(ListSessions::of(account)).await;
    sessions.is_ok_and(|it| it.rows.iter().any(|it| it.connected))
}

fn find(
    node: &LocalNode,
    within: Option<&AnyAddress>,
    after: Option<&str>,
    limit: usize,
) -> Vec<RegisteredSession> {
    let prefix = within
        .filter(|it| it.0.local().is_some())
        .map_or("", |it| it.0.as_str());
    node.sessions.list(prefix, after, limit, |jid| {
        within.is_none_or(|it| it.includes(jid))
    })
}

const MAX_REASON_BYTES: usize = 500;

/// End one session, or all sessions of an account.
///
/// The client may log in again at once. It gets the messages that it had not acknowledged.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Disconnect {
    /// The full JID of a session, or the JID of an account.
    jid: AnyAddress,
    /// The text that the client gets in the stream error, of up to 500 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

/// Sessions were ended.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Disconnected {
    /// The number of sessions.
    sessions: usize,
}

impl Operation for Disconnect {
    type Answer = Disconnected;
    const SPEC: OperationSpec = OperationSpec::write("disconnect", "disconnected", SUPPORT)
        .host_field("jid")
        .command("session", "disconnect")
        .message("sessions ended: {sessions}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Disconnected> {
        if self.jid.0.local().is_none() {
            return Err(AdminError::invalid(
                "jid",
                "must be an account or a session, not a domain",
            ));
        }
        if (self.reason.as_ref())
            .is_some_and(|it| it.len() > MAX_REASON_BYTES || !rookery_xml::is_xml_text(it))
        {
            let problem =
                format!("must have at most {MAX_REASON_BYTES} bytes, and no control characters");
            return Err(AdminError::invalid("reason", problem));
        }
        cx.host(self.jid.0.domain())?;
        let plain = self.reason.is_some().then(|| Self {
            jid: self.jid.clone(),
            reason: None,
        });
        let mut ended = cx.on_all_nodes(self).await?;
        let mut sessions = ended.rows.iter().sum::<usize>();
        // A node of 0.2.0 refuses a query with a reason.
        if let Some(plain) = plain.filter(|_| !ended.missing_nodes.is_empty()) {
            ended = cx.on_all_nodes(plain).await?;
            sessions = sessions.max(ended.rows.iter().sum());
        }
        ended.complete()?;
        Ok(Disconnected { sessions })
    }
}

impl NodeQuery for Disconnect {
    type Row = usize;
    const NAME: &'static str = "disconnect";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<usize> {
        let sessions = find(node, Some(&self.jid), None, usize::MAX);
        for session in &sessions {
            match &self.reason {
                Some(text) => session.port.close_with_text(text),
                None => session.port.close(SessionCloseReason::Administrator),
            }
        }
        vec![sessions.len()]
    }
}
