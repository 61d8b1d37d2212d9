//! Changes the SCRAM mechanisms to which an import has limited a host.

use rookery_auth::{SaslMechanism, ScramHashes};

use super::hosts::{HostChanged, pending_warning};
use super::prelude::*;

/// Choose the SCRAM mechanisms that a host offers.
///
/// An import withholds those for which some accounts have no keys. The option `auth.strongest_scram` still applies.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetHostScram {
    /// The name of the host.
    host: String,
    /// SCRAM-SHA-1, SCRAM-SHA-256 or SCRAM-SHA-512, each with its -PLUS variant; or `all` or `none`.
    mechanisms: Vec<String>,
}

impl Operation for SetHostScram {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("set_host_scram", "done", ADMINS)
        .host_field("host")
        .command("host", "scram")
        .message("SCRAM mechanisms of {host} set");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let host = cx.host(&self.host)?;
        let offered = parse(&self.mechanisms).ok_or_else(|| {
            AdminError::invalid(
                "mechanisms",
                "must be `all`, `none`, or some of SCRAM-SHA-1, SCRAM-SHA-256 and SCRAM-SHA-512",
            )
        })?;
        let withheld = ScramHashes::matching(|it| !offered.contains(it));
        cx.accounts
            .host_records(host.domain())
            .withhold_scram(withheld)
            .await?;
        let pending = cx.accounts.notifier().reload_groups(host.domain()).await;
        Ok(HostChanged {
            warnings: pending.into_iter().map(pending_warning).collect(),
        })
    }
}

fn parse(names: &[String]) -> Option<ScramHashes> {
    let hash = |name: &String| {
        SaslMechanism::named(name)
            .filter(|it| !it.is_plus())?
            .scram_hash()
    };
    match names {
        [] => None,
        [word] if word == "all" || word == "none" => Some(ScramHashes::matching(|_| word == "all")),
        _ => names.iter().map(hash).collect(),
    }
}
