//! Background tasks of sign-up: notifies operators of new accounts, and erases registration addresses.

use std::time::Duration;

use rookery_auth::NewAccounts;
use rookery_stanza::{BareJid, MessageType};
use tokio::time::sleep;

use crate::error::AdminResult;
use crate::executor::AdminOperations;
use crate::operations::messages::message;

/// The pause after a notice. It doubles while accounts keep coming, so a wave causes one message a minute.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

const ERASURE_INTERVAL_MILLIS: u64 = 60 * 60 * 1000;
/// Polling follows the wall clock also when it is set, or the machine was suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl AdminOperations {
    /// Tells the addresses in `abuse.signup.notify` about this node's new accounts. Runs until it is cancelled.
    pub async fn send_signup_notices(self) {
        let (queue, mut pause) = (self.services.accounts.notifier().signups(), MIN_PAUSE);
        while self.services.node().is_ok() {
            let hosts = queue.take();
            if hosts.is_empty() {
                pause = MIN_PAUSE;
                queue.filled().await;
                continue;
            }
            for (host, new) in hosts {
                if let Err(error) = self.notify(&host, &new).await {
                    tracing::warn!(host, %error, "notice of new accounts not sent");
                }
            }
            sleep(pause).await;
            pause = MAX_PAUSE.min(pause * 2);
        }
    }

    async fn notify(&self, host: &str, new: &NewAccounts) -> AdminResult<()> {
        let policy = self.services.node()?.links.signup_policy(host);
        let (body, from) = (notice(new), BareJid::from_prepared(host));
        let mut notices = Vec::new();
        let recipients = policy.iter().flat_map(|it| &it.rules.notify);
        for to in recipients.filter_map(|it| BareJid::parse(it).ok()) {
            let notice = message(MessageType::Chat, &body, None)?;
            notices.push(notice.with_from(from.to_jid()).with_to(to.to_jid()));
        }
        self.services.router()?.send(notices).await;
        Ok(())
    }

    /// Erases expired registration addresses and sign-up tickets, now and every hour. Runs until it is cancelled.
    pub async fn erase_expired_signup_data(self) {
        let services = &*self.services;
        while let Ok(node) = services.node() {
            let start = services.now();
            for host in &services.hosts.to_vec() {
                let Some(policy) = node.links.signup_policy(host) else {
                    continue;
                };
                let (accounts, days) = (&services.accounts, policy.rules.address_days);
                let addresses = accounts.erase_addresses(host, days).await;
                let tickets = accounts.host_records(host).erase_expired_tickets().await;
                if let Err(error) = addresses.and(tickets) {
                    tracing::warn!(host, %error, "cannot erase expired registration addresses; will retry in an hour");
                }
            }
            while services.now().abs_diff(start) < ERASURE_INTERVAL_MILLIS {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

/// The text has no IP address, because the recipient's archive would keep it beyond `address_days`.
fn notice(new: &NewAccounts) -> String {
    let listed = new.listed.iter().map(|(account, inviter)| match inviter {
        Some(inviter) => format!("New account: {account}, invited by {inviter}"),
        None => format!("New account: {account}"),
    });
    let rest = (new.unlisted > 0).then(|| {
        let count = new.unlisted;
        format!("And {count} more. `rookery user search --created-after 1h` lists them.")
    });
    listed.chain(rest).collect::<Vec<_>>().join("\n")
}
