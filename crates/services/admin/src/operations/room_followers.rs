//! Lists the followers of a room, and changes its MUC/Sub subscriptions.

use std::collections::BTreeMap;

use super::prelude::*;
use super::users::MAX_USERS_PER_BATCH;
use crate::rooms::{Follower, NODE_PREFIX, NODES};

/// List a room's MUC/Sub subscribers, and the accounts that get push notifications for it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListRoomFollowers {
    /// The room's JID.
    jid: BareAddress,
    /// Start after this account.
    after: Option<String>,
    /// The maximum number of followers.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of a room's followers, in the order of their JIDs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FollowerPage {
    followers: Vec<Follower>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

impl Operation for ListRoomFollowers {
    type Answer = FollowerPage;
    const SPEC: OperationSpec = OperationSpec::read("list_room_followers", "followers", VIEWERS)
        .host_field("jid")
        .command("room", "followers");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<FollowerPage> {
        let mut followers = cx.rooms()?.followers(&self.jid.0).await?;
        followers.retain(|it| Some(&it.jid) > self.after.as_ref());
        followers.sort_by(|one, other| one.jid.cmp(&other.jid));
        let next = cut_page(&mut followers, self.limit.count(), |it| it.jid.clone());
        Ok(FollowerPage { followers, next })
    }
}

/// Subscribe accounts to a room (MUC/Sub), or replace their nicknames and events.
///
/// The room needs the option `allow_subscription`. If it refuses one account, none is subscribed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AddRoomSubscribers {
    /// The room's JID.
    jid: BareAddress,
    /// The accounts, at most 512. They need not exist yet.
    members: Vec<BareAddress>,
    /// Their nicknames, in the same order. By default their user names.
    #[serde(default)]
    nicks: Vec<String>,
    /// The MUC/Sub nodes: `messages` (the default), `subject`, `presence`, `participants`, `affiliations`, `subscribers`
    /// or `config`.
    events: Option<Vec<String>>,
    /// In a members-only room, give the accounts without an affiliation membership.
    #[serde(default)]
    admit: bool,
}

impl Operation for AddRoomSubscribers {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("add_room_subscribers", "done", SUPPORT)
        .host_field("jid")
        .command("room", "subscribe")
        .message("subscribed to {jid}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        if self.members.len() > MAX_USERS_PER_BATCH {
            return Err(AdminError::invalid(
                "members",
                format!("must have at most {MAX_USERS_PER_BATCH} accounts"),
            ));
        }
        if ![0, self.members.len()].contains(&self.nicks.len()) {
            return Err(AdminError::invalid(
                "nicks",
                "must have one nickname for each account",
            ));
        }
        let events = self.events.unwrap_or_else(|| vec!["messages".to_owned()]);
        if events.len() > NODES.len() || events.iter().any(|it| !NODES.contains(&it.as_str())) {
            return Err(AdminError::invalid(
                "events",
                format!("must be some of {}", NODES.join(", ")),
            ));
        }
        let (mut given, mut nicks) = (self.nicks.into_iter(), BTreeMap::new());
        for BareAddress(account) in self.members {
            cx.check_host(account.as_str())?;
            if cx.rooms()?.serves(account.domain()) {
                return Err(AdminError::invalid("members", "must not be rooms"));
            }
            let nick = given.next().or_else(|| account.local().map(str::to_owned));
            nicks.insert(account, nick.unwrap_or_default());
        }
        let nodes: Vec<_> = events
            .iter()
            .map(|it| format!("{NODE_PREFIX}{it}"))
            .collect();
        cx.rooms()?
            .subscribe(&self.jid.0, &nicks, &nodes, self.admit)
            .await?;
        Ok(Done {})
    }
}

/// End an account's MUC/Sub subscription to a room, if it has one. A membership that `admit` gave it ends too.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveRoomSubscriber {
    /// The room's JID.
    jid: BareAddress,
    /// The subscriber's JID.
    user: BareAddress,
}

impl Operation for RemoveRoomSubscriber {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("remove_room_subscriber", "done", SUPPORT)
        .host_field("jid")
        .command("room", "unsubscribe")
        .message("{user} is not subscribed to {jid}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        cx.rooms()?.unsubscribe(&self.jid.0, &self.user.0).await?;
        Ok(Done {})
    }
}
