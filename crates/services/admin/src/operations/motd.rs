//! Sets, shows and deletes a host's message of the day and its welcome message.

use rookery_auth::{HostMessage, HostMessageKind};
use rookery_stanza::MessageType;

use super::messages::message;
use super::prelude::*;

/// Set the message that each user of a host gets once, at the next login.
///
/// Setting the same text again changes nothing.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetMotd {
    /// The name of the host.
    host: String,
    /// The text of the message.
    body: String,
    /// The subject of the message.
    subject: Option<String>,
    /// Use the welcome message instead, which only new accounts get.
    #[serde(default)]
    welcome: bool,
}

impl Operation for SetMotd {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("set_motd", "done", ADMINS)
        .host_field("host")
        .command("motd", "set")
        .message("login message of {host} set");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let records = cx.accounts.host_records(cx.host(&self.host)?.domain());
        let Self {
            body,
            subject,
            welcome,
            ..
        } = self;
        if message(MessageType::Normal, &body, subject.as_deref())?.size() > HostMessage::MAX_BYTES
        {
            return Err(AdminError::invalid(
                "body",
                format!("must fit a stanza of {} bytes", HostMessage::MAX_BYTES),
            ));
        }
        let since = match records.message(kind(welcome)).await? {
            // Accounts that were due the former welcome message get the new one.
            Some(former) if welcome || (&former.body, &former.subject) == (&body, &subject) => {
                former.since
            }
            Some(former) => cx.now().max(former.since + 1),
            None => cx.now(),
        };
        records
            .set_message(
                kind(welcome),
                Some(HostMessage {
                    since,
                    body,
                    subject,
                }),
            )
            .await?;
        Ok(reload(cx).await)
    }
}

/// A message of a host. All fields are null if none is set.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Motd {
    body: Option<String>,
    subject: Option<String>,
    since: Option<Timestamp>,
}

/// Show a host's message of the day.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowMotd {
    /// The name of the host.
    host: String,
    /// Use the welcome message instead, which only new accounts get.
    #[serde(default)]
    welcome: bool,
}

impl Operation for ShowMotd {
    type Answer = Motd;
    const SPEC: OperationSpec = OperationSpec::read("show_motd", "motd", VIEWERS)
        .host_field("host")
        .command("motd", "show");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Motd> {
        let records = cx.accounts.host_records(cx.host(&self.host)?.domain());
        let message = records.message(kind(self.welcome)).await?;
        let since = message.as_ref().map(|it| Timestamp::rounded(it.since));
        let (body, subject) = message.map(|it| (it.body, it.subject)).unzip();
        Ok(Motd {
            body,
            subject: subject.flatten(),
            since,
        })
    }
}

/// Delete a host's message of the day, if it has one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteMotd {
    /// The name of the host.
    host: String,
    /// Use the welcome message instead, which only new accounts get.
    #[serde(default)]
    welcome: bool,
}

impl Operation for DeleteMotd {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("delete_motd", "done", ADMINS)
        .host_field("host")
        .command("motd", "delete")
        .message("login message of {host} deleted");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let records = cx.accounts.host_records(cx.host(&self.host)?.domain());
        records.set_message(kind(self.welcome), None).await?;
        Ok(reload(cx).await)
    }
}

/// Makes a node read the messages from the store again.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReloadMessages;

impl NodeQuery for ReloadMessages {
    type Row = ();
    const NAME: &'static str = "reload_messages";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<()> {
        node.login_messages.invalidate_cache();
        Vec::new()
    }
}

async fn reload(cx: &OperationContext<'_>) -> Done {
    // A node that is not reached notices the change when its cache expires.
    drop(cx.on_all_nodes(ReloadMessages).await);
    Done {}
}

fn kind(is_welcome: bool) -> HostMessageKind {
    if is_welcome {
        HostMessageKind::Welcome
    } else {
        HostMessageKind::Motd
    }
}
