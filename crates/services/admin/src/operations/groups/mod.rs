//! Changes shared groups, whose members get each other as contacts.

mod listing;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_auth::groups::{Groups, MAX_MEMBERS, MAX_NAME_BYTES, is_valid_name};
use rookery_stanza::BareJid;

use super::hosts::{HostChanged, pending_warning};
use super::prelude::*;
use super::user_details::CONCURRENT_READS;
use crate::error::ErrorCode;
pub(super) use listing::{ListGroupMembers, ListGroups};

/// Create a shared group, or replace its settings. Its members stay.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetGroup {
    /// The name of the host.
    host: String,
    /// The name of the group.
    group: String,
    /// The roster group in which clients show the members. The default is the name.
    label: Option<String>,
    /// A note for administrators.
    description: Option<String>,
    /// Further groups whose members this group's members get as contacts.
    #[serde(default)]
    sees: Vec<String>,
    /// The members do not see each other.
    #[serde(default)]
    hidden: bool,
    /// All accounts of the host are members.
    #[serde(default)]
    everyone: bool,
}

impl Operation for SetGroup {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("set_group", "done", ADMINS)
        .host_field("host")
        .command("group", "set")
        .message("group {group} stored");

    async fn run(mut self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let (host, name) = (cx.host(&self.host)?, &self.group);
        let label = self.label.unwrap_or_else(|| name.clone());
        check_text("group", name)?;
        check_text("label", &label)?;
        let description = self.description.unwrap_or_default();
        if !description.is_empty() {
            check_text("description", &description)?;
        }
        self.sees.extend((!self.hidden).then(|| name.clone()));
        if self.everyone && self.sees.contains(name) {
            let records = cx.accounts.host_records(host.domain());
            let everyone = records.everyone().await?;
            let members = records.list_everyone(&everyone, "", MAX_MEMBERS + 1);
            if members.await?.len() > MAX_MEMBERS {
                return Err(ErrorCode::LimitReached.refuse(format!(
                    "a group whose members see each other has at most {MAX_MEMBERS} members, and the host has more accounts; a hidden group has no limit"
                )));
            }
        }
        self.sees.sort();
        self.sees.dedup();
        edit(
            cx,
            &host,
            name,
            Box::new(|groups| {
                if self
                    .sees
                    .iter()
                    .any(|it| it != name && !groups.contains_key(it))
                {
                    return Err(AdminError::invalid(
                        "sees",
                        "must list existing groups of the host",
                    ));
                }
                let options = &mut groups.entry(name.clone()).or_default().options;
                (options.description, options.is_cut) = (description, false);
                (
                    options.label,
                    options.sees,
                    options.has_everyone,
                    options.is_from_directory,
                ) = (label, self.sees, self.everyone, false);
                Ok(())
            }),
        )
        .await
    }
}

/// Delete a shared group, and remove its members from the rosters.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteGroup {
    /// The name of the host.
    host: String,
    /// The name of the group.
    group: String,
}

impl Operation for DeleteGroup {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("delete_group", "done", ADMINS)
        .host_field("host")
        .command("group", "delete")
        .message("group {group} deleted");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        edit(
            cx,
            &cx.host(&self.host)?,
            &self.group,
            Box::new(|groups| {
                for other in groups.values_mut() {
                    other.options.sees.retain(|it| *it != self.group);
                }
                groups.remove(&self.group).map(drop).ok_or_else(unknown)
            }),
        )
        .await
    }
}

/// Add accounts of the host to a shared group.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AddGroupMembers {
    /// The name of the host.
    host: String,
    /// The name of the group.
    group: String,
    /// The accounts. The users of a directory need not have logged in yet.
    members: Vec<BareAddress>,
    /// Their display names, in the same order.
    #[serde(default)]
    names: Vec<String>,
}

