//! Commands for rosters.

use std::collections::HashSet;

use super::prelude::*;

pub(super) async fn get_roster(call: &Call) -> CommandResult<Reply> {
    let request = json!({ "jid": call.arguments.user()?, "as_client": true, "limit": PAGE });
    Ok(Pages::new("list_contacts", "contacts", request)
        .empty_if(NO_ACCOUNT)
        .reply(items))
}

/// Version 0 has the form of ejabberd before 23.10, with an item for each group.
fn items(call: &Call, contact: &Value) -> Vec<Value> {
    let [jid, nick, state] = ["contact", "name", "subscription"].map(|it| contact.text(it));
    let ask = if contact.rows("pending").is_empty() {
        "undefined"
    } else {
        "subscribe"
    };
    let mut groups = contact.texts("groups");
    if call.version > 0 {
        return vec![
            json!({ "jid": jid, "nick": nick, "subscription": state, "pending": ask, "groups": groups }),
        ];
    }
    if groups.is_empty() {
        groups.push("");
    }
    let item = |group| json!({ "jid": jid, "nick": nick, "subscription": state, "ask": ask, "group": group });
    groups.into_iter().map(item).collect()
}

pub(super) async fn add_rosteritem(call: &Call) -> CommandResult<Reply> {
    let (mut groups, mut seen) = (call.arguments.list("groups", ";")?, HashSet::new());
    groups.retain(|it| seen.insert(*it));
    let request = json!({
        "jid": call.arguments.address("localuser", "localhost")?,
        "contact": call.arguments.user_or_domain()?,
        "name": call.arguments.text("nick")?,
        "groups": groups,
        "subscription": call.arguments.text("subs")?,
    });
    let added = call.perform("set_contact", request).await;
    Ok(Reply::Code(added.unless(NO_ACCOUNT)?.is_some()))
}

pub(super) async fn delete_rosteritem(call: &Call) -> CommandResult<Reply> {
    let jid = call.arguments.address("localuser", "localhost")?;
    let request = json!({ "jid": jid, "contact": call.arguments.user_or_domain()? });
    match call
        .perform("remove_contact", request)
        .await
        .unless(NO_ACCOUNT)
    {
        Err(error) if error.condition.as_deref() != Some("item-not-found") => Err(error),
        Ok(None) => call.check_host_of(&jid).await.map(|()| Reply::DONE),
        _ => Ok(Reply::DONE),
    }
}
