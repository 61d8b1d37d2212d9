//! Where accounts came from: their creation time, inviter and registration address, and the search by these.
//!
//! The facts are part of an account's status. The store searches by prefix, so times and addresses are indexed as binary
//! digits: a network is one prefix, and a period is a few.

use std::net::IpAddr;
use std::ops::Range;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use rookery_lifecycle::AddressRange;
use rookery_stanza::BareJid;
use rookery_storage::access::KIND;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountRecordWrite, SearchTerm, StoreError};

use crate::accounts::AccountManager;
use crate::host_records::removal;
use crate::status::{AccountStatus, write_records};

// The names of the records, and of their search fields.
pub(crate) const CREATED: &str = "created";
pub(crate) const INVITER: &str = "inviter";
pub(crate) const ADDRESS: &str = "address";
/// The search field with the time at which an address was stored.
const ADDRESS_TIME: &str = "address_time";

/// Enough for Unix milliseconds until the year 2248.
const TIME_BITS: usize = 43;
const ERASED_PER_SEARCH: usize = 1000;
const CONCURRENT_WRITES: usize = 8;

/// One condition on the origin of accounts.
#[derive(Clone, Debug)]
pub enum OriginCondition {
    /// The account was created in this period of Unix milliseconds.
    Created(Range<u64>),
    /// The account was registered from this network.
    Address(AddressRange),
    /// The account was registered with an invitation of this user.
    Inviter(BareJid),
}

/// An inviter's JID or an IP address.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OriginRecord {
    #[prost(string, tag = "1")]
    pub(crate) text: String,
}

rookery_storage::protobuf_record!(OriginRecord, "origin of an account");

impl OriginCondition {
    /// Whether the account with this status meets the condition.
    pub fn matches(&self, status: &AccountStatus) -> bool {
        match self {
            Self::Created(period) => status.created.is_some_and(|it| period.contains(&it)),
            Self::Address(range) => (status.address)
                .is_some_and(|it| address_digits(it).starts_with(&network_digits(*range))),
            Self::Inviter(inviter) => status.inviter.as_ref() == Some(inviter),
        }
    }

    /// The searches that together find each matching account once.
    fn terms(&self) -> Vec<SearchTerm> {
        match self {
            Self::Created(period) => period_terms(CREATED, period),
            Self::Address(range) => vec![term(ADDRESS, network_digits(*range))],
            Self::Inviter(inviter) => vec![exact_term(INVITER, inviter.as_str())],
        }
    }
}

impl AccountManager {
    /// Stores who invited a new account, and the IP address from which it was registered.
    pub(crate) async fn record_origin(
        &self,
        account: &BareJid,
        inviter: Option<&BareJid>,
        address: Option<IpAddr>,
    ) -> Result<(), StoreError> {
        let put = |name: &str, text, terms| AccountRecordWrite::Put {
            kind: KIND,
            name: name.to_owned(),
            value: OriginRecord { text }.to_record(),
            terms,
        };
        let mut writes = Vec::new();
        if let Some(inviter) = inviter {
            let terms = vec![exact_term(INVITER, inviter.as_str())];
            writes.push(put(INVITER, inviter.to_string(), terms));
        }
        if let Some(address) = address {
            let terms = vec![
                term(ADDRESS, address_digits(address)),
                time_term(ADDRESS_TIME, self.clock.unix_millis()),
            ];
            writes.push(put(ADDRESS, address.to_canonical().to_string(), terms));
        }
        if !writes.is_empty() {
            write_records(&*self.store, account.clone(), writes).await?;
        }
        Ok(())
    }

    /// Finds up to `limit` accounts of a host in the store's search index, in no particular order. The index lacks the
    /// creation times that releases before 0.3.0 stored.
    pub async fn find_by_origin(
        &self,
        host: &str,
        condition: &OriginCondition,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        let mut found = Vec::new();
        for term in condition.terms() {
            if found.len() < limit {
                let more = self
                    .store
                    .find_data(host, KIND, vec![term], limit - found.len());
                found.extend(more.await?.into_iter().map(|(account, _)| account));
            }
        }
        Ok(found)
    }

    /// Erases the registration addresses that a host has kept for `days` or longer.
    pub async fn erase_addresses(&self, host: &str, days: u32) -> Result<(), StoreError> {
        let age = u64::from(days) * 24 * 60 * 60 * 1000;
        let end = match days {
            0 => u64::MAX,
            _ => self.clock.unix_millis().saturating_sub(age),
        };
        for term in period_terms(ADDRESS_TIME, &(0..end)) {
            self.erase_found(host, term).await?;
        }
        Ok(())
    }

