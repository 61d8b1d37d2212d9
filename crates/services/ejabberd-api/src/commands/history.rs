//! Commands for archives.

use super::prelude::*;

/// The length of a room's history on ejabberd.
const ROOM_HISTORY: usize = 20;
/// The history is taken from this many archived messages. Most may be markers.
const SCANNED: usize = 1000;

pub(super) async fn remove_mam_for_user(call: &Call) -> CommandResult<Reply> {
    clear(call, None).await
}

pub(super) async fn remove_mam_for_user_with_peer(call: &Call) -> CommandResult<Reply> {
    clear(call, Some(call.arguments.jid("with")?.bare_str())).await
}

async fn clear(call: &Call, peer: Option<&str>) -> CommandResult<Reply> {
    let jid = call.arguments.user()?;
    let cleared = call
        .perform("clear_history", json!({ "jid": jid, "peer": peer }))
        .await;
    // Backends also call it after `unregister`.
    if cleared.unless(&[ErrorCode::AccountNotFound])?.is_none() {
        call.check_host_of(&jid).await?;
    }
    Ok(Reply::Json("MAM archive removed".into()))
}

pub(super) async fn get_room_history(call: &Call) -> CommandResult<Reply> {
    let request = json!({ "jid": call.arguments.room()?, "newest": true, "limit": SCANNED });
    let page = call.perform("list_messages", request).await;
    let page = page.reword(ErrorCode::RoomNotFound, "The room does not exist.")?;
    let is_said = |it: &&Value| it.text("kind") == "message" || it["body"].is_string();
    let said: Vec<_> = page.rows("messages").iter().filter(is_said).collect();
    let last = said.iter().skip(said.len().saturating_sub(ROOM_HISTORY));
    let entry = |it: &&Value| json!({ "timestamp": it.text("time"), "message": it.text("xml") });
    Ok(Reply::Json(last.map(entry).collect()))
}
