//! Recognises the addresses of gateways, behind which a limit for one address shuts out other users too.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::net::IpAddr;

use parking_lot::Mutex;
use rookery_delivery::client_network;
use rookery_stanza::BareJid;

/// An address is shared if this many accounts have logged in from it.
const MIN_ACCOUNTS: usize = 3;
/// Maximum addresses that are remembered.
const MAX_ADDRESSES: usize = 4096;

/// The hashes of the first accounts that have logged in from each address.
#[derive(Debug, Default)]
pub(super) struct SharedAddresses(Mutex<HashMap<IpAddr, Vec<u64>>>);

impl SharedAddresses {
    pub(super) fn record_login(&self, address: IpAddr, account: &BareJid) {
        let mut all = self.0.lock();
        if all.len() >= MAX_ADDRESSES {
            all.retain(|_, it| it.len() == MIN_ACCOUNTS);
            if all.len() > MAX_ADDRESSES / 2 {
                all.clear();
            }
        }
        let account = all.hasher().hash_one(account);
        let accounts = all.entry(client_network(address)).or_default();
        if accounts.len() < MIN_ACCOUNTS && !accounts.contains(&account) {
            accounts.push(account);
        }
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        let all = self.0.lock();
        all.get(&client_network(address))
            .is_some_and(|it| it.len() == MIN_ACCOUNTS)
    }
}
