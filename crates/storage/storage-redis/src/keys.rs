//! The names of all Redis keys (docs/adr/0023-redis-keys-and-writes.md).
//!
//! An account's keys use its JID as hash tag, so they share a slot and one script can change them atomically. Lists
//! that span many accounts are partitioned over slots of their own.

use std::sync::Arc;

use rookery_stanza::BareJid;

use crate::slot;

/// Number of partitions over which each host's lists (accounts, message logs, search index) are spread.
pub(crate) const PARTITIONS: u8 = 16;

/// Builds the Redis keys that share one hash tag: those of an account, or of one partition of a host's lists.
#[derive(Clone, Debug)]
pub(crate) struct RedisKeyBuilder {
    /// Common key prefix: `rookery:{romeo@example.net}:`.
    pub(crate) prefix: Arc<str>,
    /// The cluster slot of all these keys.
    pub(crate) slot: u16,
}

// === impl RedisKeyBuilder ===

impl RedisKeyBuilder {
    /// The keys of an account.
    pub(crate) fn of(prefix: &str, account: &BareJid) -> Self {
        Self::tagged(prefix, &slot::tag(account.as_str()))
    }

    /// The Redis keys of one partition of a host's lists (accounts, message logs, search index).
    pub(crate) fn of_partition(prefix: &str, host: &str, part: u8) -> Self {
        // The hash tag contains a slash, so it cannot equal an account's hash tag (a bare JID).
        Self::tagged(prefix, &format!("{}/{part}", slot::tag(host)))
    }

    /// The Redis keys of the shared values through which nodes form a cluster (`ClusterBootstrapStore`).
    pub(crate) fn of_claims(prefix: &str) -> Self {
        Self::tagged(prefix, "/claims")
    }

    /// The Redis keys for the dummy write that ends each batch, so that `WAIT` has a write to wait for. Different
    /// values of `tag` give different hash slots.
    pub(crate) fn of_mark(prefix: &str, tag: usize) -> Self {
        Self::tagged(prefix, &format!("/{tag}"))
    }

    fn tagged(prefix: &str, tag: &str) -> Self {
        Self {
            prefix: format!("{prefix}:{{{tag}}}:").into(),
            slot: slot::of_tag(tag),
        }
    }

    /// The full Redis key for `name` under this hash tag.
    pub(crate) fn key(&self, name: &str) -> String {
        [&*self.prefix, name].concat()
    }

    /// The full Redis key for `name` and one record kind, such as `data:vcard`.
    pub(crate) fn of_kind(&self, name: &str, kind: &str) -> String {
        format!("{}{name}:{kind}", self.prefix)
    }
}

/// Which partition of its host's lists (accounts, message logs, search index) holds the account with this localpart.
pub(crate) fn partition_of(local: &str) -> u8 {
    let part = slot::of_tag(local) % u16::from(PARTITIONS);
    u8::try_from(part).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_keys_of_an_account_share_its_hash_tag() {
        let account = BareJid::parse("}ro{meo@montague.example").unwrap();
        let keys = RedisKeyBuilder::of("rookery", &account);
        assert_eq!(
            keys.key("rows"),
            "rookery:{%7Dro%7Bmeo@montague.example}:rows"
        );
        assert_eq!(keys.slot, slot::of_tag("%7Dro%7Bmeo@montague.example"));
    }
}
