//! Sends a message from a host to its users, at a limited rate.

use std::time::Duration;

use rookery_stanza::{BareJid, MessageType};
use tokio::time::{MissedTickBehavior, interval};

use super::messages::message;
use super::prelude::*;
use super::sessions::ListSessions;
use super::users;

/// One request sends for at most this many seconds.
const PAGE_SECONDS: u32 = 10;
const MAX_PAGE_USERS: u32 = 1000;
/// The number of parts in which the messages of one second are sent.
const TICKS_PER_SECOND: u32 = 10;

/// Send a message from a host to its online users, or to all of them.
///
/// One request covers up to ten seconds of sending. An interrupted announcement continues with `after`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Announce {
    /// The host whose users get the message.
    host: String,
    /// The text of the message.
    body: String,
    /// The subject of the message.
    subject: Option<String>,
    /// Also send to offline users, who get the message at their next login.
    #[serde(default)]
    offline: bool,
    /// Maximum messages per second, up to 1000.
    #[serde(default)]
    rate: Bounded<1000, 100>,
    /// Start after this localpart.
    after: Option<String>,
}

/// A part of an announcement was sent.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Announced {
    /// The number of recipients.
    users: usize,
    /// The value of `after` for the next part; absent after the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

impl Operation for Announce {
    type Answer = Announced;
    const SPEC: OperationSpec = OperationSpec::write("announce", "announced", ADMINS)
        .host_field("host")
        .command("message", "announce")
        .message("users who got the announcement: {users}");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Announced> {
        let (host, router, rate) = (cx.host(&self.host)?, cx.router()?, self.rate.0);
        let message = message(MessageType::Normal, &self.body, self.subject.as_deref())?
            .with_from(host.to_jid());
        let limit: PageLimit = Bounded((rate * PAGE_SECONDS).min(MAX_PAGE_USERS));
        let (users, next) = if self.offline {
            users::page(cx, &host, self.after.as_deref(), limit.count()).await?
        } else {
            online_users(cx, &host, self.after.as_deref(), limit).await?
        };
        let per_tick = rate.div_ceil(TICKS_PER_SECOND);
        let mut ticks = interval(Duration::from_secs(per_tick.into()) / rate);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for part in users.chunks(usize::try_from(per_tick).unwrap_or(1)) {
            ticks.tick().await;
            router
                .send(
                    part.iter()
                        .map(|user| message.clone().with_to(user.to_jid()))
                        .collect(),
                )
                .await;
        }
        if next.is_some() {
            ticks.tick().await;
        }
        Ok(Announced {
            users: users.len(),
            next,
        })
    }
}

/// Reads a page of the accounts that have a session, and the cursor of the next page.
async fn online_users(
    cx: &OperationContext<'_>,
    host: &BareJid,
    after: Option<&str>,
    limit: PageLimit,
) -> AdminResult<(Vec<BareJid>, Option<String>)> {
    let after = after.map(|name| format!("{name}@{host}/{}", char::MAX));
    let query = ListSessions {
        presence: false,
        after,
        limit,
        ..ListSessions::of(host)
    };
    let mut sessions = cx.on_all_nodes(query).await?.complete()?;
    sessions.sort_by(|one, other| one.jid.cmp(&other.jid));
    let next = cut_page(&mut sessions, limit.count(), |it| {
        it.jid.split('@').next().unwrap_or_default().to_owned()
    });
    let bare = sessions.iter().filter_map(|it| it.jid.split('/').next());
    let mut users: Vec<_> = bare.map(BareJid::from_prepared).collect();
    users.dedup();
    Ok((users, next))
}
