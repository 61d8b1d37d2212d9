//! Id of one client installation of an account, stable across its sessions (XEP-0388 §"Initiation").

use std::fmt;
use std::str::FromStr;

/// Length of an id in hexadecimal digits.
const HEX_LEN: usize = 32;

/// Identifies one client installation of an account. It is derived by a one-way function from the
/// secret id that the client sends at login, so it is safe to show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId([u8; 16]);

/// Error for a string that is not a valid client id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid client id")]
pub struct InvalidClientId;

// === impl ClientId ===

impl ClientId {
    /// Creates an id from its bytes.
    pub fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The raw bytes of the client id.
    pub fn bytes(self) -> [u8; 16] {
        self.0
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ClientId {
    type Err = InvalidClientId;

    fn from_str(text: &str) -> Result<Self, InvalidClientId> {
        let canonical = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if text.len() != HEX_LEN || !text.bytes().all(canonical) {
            return Err(InvalidClientId);
        }
        u128::from_str_radix(text, 16)
            .map(|number| Self(number.to_be_bytes()))
            .map_err(|_| InvalidClientId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_id_has_exactly_one_text_form() {
        for id in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef] {
            let id = ClientId::new(u128::to_be_bytes(id));
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        for text in [
            "",
            "1",
            "+0000000000000000000000000000001",
            &"F".repeat(32),
            &"f".repeat(33),
        ] {
            assert_eq!(text.parse::<ClientId>(), Err(InvalidClientId), "{text:?}");
        }
    }
}