impl Operation for AddGroupMembers {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("add_group_members", "done", SUPPORT)
        .host_field("host")
        .command("group", "add")
        .message("added to {group}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let host = &cx.host(&self.host)?;
        if self.members.len() > MAX_MEMBERS {
            return Err(AdminError::invalid(
                "members",
                format!("a group has at most {MAX_MEMBERS}"),
            ));
        }
        if ![0, self.members.len()].contains(&self.names.len()) {
            return Err(AdminError::invalid(
                "names",
                "must have one name for each member",
            ));
        }
        self.names
            .iter()
            .filter(|it| !it.is_empty())
            .try_for_each(|it| check_text("names", it))?;
        // A user who registers a free name would inherit its membership.
        let check = |BareAddress(member)| async move {
            let is_account = member.domain() == host.domain()
                && member.local().is_some()
                && (cx.accounts.directory_name(&member).is_some()
                    || cx.data.store.account_exists(&member).await?);
            is_account.then_some(()).ok_or_else(|| {
                ErrorCode::AccountNotFound.refuse_field(
                    "members",
                    format!("{member} is not the JID of an account of {host}"),
                )
            })
        };
        stream::iter(self.members.clone())
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_READS, check)
            .await?;
        edit(
            cx,
            host,
            &self.group,
            Box::new(|groups| {
                let (group, mut names) = (
                    groups.get_mut(&self.group).ok_or_else(unknown)?,
                    self.names.into_iter(),
                );
                for BareAddress(member) in self.members {
                    let stored = group.members.entry(member).or_default();
                    if let Some(name) = names.next() {
                        *stored = name;
                    }
                }
                Ok(())
            }),
        )
        .await
    }
}

/// Remove accounts from a shared group, if they are in it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveGroupMembers {
    /// The name of the host.
    host: String,
    /// The name of the group.
    group: String,
    /// The accounts.
    members: Vec<BareAddress>,
}

impl Operation for RemoveGroupMembers {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("remove_group_members", "done", SUPPORT)
        .host_field("host")
        .command("group", "remove")
        .message("no longer in {group}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let host = &cx.host(&self.host)?;
        if let Some(BareAddress(member)) = self
            .members
            .iter()
            .find(|it| it.0.domain() != host.domain())
        {
            let problem = format!("{member} is not the JID of an account of {host}");
            return Err(ErrorCode::AccountNotFound.refuse_field("members", problem));
        }
        edit(
            cx,
            host,
            &self.group,
            Box::new(|groups| {
                let group = groups.get_mut(&self.group).ok_or_else(unknown)?;
                if group.options.has_everyone {
                    return Err(AdminError::refused(
                        "this group has all accounts of the host",
                    ));
                }
                for BareAddress(member) in &self.members {
                    group.members.remove(member);
                }
                Ok(())
            }),
        )
        .await
    }
}

type Change<'a> = Box<dyn FnOnce(&mut Groups) -> AdminResult<()> + Send + 'a>;

/// Stores a change of the group `name`, and waits until all nodes have it.
async fn edit(
    cx: &OperationContext<'_>,
    host: &BareJid,
    name: &str,
    change: Change<'_>,
) -> AdminResult<HostChanged> {
    super::host_policy::check_not_erasing(cx, host.domain()).await?;
    let copies_groups = cx
        .accounts
        .directory(host)
        .is_ok_and(|it| it.is_some_and(|it| it.has_groups()));
    let checked = |groups: &mut Groups| {
        if copies_groups
            && groups
                .get(name)
                .is_some_and(|it| it.options.is_from_directory)
        {
            return Err(AdminError::refused(
                "this group comes from the directory; change it there",
            ));
        }
        change(groups)
    };
    let records = cx.accounts.host_records(host.domain());
    records.edit_groups(checked).await?;
    let pending = cx.accounts.notifier().reload_groups(host.domain()).await;
    let mut warnings = records.resolved_groups().await?.warnings();
    warnings.extend(pending.into_iter().map(pending_warning));
    Ok(HostChanged { warnings })
}

fn check_text(field: &str, text: &str) -> AdminResult<()> {
    is_valid_name(text).then_some(()).ok_or_else(|| {
        AdminError::invalid(
            field,
            format!("must be one line of 1 to {MAX_NAME_BYTES} bytes"),
        )
    })
}

fn unknown() -> AdminError {
    ErrorCode::NotFound.refuse("the host has no such group")
}
