//! Commands for sessions and their presence.

use std::net::SocketAddr;

use rookery_stanza::date;

use super::prelude::*;

fn sessions(jid: Option<String>, presence: bool) -> Pages {
    Pages::new(
        "list_sessions",
        "sessions",
        json!({ "jid": jid, "presence": presence, "limit": PAGE }),
    )
}

/// Whether an account or a full JID has a session.
pub(super) async fn is_online(call: &Call, jid: String) -> CommandResult<bool> {
    let rows = sessions(Some(jid), false).next(call).await?;
    Ok(rows.is_some_and(|it| !it.is_empty()))
}

pub(super) async fn connected_users(_: &Call) -> CommandResult<Reply> {
    Ok(sessions(None, false).column("jid"))
}

pub(super) async fn connected_users_info(_: &Call) -> CommandResult<Reply> {
    Ok(sessions(None, true).reply(|call, it| [describe(call, it)]))
}

pub(super) async fn user_sessions_info(call: &Call) -> CommandResult<Reply> {
    Ok(
        sessions(Some(call.arguments.user()?), true).reply(|call, it| {
            let mut info = describe(call, it);
            info.as_object_mut()?.shift_remove("jid");
            Some(info)
        }),
    )
}

pub(super) async fn user_resources(call: &Call) -> CommandResult<Reply> {
    Ok(sessions(Some(call.arguments.user()?), false).reply(|_, it| [resource(it).into()]))
}

pub(super) async fn get_presence(call: &Call) -> CommandResult<Reply> {
    let user = call.arguments.user()?;
    let all = sessions(Some(user.clone()), true)
        .next(call)
        .await?
        .unwrap_or_default();
    let best = all
        .iter()
        .max_by_key(|it| priority(it))
        .unwrap_or(&Value::Null);
    Ok(Reply::Json(json!({
        "jid": best.field("jid").as_str().unwrap_or(&user),
        "show": show(best),
        "status": best.field("presence").text("status"),
    })))
}

pub(super) async fn set_presence(call: &Call) -> CommandResult<Reply> {
    let show = match (call.arguments.text("type")?, call.arguments.text("show")?) {
        ("available", "" | "undefined" | "online") => "available",
        ("available", show) => show,
        ("unavailable", _) => "unavailable",
        _ => return Err(invalid("type", "must be available or unavailable")),
    };
    let request = json!({
        "jid": call.arguments.session()?.as_str(),
        "show": show,
        "status": call.arguments.optional("status")?,
        "priority": call.arguments.number("priority")?,
    });
    (call.perform("set_presence", request).await)
        .reword(ErrorCode::NotFound, "User session not found")?;
    Ok(Reply::DONE)
}

pub(super) async fn get_last(call: &Call) -> CommandResult<Reply> {
    let jid = call.arguments.user()?;
    // Libraries do not parse milliseconds.
    let now = date::format(call.now() / 1000 * 1000);
    let reply = |time: &str, status: &str| {
        let time = if time.is_empty() { &now } else { time };
        Ok(Reply::Json(json!({ "timestamp": time, "status": status })))
    };
    if is_online(call, jid.clone()).await? {
        return reply(&now, "ONLINE");
    }
    let last = call
        .perform("show_last_logout", json!({ "jid": jid }))
        .await;
    match last.unless(NO_ACCOUNT)? {
        None => reply(&now, "NOT FOUND"),
        Some(last) if last.field("last_logout").is_null() => {
            let user = call.perform("show_user", json!({ "jid": jid })).await?;
            reply(user.text("created"), "Registered but didn't login")
        }
        Some(last) => reply(last.text("last_logout"), last.text("status")),
    }
}

pub(super) async fn kick_user(call: &Call) -> CommandResult<Reply> {
    let count = call
        .perform("disconnect", json!({ "jid": call.arguments.user()? }))
        .await?
        .number("sessions");
    Ok(if call.version < 2 {
        Reply::Named("num_resources", count.into())
    } else {
        Reply::Json(format!("Kicked sessions: {count}").into())
    })
}

pub(super) async fn kick_session(call: &Call) -> CommandResult<Reply> {
    call.perform(
        "disconnect",
        json!({ "jid": call.arguments.session()?.as_str(), "reason": call.arguments.optional("reason")?.map(|it| format!("{it:.120}")) }),
    )
    .await?;
    Ok(Reply::DONE)
}

fn describe(call: &Call, session: &Value) -> Value {
    let address = session.text("address").parse::<SocketAddr>().ok();
    let connection = match session.text("transport") {
        "websocket" => "websocket",
        "bosh" => "http_bind",
        _ => "c2s_tls",
    };
    json!({
        "jid": session.text("jid"),
        "connection": connection,
        "ip": address.map(|it| it.ip().to_string()).unwrap_or_default(),
        "port": address.map_or(0, |it| it.port()),
        "priority": priority(session).unwrap_or(-1),
        "node": format!("rookery@{}", session.number("node")),
        "uptime": call.seconds_since(session.text("since")),
        "status": show(session),
        "resource": resource(session),
        "statustext": session.field("presence").text("status"),
    })
}

fn resource(session: &Value) -> &str {
    session.text("jid").split_once('/').map_or("", |it| it.1)
}

fn priority(session: &Value) -> Option<i64> {
    session.field("presence").field("priority").as_i64()
}

fn show(session: &Value) -> &str {
    session
        .field("presence")
        .field("show")
        .as_str()
        .unwrap_or("unavailable")
}
