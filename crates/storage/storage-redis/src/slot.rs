//! Which slot of a cluster a key is in: CRC16 of its hash tag, modulo 16384 (Redis Cluster Specification, "Hash tags").

/// Number of hash slots in a Redis Cluster.
pub(crate) const SLOTS: u16 = 16384;

/// The hash slot of all keys with this hash tag.
pub(crate) fn of_tag(tag: &str) -> u16 {
    crc16(tag.as_bytes()) % SLOTS
}

/// CRC16-CCITT (XMODEM): polynomial 0x1021, initial value 0. Processes a whole byte per step.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc: u16, byte| {
        let high = (crc >> 8) ^ u16::from(*byte);
        let high = high ^ (high >> 4);
        (crc << 8) ^ (high << 12) ^ (high << 5) ^ high
    })
}

/// Escapes braces and `%`, so that Redis uses the whole text as hash tag, whatever the JID contains.
pub(crate) fn tag(text: &str) -> String {
    let mut tag = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '{' => tag.push_str("%7B"),
            '}' => tag.push_str("%7D"),
            '%' => tag.push_str("%25"),
            other => tag.push(other),
        }
    }
    tag
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc16_matches_the_redis_cluster_specification() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(of_tag("foo"), 12182);
    }

    #[test]
    fn different_jids_get_different_hash_tags() {
        let texts = ["a}b@c", "a%7Db@c", "}", "{", "%", "%25"];
        let tags: std::collections::BTreeSet<_> = texts.iter().map(|text| tag(text)).collect();
        assert_eq!(tags.len(), texts.len());
        assert!(tags.iter().all(|tag| !tag.contains(['{', '}'])));
    }
}
