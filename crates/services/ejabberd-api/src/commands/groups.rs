//! Commands for shared roster groups.

use super::prelude::*;

/// The user who stands for all accounts of a host.
const EVERYONE: &str = "@all@";
/// Joins the names of groups: a backslash and an `n`, not a newline.
const SEPARATOR: &str = "\\n";

pub(super) async fn srg_create(call: &Call) -> CommandResult<Reply> {
    let (group, sees) = (
        call.arguments.text("group")?,
        call.arguments.list("display", SEPARATOR)?,
    );
    let request = json!({
        "host": call.arguments.text("host")?,
        "group": group,
        "label": call.arguments.optional("label")?,
        "description": call.arguments.text("description")?,
        "sees": sees,
        "hidden": true,
    });
    let created = call.perform("set_group", request).await;
    Ok(Reply::Code(
        created.unless(&[ErrorCode::InvalidField])?.is_some(),
    ))
}

pub(super) async fn srg_delete(call: &Call) -> CommandResult<Reply> {
    call.perform("delete_group", named_group(call)?)
        .await
        .unless(&[ErrorCode::NotFound])?;
    Ok(Reply::DONE)
}

pub(super) async fn srg_list(call: &Call) -> CommandResult<Reply> {
    Ok(groups(call.arguments.text("host")?).column("group"))
}

pub(super) async fn srg_get_info(call: &Call) -> CommandResult<Reply> {
    let Some(group) = find(call, call.arguments.text("host")?).await? else {
        return Ok(Reply::Json(json!([])));
    };
    let sees = group.texts("sees").join(SEPARATOR);
    let mut info = vec![
        ("label", group.text("label")),
        ("displayed_groups", &sees),
        ("description", group.text("description")),
    ];
    info.extend((group.text("source") == "everyone").then_some(("all_users", "true")));
    let item = |(key, value)| json!({ "key": key, "value": value });
    Ok(Reply::Json(info.into_iter().map(item).collect()))
}

pub(super) async fn srg_get_members(call: &Call) -> CommandResult<Reply> {
    Ok(
        Pages::new("list_group_members", "members", named_group(call)?)
            .empty_if(&[ErrorCode::NotFound])
            .column("jid"),
    )
}

pub(super) async fn srg_user_add(call: &Call) -> CommandResult<Reply> {
    Ok(Reply::Code(set_member(call, true).await?))
}

pub(super) async fn srg_user_del(call: &Call) -> CommandResult<Reply> {
    Ok(Reply::Code(set_member(call, false).await?))
}

/// Returns false if the group or the account does not exist.
async fn set_member(call: &Call, is_member: bool) -> CommandResult<bool> {
    let (host, name) = (
        call.arguments.text("grouphost")?,
        call.arguments.text("group")?,
    );
    if call.arguments.text("user")? != EVERYONE {
        let operation = if is_member {
            "add_group_members"
        } else {
            "remove_group_members"
        };
        let request = json!({ "host": host, "group": name, "members": [call.arguments.user()?] });
        let changed = call.perform(operation, request).await;
        return Ok(changed
            .unless(&[ErrorCode::NotFound, ErrorCode::AccountNotFound])?
            .is_some());
    }
    call.require("set_group").await?;
    let Some(group) = find(call, host).await? else {
        return Ok(false);
    };
    let request = json!({
        "host": host,
        "group": name,
        "label": group.text("label"),
        "description": group.text("description"),
        "sees": group.field("sees"),
        "hidden": true,
        "everyone": is_member,
    });
    call.perform("set_group", request).await.map(|_| true)
}

fn named_group(call: &Call) -> CommandResult<Value> {
    Ok(json!({ "host": call.arguments.text("host")?, "group": call.arguments.text("group")? }))
}

fn groups(host: &str) -> Pages {
    Pages::new(
        "list_groups",
        "groups",
        json!({ "host": host, "limit": PAGE }),
    )
}

async fn find(call: &Call, host: &str) -> CommandResult<Option<Value>> {
    let (name, mut pages) = (call.arguments.text("group")?, groups(host));
    while let Some(rows) = pages.next(call).await? {
        if let Some(group) = rows.into_iter().find(|it| it.text("group") == name) {
            return Ok(Some(group));
        }
    }
    Ok(None)
}
