//! Lists and deletes the nodes of a pubsub service or of an account (XEP-0060, XEP-0163).

use std::time::Duration;

use rookery_pubsub::{NODES, OWNER, PubsubNode};
use rookery_stanza::{BareJid, IqType, Stanza};
use rookery_storage::StoredEntityKind;
use rookery_storage::record::VersionedRecord as _;
use rookery_xml::Element;
use tokio::time::{sleep, timeout};

use super::prelude::*;
use crate::error::ErrorCode;

/// How often the store is read to see whether the service has deleted a node.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(20);

/// A page of pubsub nodes.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct PubsubNodes {
    nodes: Vec<PubsubNodeSummary>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A pubsub node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct PubsubNodeSummary {
    node: String,
    title: String,
    owners: Vec<String>,
    /// The number of explicit subscriptions.
    subscriptions: usize,
}

/// List pubsub nodes in order, including those that users cannot discover.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListPubsubNodes {
    /// The domain of a pubsub service, or the JID of an account for its PEP nodes.
    jid: BareAddress,
    /// Start after this node.
    after: Option<String>,
    /// The maximum number of nodes.
    #[serde(default)]
    limit: PageLimit,
}

impl Operation for ListPubsubNodes {
    type Answer = PubsubNodes;
    const SPEC: OperationSpec = OperationSpec::read("list_pubsub_nodes", "pubsub_nodes", SUPPORT)
        .host_field("jid")
        .command("pubsub", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<PubsubNodes> {
        let jid = self.jid.0;
        check_has_nodes(cx, &jid).await?;
        let mut records = cx.data.store.read_data(&jid, NODES, None).await?;
        records.retain(|it| Some(&it.name) > self.after.as_ref());
        let next = cut_page(&mut records, self.limit.count(), |it| it.name.clone());
        let nodes = records.into_iter().map(|record| {
            let node = PubsubNode::from_record(&record.value)?;
            Ok(PubsubNodeSummary {
                node: record.name,
                title: node.configuration.title().to_owned(),
                owners: node.owners().map(ToString::to_string).collect(),
                subscriptions: node.subscription_count(),
            })
        });
        Ok(PubsubNodes {
            nodes: nodes.collect::<AdminResult<_>>()?,
            next,
        })
    }
}

/// Delete a pubsub node with its items, and notify its subscribers.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeletePubsubNode {
    /// The domain of a pubsub service, or the JID of an account for its PEP nodes.
    jid: BareAddress,
    /// The name of the node.
    node: String,
}

impl Operation for DeletePubsubNode {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("delete_pubsub_node", "done", SUPPORT)
        .host_field("jid")
        .command("pubsub", "delete")
        .message("{node} deleted");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let (jid, router) = (self.jid.0, cx.router()?);
        check_has_nodes(cx, &jid).await?;
        let stored = || cx.data.store.read_data(&jid, NODES, Some(&self.node));
        if stored().await?.is_empty() {
            return Err(ErrorCode::NotFound.refuse("there is no such pubsub node"));
        }
        // XEP-0060 §8.4
        let delete = Element::new("delete", OWNER).with_attribute("node", self.node.clone());
        let payload = Element::new("pubsub", OWNER).with_child(delete);
        if jid.local().is_some() {
            cx.ask_as(&jid, IqType::Set, payload).await?;
            return Ok(Done {});
        }
        if !cx.pubsub_domains.contains(jid.as_str()) {
            return Err(ErrorCode::HostNotFound.refuse(format!(
                "{jid} is no longer served: add its host again, or erase the host"
            )));
        }
        // A service's own JID owns all of its nodes. The response goes to the service, which ignores it.
        let request = Stanza::iq(IqType::Set, "operator").with_payload(payload);
        let deleted = async {
            router
                .send(vec![request.with_from(jid.to_jid()).with_to(jid.to_jid())])
                .await;
            while !stored().await?.is_empty() {
                sleep(POLL_INTERVAL).await;
            }
            Ok(Done {})
        };
        timeout(TIMEOUT, deleted).await.map_err(|_| {
            AdminError::failed("the service did not delete the node in time; it may still do so")
        })?
    }
}

/// Fails unless the address is an account or a pubsub service, which may be that of a removed host.
pub(super) async fn check_has_nodes(cx: &OperationContext<'_>, jid: &BareJid) -> AdminResult<()> {
    if jid.local().is_some() {
        return cx.check_account(jid).await;
    }
    let is_service = cx.pubsub_domains.contains(jid.as_str())
        || cx.data.store.entity(jid).await? == Some(StoredEntityKind::PubSub);
    is_service
        .then_some(())
        .ok_or_else(|| ErrorCode::NotFound.refuse(format!("{jid} is not a pubsub service")))
}
