//! Commands for the status and the counts of the server. A token for one host gets the counts of that host.

use super::prelude::*;

pub(super) async fn status(call: &Call) -> CommandResult<Reply> {
    call.perform("list_hosts", json!({})).await?;
    let node = call.operations.node_id().unwrap_or_default();
    // The library xmpp-backends reads ejabberd's release from this sentence.
    let release = match call.version {
        0 => "23.01",
        1 => "24.02",
        2 => "24.06",
        _ => "24.12",
    };
    let version = env!("CARGO_PKG_VERSION");
    Ok(Reply::Json(format!("The node rookery@{node} is started. Status: started\nejabberd {release}-rookery-{version} is running in that node").into()))
}

pub(super) async fn registered_vhosts(call: &Call) -> CommandResult<Reply> {
    let answer = call.perform("list_hosts", json!({})).await?;
    Ok(Reply::Json(answer.field("hosts").clone()))
}

pub(super) async fn connected_users_number(call: &Call) -> CommandResult<Reply> {
    Ok(Reply::Named(
        "num_sessions",
        count_sessions(call, None).await?.into(),
    ))
}

pub(super) async fn stats(call: &Call) -> CommandResult<Reply> {
    let node = call.operations.node_id();
    let value = match call.arguments.text("name")? {
        "registeredusers" => count_accounts(call, None).await?,
        "onlineusers" => count_sessions(call, None).await?,
        // COMPAT: the library ejabberdapi always asks for Erlang's processes. Sessions are the nearest measure.
        "onlineusersnode" | "processes" => count_sessions(call, node).await?,
        "uptimeseconds" => node_reports(call, node)
            .await?
            .first()
            .map_or(0, |it| call.seconds_since(it.text("started"))),
        _ => {
            return Err(invalid(
                "name",
                "must be registeredusers, onlineusers, onlineusersnode, processes or uptimeseconds",
            ));
        }
    };
    Ok(Reply::Named("stat", value.into()))
}

pub(super) async fn stats_host(call: &Call) -> CommandResult<Reply> {
    let host = Some(call.arguments.text("host")?);
    super::accounts::check_host(call).await?;
    let value = match call.arguments.text("name")? {
        "registeredusers" => count_accounts(call, host).await?,
        "onlineusers" => count_listed_sessions(call, host, None).await?,
        _ => return Err(invalid("name", "must be registeredusers or onlineusers")),
    };
    Ok(Reply::Named("stat", value.into()))
}

async fn count_accounts(call: &Call, only: Option<&str>) -> CommandResult<i64> {
    let mut total = 0;
    for host in call
        .perform("list_hosts", json!({ "host": only }))
        .await?
        .rows("hosts")
    {
        let usage = call
            .perform("show_host_usage", json!({ "host": host }))
            .await?;
        total += usage.number("accounts");
    }
    Ok(total)
}

async fn count_sessions(call: &Call, node: Option<u64>) -> CommandResult<i64> {
    if call.caller.host.is_none() {
        let reports = node_reports(call, node).await?;
        return Ok(reports.iter().map(|it| it.number("sessions")).sum());
    }
    count_listed_sessions(call, None, node).await
}

async fn count_listed_sessions(
    call: &Call,
    host: Option<&str>,
    node: Option<u64>,
) -> CommandResult<i64> {
    let mut pages = Pages::new(
        "list_sessions",
        "sessions",
        json!({ "jid": host, "node": node, "limit": PAGE }),
    );
    let mut total = 0;
    while let Some(rows) = pages.next(call).await? {
        total += rows.len();
    }
    Ok(i64::try_from(total).unwrap_or(i64::MAX))
}

async fn node_reports(call: &Call, only: Option<u64>) -> CommandResult<Vec<Value>> {
    let mut reports = call
        .perform("node_health", json!({}))
        .await?
        .rows("nodes")
        .to_vec();
    reports.retain(|it| only.is_none_or(|node| it.field("node") == node));
    Ok(reports)
}
