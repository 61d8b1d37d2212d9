//! Finds what a host owns in the store, whether or not it is served.

use rookery_stanza::BareJid;
use rookery_storage::StoredEntityKind;

use super::prelude::*;
use crate::access::TokenEntry;

/// The domain of a host's own service. `None` if the configuration names that domain, so that hosts share it.
fn service(cx: &OperationContext<'_>, prefix: &str, host: &str) -> AdminResult<Option<String>> {
    let domain = format!("{prefix}.{host}");
    Ok((!cx.host_control()?.is_reserved(&domain)).then_some(domain))
}

/// The domain of a host's own rooms.
pub(super) fn room_domain(cx: &OperationContext<'_>, host: &str) -> AdminResult<Option<String>> {
    Ok(service(cx, "conference", host)?.filter(|it| !cx.is_host(it)))
}

/// Lists up to `limit` accounts of a host, after the localpart `after`.
pub(super) async fn accounts(
    cx: &OperationContext<'_>,
    host: &str,
    after: &str,
    limit: usize,
) -> AdminResult<Vec<BareJid>> {
    entities(cx, host, after, limit, |it| it.credentials().is_some()).await
}

/// Lists up to `limit` rooms of a host, after the localpart `after`.
pub(super) async fn rooms(
    cx: &OperationContext<'_>,
    host: &str,
    after: &str,
    limit: usize,
) -> AdminResult<Vec<BareJid>> {
    match room_domain(cx, host)? {
        Some(domain) => {
            entities(cx, &domain, after, limit, |it| {
                *it == StoredEntityKind::Room
            })
            .await
        }
        None => Ok(Vec::new()),
    }
}

/// Checks the kind of each entity, because a domain can have been a host at one time and a room service at another.
async fn entities(
    cx: &OperationContext<'_>,
    domain: &str,
    after: &str,
    limit: usize,
    is_wanted: fn(&StoredEntityKind) -> bool,
) -> AdminResult<Vec<BareJid>> {
    let (store, mut after, mut found) = (&cx.data.store, after.to_owned(), Vec::new());
    while found.is_empty() {
        let page = store.list_accounts(domain, Some(&after), limit).await?;
        let Some(last) = page.last() else { break };
        last.local().unwrap_or_default().clone_into(&mut after);
        for address in page {
            if store
                .entity(&address)
                .await?
                .as_ref()
                .is_some_and(is_wanted)
            {
                found.push(address);
            }
        }
    }
    Ok(found)
}

/// The host's pubsub service, if the store has it.
pub(super) async fn pubsub(cx: &OperationContext<'_>, host: &str) -> AdminResult<Option<BareJid>> {
    let Some(address) = service(cx, "pubsub", host)?.map(|it| BareJid::from_prepared(&it)) else {
        return Ok(None);
    };
    let kind = cx.data.store.entity(&address).await?;
    Ok((kind == Some(StoredEntityKind::PubSub)).then_some(address))
}

/// Whether the host's own address holds the records of a host, and not those of a service.
pub(super) async fn has_entity(cx: &OperationContext<'_>, host: &str) -> AdminResult<bool> {
    let kind = cx.data.store.entity(&BareJid::from_prepared(host)).await?;
    Ok(kind == Some(StoredEntityKind::Host))
}

pub(super) fn tokens(cx: &OperationContext<'_>, host: &str) -> AdminResult<Vec<TokenEntry>> {
    let mut tokens = cx.host_control()?.tokens();
    tokens.retain(|it| it.config.host.as_deref() == Some(host));
    Ok(tokens)
}

/// Names the kinds of data that outlive the removal of a host; `None` if it has none.
pub(super) async fn describe(cx: &OperationContext<'_>, host: &str) -> AdminResult<Option<String>> {
    let has_records =
        has_entity(cx, host).await? && !cx.accounts.host_records(host).is_empty().await?;
    let kinds = [
        (!accounts(cx, host, "", 1).await?.is_empty(), "accounts"),
        (!rooms(cx, host, "", 1).await?.is_empty(), "rooms"),
        (pubsub(cx, host).await?.is_some(), "a pubsub service"),
        (
            has_records,
            "records (such as groups, invitations, reports or used names)",
        ),
        (
            tokens(cx, host)?.iter().any(|it| it.creation.is_none()),
            "tokens in the configuration file",
        ),
    ];
    let names: Vec<_> = kinds
        .into_iter()
        .filter_map(|(is_there, name)| is_there.then_some(name))
        .collect();
    Ok((!names.is_empty()).then(|| names.join(", ")))
}

/// Like [`describe`], with the settings that stay if a host is taken out of the configuration file.
pub(super) async fn describe_all(
    cx: &OperationContext<'_>,
    host: &str,
) -> AdminResult<Option<String>> {
    let mut names = Vec::from_iter(describe(cx, host).await?);
    if tokens(cx, host)?.iter().any(|it| it.creation.is_some()) {
        names.push("stored tokens".to_owned());
    }
    let policy = cx.host_control()?.policy(host);
    if policy.is_suspended || policy.webhook.is_some() || !policy.quotas.is_empty() {
        names.push("a suspension, quota or webhook".to_owned());
    }
    Ok((!names.is_empty()).then(|| names.join(", ")))
}

/// Finds a domain of a new host that has served another purpose: the host's own as a service, or a service's as a host.
pub(super) async fn repurposed_domain(
    cx: &OperationContext<'_>,
    host: &str,
) -> AdminResult<Option<String>> {
    let services = [room_domain(cx, host)?, service(cx, "pubsub", host)?];
    let services = services.into_iter().flatten().filter(|it| !cx.is_host(it));
    let store = &cx.data.store;
    for domain in services.chain([host.to_owned()]) {
        let first = store.list_accounts(&domain, Some(""), 1).await?;
        for address in first.into_iter().chain([BareJid::from_prepared(&domain)]) {
            let is_foreign = match store.entity(&address).await? {
                None | Some(StoredEntityKind::Host) => false,
                Some(StoredEntityKind::Account(_)) => domain != host,
                Some(_) => domain == host,
            };
            if is_foreign {
                return Ok(Some(domain));
            }
        }
    }
    Ok(None)
}

/// Warns of entries in `admin.accounts`, which no operation can remove.
pub(super) fn administrators_warning(cx: &OperationContext<'_>, host: &str) -> Option<String> {
    let is_named = cx.admin_accounts.get().iter().any(|it| it.domain() == host);
    is_named.then(|| format!("admin.accounts in the configuration names administrators at {host}"))
}
