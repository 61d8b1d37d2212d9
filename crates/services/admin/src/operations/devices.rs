//! Lists and removes an account's devices, and logs it out everywhere.

use rookery_auth::{KnownClient, PushRegistration};
use rookery_stanza::BareJid;

use super::prelude::*;
use crate::error::ErrorCode;

/// List an account's clients and push registrations.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListDevices {
    /// The account's JID.
    jid: BareAddress,
}

/// An account's devices, the most recently seen first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Devices {
    devices: Vec<Device>,
}

/// A client that has identified itself at login (XEP-0388), or a push registration (XEP-0357).
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Device {
    id: String,
    kind: DeviceKind,
    /// The software and device that a client has named, or the resource that enabled push.
    name: String,
    /// A client's last login, or when push was last enabled.
    last_seen: Option<Timestamp>,
    /// The JID of the push service.
    service: Option<String>,
    /// Whether the client has a valid FAST token.
    has_token: Option<bool>,
    /// Whether the client has used the current password, so that it can log in again after its removal.
    knows_password: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum DeviceKind {
    Client,
    Push,
}

impl Device {
    fn of_client(client: KnownClient) -> Self {
        let names: Vec<_> = client.software.into_iter().chain(client.device).collect();
        Self {
            id: client.id.to_string(),
            kind: DeviceKind::Client,
            name: names.join(", "),
            last_seen: Some(Timestamp(client.last_seen.saturating_mul(1000))),
            service: None,
            has_token: Some(client.has_token),
            knows_password: Some(client.knows_password),
        }
    }

    fn of_push(name: &str, registration: PushRegistration) -> Self {
        Self {
            id: PushRegistration::id(name),
            kind: DeviceKind::Push,
            name: registration.resource,
            last_seen: registration.enabled.map(Timestamp::rounded),
            service: name.lines().next().map(str::to_owned),
            has_token: None,
            knows_password: None,
        }
    }
}

impl Operation for ListDevices {
    type Answer = Devices;
    const SPEC: OperationSpec = OperationSpec::read("list_devices", "devices", VIEWERS)
        .host_field("jid")
        .command("device", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Devices> {
        let account = &self.jid.0;
        cx.check_account(account).await?;
        let access = cx.accounts.status(account).await?.access;
        let clients = clients(cx, account).await?.into_iter();
        let mut devices: Vec<_> = clients.map(Device::of_client).collect();
        for (name, push) in PushRegistration::read_all(&*cx.data.store, account).await? {
            if access.is_current(push.credential_version, push.client_id()) {
                devices.push(Device::of_push(&name, push));
            }
        }
        devices.sort_by_key(|it| std::cmp::Reverse(it.last_seen));
        Ok(Devices { devices })
    }
}

async fn clients(cx: &OperationContext<'_>, account: &BareJid) -> AdminResult<Vec<KnownClient>> {
    match cx.accounts.clients() {
        Some(registry) => Ok(registry.list(account).await?),
        None => Ok(Vec::new()),
    }
}

/// Remove a push registration, or a client with its sessions, tokens and push registrations.
///
/// A client that knows the password can log in again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveDevice {
    /// The account's JID.
    jid: BareAddress,
    /// The device's id.
    id: String,
}

impl Operation for RemoveDevice {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("remove_device", "done", SUPPORT)
        .host_field("jid")
        .command("device", "remove")
        .message("device {id} removed");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let account = &self.jid.0;
        cx.check_sessions_can_end()?;
        cx.check_account(account).await?;
        let mut clients = clients(cx, account).await?.into_iter();
        let client = clients.find(|it| it.id.to_string() == self.id);
        let is_found = match client.zip(cx.accounts.clients()) {
            Some((client, registry)) => registry.remove(account, client.id).await.map(|()| true),
            None => {
                cx.accounts
                    .remove_push_registration(account, &self.id)
                    .await
            }
        };
        // Also if nothing was found: an earlier request may have been interrupted here.
        let reloaded = cx.reload_account(account).await;
        let is_found = is_found?;
        reloaded?;
        is_found
            .then_some(Done {})
            .ok_or_else(|| ErrorCode::NotFound.refuse("the account has no such device"))
    }
}

/// Log an account out everywhere.
///
/// This ends its sessions, tokens, push registrations, invitations, reset link and upload slots. The password stays.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LogOut {
    /// The account's JID.
    jid: BareAddress,
}

impl Operation for LogOut {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("log_out", "done", SUPPORT)
        .host_field("jid")
        .command("user", "log-out")
        .message("{jid} logged out everywhere");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.check_sessions_can_end()?;
        cx.check_account(&self.jid.0).await?;
        cx.accounts.log_out(&self.jid.0).await?;
        cx.end_sessions(&self.jid.0).await?;
        Ok(Done {})
    }
}
