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

#[derive(Debug, Default)]
pub(super) struct SharedAddresses(Mutex<HashMap<IpAddr, Users>>);

#[derive(Debug, Default)]
struct Users {
    /// The hashes of the first accounts that have logged in.
    accounts: Vec<u64>,
    /// The account of the latest failed login.
    failing: Option<BareJid>,
}

impl Users {
    fn are_several(&self) -> bool {
        self.accounts.len() == MIN_ACCOUNTS
    }
}

impl SharedAddresses {
    pub(super) fn record_login(&self, address: IpAddr, account: &BareJid) {
        let mut all = self.0.lock();
        if all.len() >= MAX_ADDRESSES {
            all.retain(|_, it| it.are_several());
            if all.len() > MAX_ADDRESSES / 2 {
                all.clear();
            }
        }
        let account = all.hasher().hash_one(account);
        let users = all.entry(client_network(address)).or_default();
        if !users.are_several() && !users.accounts.contains(&account) {
            users.accounts.push(account);
        }
    }

    pub(super) fn record_failure(&self, address: IpAddr, account: Option<&BareJid>) {
        if let Some(users) = self.0.lock().get_mut(&client_network(address)) {
            users.failing = account.cloned();
        }
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.0
            .lock()
            .get(&client_network(address))
            .is_some_and(Users::are_several)
    }

    /// Whether a SASL message from a blocked address is from another user than the one who has caused the block.
    pub(super) fn is_bystander(&self, address: IpAddr, message: &[u8]) -> bool {
        // PLAIN, SCRAM and FAST name the user between these delimiters.
        let names = |name: &str| {
            message
                .split(|it| b"\0,=@".contains(it))
                .any(|it| it.eq_ignore_ascii_case(name.as_bytes()))
        };
        let all = self.0.lock();
        let users = all
            .get(&client_network(address))
            .filter(|it| it.are_several());
        users.is_some_and(|it| {
            !it.failing
                .as_ref()
                .and_then(|it| it.local())
                .is_some_and(names)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_other_users_of_a_shared_address_are_bystanders() {
        let (shared, address) = (SharedAddresses::default(), IpAddr::from([192, 0, 2, 1]));
        let account = |name| BareJid::parse(&format!("{name}@example.org")).unwrap();
        for name in ["al", "al", "alice"] {
            shared.record_login(address, &account(name));
        }
        shared.record_failure(address, Some(&account("al")));
        assert!(!shared.is_bystander(address, b"\0alice\0secret"));
        shared.record_login(address, &account("bob"));
        let messages: [&[u8]; 4] = [
            b"\0alice\0secret",
            b"n,,n=bob,r=1",
            b"\0al\0secret",
            b"n,,n=Al,r=1",
        ];
        assert_eq!(
            messages.map(|it| shared.is_bystander(address, it)),
            [true, true, false, false]
        );
    }
}
