//! A hash map keyed by session id.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use rookery_delivery::SessionId;

/// A map keyed by session id. The ids are random and chosen by this server, so they serve as their own hashes.
pub(super) type SessionIdMap<V> = HashMap<SessionId, V, BuildHasherDefault<IdentityHasher>>;

/// A hasher that returns a `u64` key unchanged.
#[derive(Debug, Default)]
pub(super) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = self.0.rotate_left(8) ^ number;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inserted_sessions_are_found_by_id() {
        let mut map = SessionIdMap::default();
        for id in 0..1000 {
            map.insert(SessionId(id), id);
        }
        assert!((0..1000).all(|id| map.get(&SessionId(id)) == Some(&id)));
        assert_eq!(map.get(&SessionId(1000)), None);
    }
}
