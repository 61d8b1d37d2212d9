//! Unweighted rendezvous hashing, which must give the same result on every node and in every version.
//!
//! Each node has a score for a name, and the highest score wins. When a node joins or leaves, only the names that it
//! gains or loses move.

use crate::members::MemberId;

/// Picks the node for `name`, such as an account's JID, by rendezvous hashing.
pub fn place(name: &str, nodes: impl Iterator<Item = MemberId>) -> Option<MemberId> {
    let name = digest(name.as_bytes());
    nodes.max_by_key(|node| (mix(name ^ mix(node.0)), node.0))
}

/// Hashes with 64-bit FNV-1a, which is simple and portable. It need not resist collisions: an attacker who crafts
/// names that land on one node could just as well connect to that node.
fn digest(bytes: &[u8]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
    bytes.iter().fold(OFFSET, step)
}

/// The finaliser of SplitMix64: every bit of the input changes half of the bits of the output.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn nodes(ids: &[u64]) -> impl Iterator<Item = MemberId> {
        ids.iter().copied().map(MemberId)
    }

    #[test]
    fn placement_is_stable_across_versions() {
        let place = |name| place(name, nodes(&[1, 4, 9, 12, 77]));
        let golden = [
            "juliet@example.com",
            "romeo@example.net",
            "balcony@rooms.example.com",
        ];
        assert_eq!(
            golden.map(|name| place(name).map(|node| node.0)),
            GOLDEN.map(Some)
        );
        assert_eq!(super::place("juliet@example.com", nodes(&[])), None);
    }

    const GOLDEN: [u64; 3] = [1, 9, 9];

    #[test]
    fn names_are_spread_evenly_and_few_move_when_a_node_joins() {
        let mut per_node: BTreeMap<u64, u32> = BTreeMap::new();
        let mut moved = 0;
        for number in 0..10_000 {
            let name = format!("user{number}@example.com");
            let before = place(&name, nodes(&[3, 8, 20])).unwrap();
            let after = place(&name, nodes(&[3, 8, 20, 31])).unwrap();
            *per_node.entry(before.0).or_default() += 1;
            if before != after {
                assert_eq!(after.0, 31, "names move only to the new node");
                moved += 1;
            }
        }
        assert!(
            per_node
                .values()
                .all(|count| (3_100..3_600).contains(count)),
            "{per_node:?}"
        );
        assert!((2_300..2_700).contains(&moved), "{moved}");
    }
}
