//! Commands for login tokens.

use rookery_admin::access::TOKEN_PREFIX;

use super::prelude::*;

/// The scope of a token with which a client logs in.
const LOGIN: &str = "sasl_auth";

pub(super) async fn oauth_issue_token(call: &Call) -> CommandResult<Reply> {
    if !call.arguments.list("scopes", ";")?.contains(&LOGIN) {
        return Err(invalid(
            "scopes",
            "must have sasl_auth; a token for this API comes from `rookery token create`",
        ));
    }
    let seconds = call.arguments.number("ttl")?.min(u32::MAX.into());
    let request = json!({ "jid": call.arguments.user()?, "seconds": seconds });
    let created = call.perform("create_login_token", request).await?;
    Ok(Reply::Json(json!({
        "token": created.text("token"),
        "scopes": if call.version == 0 { json!(LOGIN) } else { json!([LOGIN]) },
        "expires_in": format!("{seconds} seconds"),
    })))
}

pub(super) async fn oauth_revoke_token(call: &Call) -> CommandResult<Reply> {
    let token = call.arguments.text("token")?;
    if token.starts_with(TOKEN_PREFIX) {
        return Err(invalid(
            "token",
            "is for this API; revoke it with `rookery token revoke`",
        ));
    }
    let request = json!({ "token": token });
    let revoked = call.perform("revoke_login_token", request).await;
    revoked.unless(&[ErrorCode::NotFound])?;
    Ok(Reply::Json("".into()))
}
