//! Commands for accounts, passwords and bans.

use super::prelude::*;
use super::random_text;
use crate::error::UNKNOWN_HOST;

pub(super) async fn register(call: &Call) -> CommandResult<Reply> {
    let password = call.arguments.text("password")?;
    let name = format!(
        "{}@{}",
        call.arguments.text("user")?,
        call.arguments.text("host")?
    );
    // The operation checks the name as given, because normalising it can hide forbidden characters.
    match call
        .perform("add_user", json!({ "jid": name, "password": password }))
        .await
    {
        Ok(_) => Ok(Reply::Json(
            format!("User {name} successfully registered").into(),
        )),
        Err(error) => Err(match error.cause() {
            Some(ErrorCode::AccountExists) => {
                CommandError::coded(409, 10090, format!("User {name} already registered"))
            }
            Some(ErrorCode::HostNotFound) => CommandError::coded(500, 10001, UNKNOWN_HOST),
            _ if error.status() == 400 => {
                CommandError::coded(500, 10001, format!("Can't register user {name}: {error}"))
            }
            _ => error,
        }),
    }
}

pub(super) async fn unregister(call: &Call) -> CommandResult<Reply> {
    let deleted = call
        .perform("delete_user", json!({ "jid": call.arguments.user()? }))
        .await;
    if deleted.unless(NO_ACCOUNT)?.is_none() {
        check_host(call).await?;
    }
    Ok(Reply::Json("".into()))
}

pub(super) async fn registered_users(call: &Call) -> CommandResult<Reply> {
    check_host(call).await?;
    let pages = Pages::new(
        "list_users",
        "users",
        json!({ "host": call.arguments.text("host")? }),
    );
    Ok(pages.reply(|_, jid| Some(jid.as_str()?.split_once('@')?.0.into())))
}

/// Fails unless the argument `host` is served.
pub(super) async fn check_host(call: &Call) -> CommandResult<()> {
    call.check_host_of(call.arguments.text("host")?).await
}

pub(super) async fn check_account(call: &Call) -> CommandResult<Reply> {
    let Some(jid) = call.arguments.user().unless(NO_ACCOUNT)? else {
        return Ok(Reply::Code(false));
    };
    let answer = call.perform("user_exists", json!({ "jid": jid })).await?;
    Ok(Reply::Code(answer.field("exists") == true))
}

pub(super) async fn check_password(call: &Call) -> CommandResult<Reply> {
    let Some(jid) = call.arguments.user().unless(NO_ACCOUNT)? else {
        return Ok(Reply::Code(false));
    };
    let request = json!({ "jid": jid, "password": call.arguments.text("password")? });
    let answer = call
        .perform("check_password", request)
        .await
        .unless(NO_ACCOUNT)?;
    Ok(Reply::Code(
        answer.is_some_and(|it| it.field("accepted") == true),
    ))
}

pub(super) async fn change_password(call: &Call) -> CommandResult<Reply> {
    let (jid, password) = (call.arguments.user()?, call.arguments.text("newpass")?);
    let request = json!({ "jid": jid, "password": password, "keep_sessions": true });
    let changed = call
        .perform("set_password", request)
        .await
        .reword(ErrorCode::InvalidPassword, "invalid_password");
    changed
        .unless(NO_ACCOUNT)?
        .ok_or_else(|| CommandError::plain(404, "unknown_user"))?;
    Ok(Reply::DONE)
}

pub(super) async fn ban_account(call: &Call) -> CommandResult<Reply> {
    let (jid, reason) = (call.arguments.user()?, call.arguments.optional("reason")?);
    if call.version < 2 {
        // Backends of these versions lift a ban with `change_password`.
        let request = json!({ "jid": jid, "password": random_text()? });
        let replaced = call
            .perform("set_password", request)
            .await
            .unless(NO_ACCOUNT);
        // A directory's account has no password here, and gets a real ban.
        if replaced.unless(&[ErrorCode::Refused])?.flatten().is_some() {
            return Ok(Reply::DONE);
        }
    }
    // The ban is stored again, because an earlier request may have failed before it ended the sessions.
    let is_repeated = call.version >= 2 && is_banned(call).await?;
    let banned = call
        .perform("ban_user", json!({ "jid": jid, "reason": reason }))
        .await;
    Ok(Reply::Code(
        banned.unless(NO_ACCOUNT)?.is_some() && !is_repeated,
    ))
}

pub(super) async fn unban_account(call: &Call) -> CommandResult<Reply> {
    let was_banned = is_banned(call).await?;
    call.perform("unban_user", json!({ "jid": call.arguments.user()? }))
        .await
        .unless(NO_ACCOUNT)?;
    Ok(Reply::Code(was_banned))
}

async fn is_banned(call: &Call) -> CommandResult<bool> {
    let user = call
        .perform("show_user", json!({ "jid": call.arguments.user()? }))
        .await;
    Ok(user
        .unless(NO_ACCOUNT)?
        .is_some_and(|it| !it.field("ban").is_null()))
}

pub(super) async fn get_offline_count(call: &Call) -> CommandResult<Reply> {
    let count = call
        .perform(
            "count_offline_messages",
            json!({ "jid": call.arguments.user()? }),
        )
        .await;
    let count = count.unless(NO_ACCOUNT)?.unwrap_or_default();
    Ok(Reply::Named("value", count.number("messages").into()))
}
