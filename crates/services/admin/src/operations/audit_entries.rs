//! Lists the latest entries of the audit log.

use super::prelude::*;
use crate::values::DomainName;

/// List the latest entries of the audit log, newest first.
///
/// Each node remembers its last 1,000 until it restarts. The nodes' logs have all of them.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListAuditEntries {
    /// Only the requests with the tokens of this host.
    host: Option<DomainName>,
    /// The maximum number of entries.
    #[serde(default)]
    limit: PageLimit,
}

/// Entries of the audit log, newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct AuditEntries {
    entries: Vec<AuditEntry>,
    /// The nodes that did not answer, whose entries are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<u64>,
}

/// A change, or a read of a user's private data.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct AuditEntry {
    pub(crate) time: Timestamp,
    pub(crate) actor: String,
    pub(crate) operation: String,
    pub(crate) subject: String,
    pub(crate) outcome: String,
    /// The host to which the actor's token is limited.
    pub(crate) token_host: Option<String>,
}

impl Operation for ListAuditEntries {
    type Answer = AuditEntries;
    const SPEC: OperationSpec = OperationSpec::read("list_audit_entries", "audit_entries", ADMINS)
        .host_field("host")
        .command("audit", "");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<AuditEntries> {
        if let Some(host) = &self.host {
            cx.host(&host.0)?;
        }
        let limit = self.limit.count();
        let NodeRows {
            rows: mut entries,
            missing_nodes,
        } = cx.on_all_nodes(self).await?;
        entries.sort_by_key(|it| std::cmp::Reverse(it.time));
        entries.truncate(limit);
        if cx.caller.host.is_some() {
            // A forbidden request may name an address of another host.
            let forbidden = entries.iter_mut().filter(|it| it.outcome == "forbidden");
            forbidden.for_each(|it| it.subject.clear());
        }
        Ok(AuditEntries {
            entries,
            missing_nodes,
        })
    }
}

impl NodeQuery for ListAuditEntries {
    type Row = AuditEntry;
    const NAME: &'static str = "list_audit_entries";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<AuditEntry> {
        let is_wanted = |it: &&AuditEntry| {
            self.host
                .as_ref()
                .is_none_or(|host| it.token_host.as_ref() == Some(&host.0))
        };
        let entries = node.console.audit.lock();
        entries
            .iter()
            .filter(is_wanted)
            .take(self.limit.count())
            .cloned()
            .collect()
    }
}
