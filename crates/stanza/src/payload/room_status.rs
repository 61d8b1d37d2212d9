//! Status codes in presence from a room (XEP-0045 §15.6).

use crate::Stanza;

const MUC_USER: &str = "http://jabber.org/protocol/muc#user";

/// The presence is about its recipient.
pub const SELF: &str = "110";

/// The occupant changes its nickname.
pub const NEW_NICKNAME: &str = "303";

/// Whether a presence has this status code.
pub fn has(presence: &Stanza, code: &str) -> bool {
    // Most presence of a large room is about others, and is not worth parsing.
    let mut windows = presence.payload().windows(code.len().max(1));
    if !presence.has("x", MUC_USER) || !windows.any(|it| it == code.as_bytes()) {
        return false;
    }
    let Ok(Some(x)) = presence.child("x", MUC_USER) else {
        return false;
    };
    x.children()
        .any(|it| it.is("status", MUC_USER) && it.attribute("code") == Some(code))
}
