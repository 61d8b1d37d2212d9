//! Tells the tokens from before a logout or a deletion from later ones.

use std::time::Duration;

use prost::Message;
use rookery_stanza::BareJid;

use super::DirectoryUser;
use crate::{AccountManager, AccountStatus};

/// The boundary between an account's refused tokens and its new ones. The default refuses none.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TokenCutoff {
    /// Tokens issued before this time, in Unix milliseconds, are refused.
    #[prost(uint64, tag = "1")]
    pub(crate) at: u64,
    /// Tokens without `iat` are refused unless they expire after this time, in Unix seconds.
    #[prost(uint64, tag = "2")]
    undated_expiry: u64,
}

rookery_storage::protobuf_record!(TokenCutoff, "token cutoff");

impl TokenCutoff {
    pub(crate) fn at(at: u64) -> Self {
        Self {
            at,
            undated_expiry: 0,
        }
    }

    /// The cutoff that refuses the tokens of both.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            at: self.at.max(other.at),
            undated_expiry: self.undated_expiry.max(other.undated_expiry),
        }
    }
}

impl AccountStatus {
    /// Whether the user's token is older than the last logout by an operator, or the deletion of an earlier account.
    pub fn is_token_revoked(&self, user: &DirectoryUser) -> bool {
        let cutoff = self.token_cutoff;
        user.token_issued.is_some_and(|it| it < cutoff.at / 1000)
            || (user.undated_expiry).is_some_and(|it| it <= cutoff.undated_expiry)
    }

    /// The cutoff that refuses all tokens up to `now`.
    pub(crate) fn cutoff_after(&self, now: u64) -> TokenCutoff {
        self.token_cutoff.merge(TokenCutoff {
            at: next_second(now),
            undated_expiry: self.link.as_ref().map_or(0, |it| it.undated_expiry),
        })
    }
}

impl AccountManager {
    /// Whether a configured directory takes tokens.
    pub fn has_token_directory(&self) -> bool {
        (self.directories.get().values()).any(|it| it.token_error().is_some())
    }

    /// Waits for the next second, and returns it as the time that separates the earlier tokens from the later ones.
    pub async fn next_token_second(&self) -> u64 {
        let at = next_second(self.clock.unix_millis());
        self.sleep_until(at).await;
        at
    }

    /// Waits until a new token of this account passes the cutoff.
    pub(crate) async fn await_cutoff(&self, account: &BareJid, cutoff: TokenCutoff) {
        if matches!(self.directory(account), Ok(Some(it)) if it.token_error().is_some()) {
            self.sleep_until(cutoff.at).await;
        }
    }

    async fn sleep_until(&self, at: u64) {
        let left = at.saturating_sub(self.clock.unix_millis());
        tokio::time::sleep(Duration::from_millis(left.min(1000))).await;
    }
}

/// `iat` has whole seconds, so the tokens of the current second count as old.
fn next_second(now: u64) -> u64 {
    (now / 1000 + 1) * 1000
}