    /// Erases an inviter's name from its invitees, so that the name's next owner is not taken for their inviter.
    pub(crate) async fn erase_inviter(&self, inviter: &BareJid) -> Result<(), StoreError> {
        self.erase_found(inviter.domain(), exact_term(INVITER, inviter.as_str()))
            .await
    }

    async fn erase_found(&self, host: &str, term: SearchTerm) -> Result<(), StoreError> {
        let store = &*self.store;
        loop {
            let found = store.find_data(host, KIND, vec![term.clone()], ERASED_PER_SEARCH);
            let found = found.await?;
            let is_last = found.len() < ERASED_PER_SEARCH;
            let erase = |(account, record): (_, rookery_storage::AccountRecord)| {
                write_records(store, account, vec![removal(KIND, &record.name)])
            };
            let erased = stream::iter(found).map(erase);
            let erased = erased.buffer_unordered(CONCURRENT_WRITES);
            erased.try_collect::<Vec<_>>().await?;
            if is_last {
                return Ok(());
            }
        }
    }
}

fn term(field: &'static str, text: String) -> SearchTerm {
    SearchTerm { field, text }
}

/// A term that is the prefix of no other, as long as `text` has no slash.
pub(crate) fn exact_term(field: &'static str, text: &str) -> SearchTerm {
    term(field, format!("{text}/"))
}

pub(crate) fn time_term(field: &'static str, millis: u64) -> SearchTerm {
    term(field, format!("{millis:0TIME_BITS$b}"))
}

/// Divides a period into the largest blocks whose times share a prefix: at most two for each digit.
fn period_terms(field: &'static str, period: &Range<u64>) -> Vec<SearchTerm> {
    let (mut start, end) = (period.start, period.end.min(1 << TIME_BITS));
    let mut terms = Vec::new();
    while start < end {
        let free_bits = start.trailing_zeros().min((end - start).ilog2());
        let mut prefix = time_term(field, start);
        prefix.text.truncate(TIME_BITS - free_bits as usize);
        terms.push(prefix);
        start += 1 << free_bits;
    }
    terms
}

/// The 128 bits of an address. An IPv4 address counts as its IPv4-mapped form.
fn address_digits(address: IpAddr) -> String {
    let address = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    format!("{:0128b}", address.to_bits())
}

/// The bits that all addresses of a network share.
fn network_digits(range: AddressRange) -> String {
    let text = range.to_string();
    let (first, bits) = text.split_once('/').unwrap_or_default();
    let first = first.parse().unwrap_or(IpAddr::from([0; 16]));
    let mut digits = address_digits(first);
    digits.truncate(bits.parse().unwrap_or(128) + if first.is_ipv4() { 96 } else { 0 });
    digits
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn exactly_one_term_of_a_period_matches_a_time_in_it(
            start in 1..1_u64 << 42,
            length in prop_oneof![0..5000_u64, 0..1_u64 << 42],
            other in 0..1_u64 << TIME_BITS,
        ) {
            let period = start..start + length;
            let terms = period_terms(CREATED, &period);
            prop_assert!(terms.len() <= 2 * TIME_BITS);
            for time in [start - 1, start, start + length / 2, period.end - 1, period.end, other] {
                let stored = time_term(CREATED, time).text;
                let found = terms.iter().filter(|it| stored.starts_with(&it.text));
                prop_assert_eq!(found.count(), usize::from(period.contains(&time)));
            }
        }
    }

    #[test]
    fn a_network_matches_its_addresses_in_either_notation() {
        for (range, address, expected) in [
            ("192.0.2.0/25", "192.0.2.127", true),
            ("192.0.2.0/25", "192.0.2.128", false),
            ("192.0.2.1", "192.0.2.10", false),
            ("::ffff:192.0.2.1", "192.0.2.1", true),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
            ("0.0.0.0/0", "2001:db8::1", false),
        ] {
            let status = AccountStatus {
                address: address.parse().ok(),
                ..AccountStatus::default()
            };
            let condition = OriginCondition::Address(range.parse().unwrap());
            assert_eq!(condition.matches(&status), expected, "{range} {address}");
        }
    }
}
