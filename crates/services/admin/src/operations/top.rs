//! Ranks the senders of all nodes by the load that they cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rookery_delivery::{RankingKind, TRAFFIC_MINUTES, TrafficMeter};

use super::prelude::*;
use crate::values::DomainName;

/// Each node reports this many times the requested rows, so that a sender on several nodes adds up.
const ROWS_PER_NODE: usize = 5;

/// Rank accounts, rooms, hosts, client addresses and remote domains by their traffic in the last minutes.
///
/// Each node counts in memory, and forgets the lightest senders when it has thousands. So a small count may be too low.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Top {
    /// Only the traffic of this host and its services.
    host: Option<DomainName>,
    /// The order: `stanzas` (default), `bytes`, `deliveries` or `errors`.
    #[serde(default)]
    by: Measure,
    /// The number of whole minutes to count besides the current one, up to 10.
    #[serde(default)]
    minutes: Bounded<TRAFFIC_MINUTES, 5>,
    /// The number of rows of each kind, up to 100.
    #[serde(default)]
    limit: Bounded<100, 10>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum Measure {
    #[default]
    Stanzas,
    Bytes,
    Deliveries,
    Errors,
}

/// The heaviest senders of each kind.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct TopSenders {
    /// The start of the period.
    since: Timestamp,
    accounts: Vec<TopSender>,
    rooms: Vec<TopSender>,
    hosts: Vec<TopSender>,
    /// The IPv4 addresses and IPv6 /64 networks of clients.
    addresses: Vec<TopSender>,
    /// Remote servers and components.
    domains: Vec<TopSender>,
    /// The nodes that did not answer, whose traffic is missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct TopSender {
    name: String,
    /// The stanzas that it has sent. For a room, those that it has received.
    stanzas: u64,
    bytes: u64,
    /// The recipients of its one-to-one messages, broadcasts and stanzas to rooms.
    deliveries: u64,
    /// The error replies that it has got, and failed logins.
    errors: u64,
}

/// The part of [`Top`] that runs on each node.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeTop {
    /// `None` stands for all.
    domains: Option<Vec<String>>,
    by: Measure,
    minutes: u32,
    limit: usize,
}

impl Operation for Top {
    type Answer = TopSenders;
    const SPEC: OperationSpec = OperationSpec::read("top", "top", VIEWERS)
        .host_field("host")
        .command("top", "");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<TopSenders> {
        let (by, limit) = (self.by, self.limit.0 as usize);
        let host = self.host.map(|it| cx.host(&it.0)).transpose()?;
        let query = NodeTop {
            domains: host.map(|host| {
                let mut domains = cx.all_domains.to_vec();
                domains.retain(|it| cx.is_of_host(it, host.as_str()));
                domains
            }),
            by,
            minutes: self.minutes.0,
            limit: limit * ROWS_PER_NODE,
        };
        let NodeRows {
            rows,
            missing_nodes,
        } = cx.on_all_nodes(query).await?;
        let merge = |list: fn(&TopSenders) -> &[TopSender]| {
            let mut totals = BTreeMap::<&str, TopSender>::new();
            for row in rows.iter().flat_map(list) {
                let total = totals.entry(&row.name).or_default();
                total.name.clone_from(&row.name);
                total.stanzas += row.stanzas;
                total.bytes += row.bytes;
                total.deliveries += row.deliveries;
                total.errors += row.errors;
            }
            by.rank(totals.into_values().collect(), limit)
        };
        Ok(TopSenders {
            since: rows
                .iter()
                .map(|it| it.since)
                .min()
                .unwrap_or(Timestamp(cx.now())),
            accounts: merge(|it| &it.accounts),
            rooms: merge(|it| &it.rooms),
            hosts: merge(|it| &it.hosts),
            addresses: merge(|it| &it.addresses),
            domains: merge(|it| &it.domains),
            missing_nodes,
        })
    }
}

impl NodeQuery for NodeTop {
    type Row = TopSenders;
    const NAME: &'static str = "top";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<TopSenders> {
        let is_wanted = |domain: &str| {
            self.domains
                .as_ref()
                .is_none_or(|all| all.iter().any(|it| it == domain))
        };
        let (totals, since) = TrafficMeter::of(&node.metrics).read(self.minutes, is_wanted);
        let list = |kind| {
            let own = totals.iter().filter(|((it, _), _)| *it == kind);
            let rows = own.map(|((_, name), usage)| TopSender {
                name: name.clone(),
                stanzas: usage.stanzas,
                bytes: usage.bytes,
                deliveries: usage.deliveries,
                errors: usage.errors,
            });
            self.by.rank(rows.collect(), self.limit)
        };
        vec![TopSenders {
            since: Timestamp::rounded(since.max(node.started)),
            accounts: list(RankingKind::Account),
            rooms: list(RankingKind::Room),
            hosts: list(RankingKind::Host),
            addresses: list(RankingKind::Address),
            domains: list(RankingKind::Domain),
            missing_nodes: Vec::new(),
        }]
    }
}

impl Measure {
    fn rank(self, mut rows: Vec<TopSender>, limit: usize) -> Vec<TopSender> {
        rows.sort_by_key(|it| {
            let count = match self {
                Self::Stanzas => it.stanzas,
                Self::Bytes => it.bytes,
                Self::Deliveries => it.deliveries,
                Self::Errors => it.errors,
            };
            Reverse((count, it.stanzas, it.errors))
        });
        rows.truncate(limit);
        rows
    }
}
