//! Lists the recent failed logins of all nodes.

use std::net::IpAddr;

use super::prelude::*;

/// List recent failed logins with their causes, newest first.
///
/// Each node remembers its last 10,000 until it restarts. A connection that fails before SASL is not listed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListFailedLogins {
    /// Only the logins to this account or host.
    jid: Option<AnyAddress>,
    /// Only the logins from this IP address.
    address: Option<IpAddr>,
    /// The maximum number of logins.
    #[serde(default)]
    limit: PageLimit,
}

/// Failed logins, newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FailedLogins {
    logins: Vec<FailedLogin>,
    /// The nodes that did not answer, whose logins are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FailedLogin {
    time: Timestamp,
    /// The claimed account, or only the host if the login failed before the client named one.
    jid: String,
    /// `wrong_password`, `unknown_account`, `banned`, `invalid_token`, `no_keys_for_mechanism`, `address_blocked`,
    /// `host_suspended`, `store_unavailable`, `server_busy`, or a SASL condition of RFC 6120 §6.5.
    cause: String,
    address: String,
    mechanism: Option<String>,
    node: u64,
}

impl Operation for ListFailedLogins {
    type Answer = FailedLogins;
    const SPEC: OperationSpec = OperationSpec::read("list_failed_logins", "failed_logins", VIEWERS)
        .host_field("jid")
        .command("session", "failed-logins");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<FailedLogins> {
        let limit = self.limit.count();
        let NodeRows {
            rows: mut logins,
            missing_nodes,
        } = cx.on_all_nodes(self).await?;
        logins.sort_by_key(|it| std::cmp::Reverse(it.time));
        logins.truncate(limit);
        Ok(FailedLogins {
            logins,
            missing_nodes,
        })
    }
}

impl NodeQuery for ListFailedLogins {
    type Row = FailedLogin;
    const NAME: &'static str = "list_failed_logins";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<FailedLogin> {
        let found = node.failed_logins.list(self.limit.count(), |login| {
            self.jid
                .as_ref()
                .is_none_or(|it| it.includes(login.account.as_jid()))
                && self
                    .address
                    .is_none_or(|it| it.to_canonical() == login.address)
        });
        let rows = found.into_iter().map(|login| FailedLogin {
            time: Timestamp(login.at),
            jid: login.account.to_string(),
            cause: login.cause.to_owned(),
            address: login.address.to_string(),
            mechanism: login.mechanism.map(|it| it.name().to_owned()),
            node: node.id,
        });
        rows.collect()
    }
}

/// Forgets the failed logins of a deleted account, which include its user's addresses.
#[derive(Serialize, Deserialize)]
pub(super) struct DiscardFailedLogins(pub(super) BareAddress);

impl NodeQuery for DiscardFailedLogins {
    type Row = ();
    const NAME: &'static str = "discard_failed_logins";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<()> {
        node.failed_logins.remove(&self.0.0);
        Vec::new()
    }
}
