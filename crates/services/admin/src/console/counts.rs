//! Counts the accounts, sessions and rooms of hosts.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::context::{CONCURRENT_READS, ConsoleContext};
use super::format;
use crate::node_queries::NodeQuery;
use crate::rooms::MAX_ROOMS_PER_PAGE;
use crate::services::{AdminServices, LocalNode};

/// A list of hosts counts the accounts and rooms of each up to this number, because counting reads their names.
const MAX_COUNTED: usize = 5000;

/// Counts a node's sessions at each of these hosts.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CountSessions(Vec<String>);

/// The counts of a host, as text. A lower bound ends in `+`, and a count that could not be read is `None`.
pub(super) struct HostCounts {
    pub(super) accounts: Option<String>,
    pub(super) sessions: Option<String>,
    pub(super) rooms: Option<String>,
}

impl NodeQuery for CountSessions {
    type Row = (String, usize);
    const NAME: &'static str = "count_sessions";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<Self::Row> {
        let counts: BTreeMap<_, _> = self
            .0
            .iter()
            .map(|it| (it.as_str(), Cell::new(0)))
            .collect();
        // Counting in the filter copies no session.
        node.sessions.list("", None, 1, |jid| {
            if let Some(count) = counts.get(jid.domain()) {
                count.set(count.get() + 1);
            }
            false
        });
        counts
            .into_iter()
            .map(|(host, count)| (host.to_owned(), count.get()))
            .collect()
    }
}

/// Counts for each host, or returns nothing if the user may not list accounts.
///
/// The hosts must come from the answer of an operation, which has checked that the user may see them.
pub(super) async fn of_hosts(cx: &ConsoleContext<'_>, hosts: Vec<String>) -> Vec<HostCounts> {
    if !cx.may("list_users") || hosts.is_empty() {
        return Vec::new();
    }
    let services = cx.services();
    let sessions = &sessions(services, &hosts).await;
    let counts = stream::iter(hosts).map(|host| async move {
        let accounts = services
            .accounts
            .list(&host, None, MAX_COUNTED + 1)
            .await
            .ok();
        HostCounts {
            accounts: accounts
                .map(|it| at_least(it.len().min(MAX_COUNTED), it.len() > MAX_COUNTED)),
            sessions: sessions.get(&host).cloned(),
            rooms: rooms(services, &host).await,
        }
    });
    counts.buffered(CONCURRENT_READS).collect().await
}

/// Counts the sessions of each host on all nodes.
pub(super) async fn sessions(
    services: &AdminServices,
    hosts: &[String],
) -> BTreeMap<String, String> {
    let Ok(all) = services.on_all_nodes(CountSessions(hosts.to_vec())).await else {
        return BTreeMap::new();
    };
    let count = |host: &String| {
        let own = all
            .rows
            .iter()
            .filter(|(it, _)| it == host)
            .map(|(_, count)| count);
        (
            host.clone(),
            at_least(own.sum(), !all.missing_nodes.is_empty()),
        )
    };
    hosts.iter().map(count).collect()
}

async fn rooms(services: &AdminServices, host: &str) -> Option<String> {
    let (rooms, mut count, mut after) = (services.rooms().ok()?, 0, None::<String>);
    while count <= MAX_COUNTED {
        let mut page = rooms.list(Some(host), after.as_deref()).await.ok()?;
        count += page.len();
        if page.len() < MAX_ROOMS_PER_PAGE {
            break;
        }
        after = page.pop();
    }
    Some(at_least(count.min(MAX_COUNTED), count > MAX_COUNTED))
}

fn at_least(count: usize, has_more: bool) -> String {
    format::grouped(count) + if has_more { "+" } else { "" }
}
