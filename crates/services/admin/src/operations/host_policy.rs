//! The settings of a host that only the provider may change: suspension, quotas and its webhook.

use std::collections::BTreeMap;

use data_encoding::BASE64;

use super::hosts::HostChanged;
use super::prelude::*;
use crate::error::ErrorCode;
use crate::hosts::{HostQuota, PolicyChange, WebhookSettings};
use crate::values::{DomainName, Secret};

/// Suspend a host: end its sessions, and refuse its logins, new accounts and tokens.
///
/// Its data is kept, and messages to its users are stored.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SuspendHost {
    /// The host's domain.
    host: DomainName,
}

impl Operation for SuspendHost {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("suspend_host", "done", ADMINS)
        .command("host", "suspend")
        .message("{host} suspended");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        change(cx, &self.host.0, vec![PolicyChange::Suspended(true)]).await
    }
}

/// End the suspension of a host.
///
/// This also opens a removed host that the configuration file now defines, with its former data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ResumeHost {
    /// The host's domain.
    host: DomainName,
}

impl Operation for ResumeHost {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("resume_host", "done", ADMINS)
        .command("host", "resume")
        .message("{host} resumed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let changes = vec![PolicyChange::Suspended(false), PolicyChange::Removed(false)];
        change(cx, &self.host.0, changes).await
    }
}

/// Limit a host's accounts, rooms and uploads.
///
/// A quota that is not named stays as it is. Lowering one deletes nothing.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetHostQuotas {
    /// The host's domain.
    host: DomainName,
    /// The maximum number of accounts.
    accounts: Option<u32>,
    /// The maximum number of rooms.
    rooms: Option<u32>,
    /// The maximum total size of the uploaded files, in bytes.
    upload_bytes: Option<u64>,
    /// The quotas to lift: `accounts`, `rooms` or `upload_bytes`.
    #[serde(default)]
    #[schemars(extend("x-audit" = true))]
    unlimited: Vec<String>,
}

impl Operation for SetHostQuotas {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("set_host_quotas", "done", ADMINS)
        .command("host", "quota")
        .message("quotas of {host} changed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let mut quotas = BTreeMap::from([
            (HostQuota::Accounts, self.accounts.map(u64::from)),
            (HostQuota::Rooms, self.rooms.map(u64::from)),
            (HostQuota::UploadBytes, self.upload_bytes),
        ]);
        quotas.retain(|_, max| max.is_some());
        let invalid = |problem| AdminError::invalid("unlimited", problem);
        for name in &self.unlimited {
            let quota = HostQuota::named(name)
                .ok_or_else(|| invalid("must list accounts, rooms or upload_bytes"))?;
            if quotas.insert(quota, None).is_some() {
                return Err(invalid("each quota may be named only once"));
            }
        }
        if quotas.is_empty() {
            return Err(AdminError::invalid(
                "accounts",
                "set or lift at least one quota",
            ));
        }
        let changes = quotas
            .into_iter()
            .map(|(quota, max)| PolicyChange::Quota(quota, max))
            .collect();
        change(cx, &self.host.0, changes).await
    }
}

/// Send a host's events to a URL of its own, besides the server's webhook, and let it answer the host's apps.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetHostWebhook {
    /// The host's domain.
    host: DomainName,
    /// The `http://` or `https://` URL that receives the events.
    url: String,
    /// The key that signs requests, as in `webhooks.secret`. By default the current one stays, or one is generated.
    secret: Option<Secret>,
    /// The event types to send, or groups of them. By default, all.
    #[serde(default)]
    #[schemars(extend("x-audit" = true))]
    events: Vec<String>,
    /// Include the content of messages.
    #[serde(default)]
    bodies: bool,
    /// The namespaces of the IQ requests that the host's backend answers.
    #[serde(default)]
    #[schemars(extend("x-audit" = true))]
    namespaces: Vec<String>,
    /// The nodes of the ad-hoc commands that it answers.
    #[serde(default)]
    #[schemars(extend("x-audit" = true))]
    commands: Vec<String>,
    /// The URL that receives those requests. By default, `url`.
    requests_url: Option<String>,
}

/// The webhook is stored and in effect.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct WebhookChanged {
    /// The key, if it was generated. It is shown once.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<Secret>,
    #[serde(flatten)]
    changed: HostChanged,
}

impl Operation for SetHostWebhook {
    type Answer = WebhookChanged;
    const SPEC: OperationSpec =
        OperationSpec::write("set_host_webhook", "done", ADMINS).command("host", "webhook");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<WebhookChanged> {
        let (control, host) = (cx.host_control()?, self.host.0);
        control.reload().await?;
        let known = self
            .secret
            .or_else(|| Some(control.policy(&host).webhook?.secret));
        let is_generated = known.is_none();
        let secret = known.map_or_else(new_secret, Ok)?;
        let webhook = WebhookSettings {
            url: Secret(self.url),
            secret: secret.clone(),
            events: self.events,
            bodies: self.bodies,
            requests_url: self.requests_url.map(Secret),
            namespaces: self.namespaces,
            commands: self.commands,
        };
        Ok(WebhookChanged {
            changed: change(cx, &host, vec![PolicyChange::Webhook(Some(webhook))]).await?,
            secret: is_generated.then_some(secret),
        })
    }
}

fn new_secret() -> AdminResult<Secret> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| AdminError::failed(error.to_string()))?;
    Ok(Secret(format!("whsec_{}", BASE64.encode(&random))))
}

/// Delete a host's own webhook, and drop its queued events.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteHostWebhook {
    /// The host's domain.
    host: DomainName,
}

impl Operation for DeleteHostWebhook {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("delete_host_webhook", "done", ADMINS)
        .command("host", "delete-webhook")
        .message("webhook of {host} deleted");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        change(cx, &self.host.0, vec![PolicyChange::Webhook(None)]).await
    }
}

/// Finds the nodes that do not answer. Release 0.2.0 takes them for nodes that ignore policies and stored tokens.
#[derive(Serialize, Deserialize)]
pub(super) struct KnowsHostPolicies;

impl NodeQuery for KnowsHostPolicies {
    type Row = ();
    const NAME: &'static str = "knows_host_policies";

    fn answer(&self, _: &LocalNode, _: u64) -> Vec<()> {
        Vec::new()
    }
}

async fn change(
    cx: &OperationContext<'_>,
    host: &str,
    changes: Vec<PolicyChange>,
) -> AdminResult<HostChanged> {
    check_changeable(cx, host).await?;
    let pending = cx.host_control()?.change_policy(host, changes).await?;
    Ok(HostChanged::of_policy(pending))
}

/// Fails unless the host is served, and is not being erased.
pub(super) async fn check_changeable(cx: &OperationContext<'_>, host: &str) -> AdminResult<()> {
    check_not_erasing(cx, host).await?;
    cx.host(host).map(drop)
}

pub(super) async fn check_not_erasing(cx: &OperationContext<'_>, host: &str) -> AdminResult<()> {
    let control = cx.host_control()?;
    control.reload().await?;
    if control.policy(host).is_erasing {
        return Err(ErrorCode::HostSuspended.refuse(format!(
            "{host} is partly erased: finish that with `rookery host remove {host} --erase`"
        )));
    }
    Ok(())
}
