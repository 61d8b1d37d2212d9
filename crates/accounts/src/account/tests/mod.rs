//! Scenes with several accounts, played without actors: the world below does what a shard does, and checks
//! after every input that no account's memory differs from the store.

mod appending;
mod bind;
mod carbons;
mod iq;
mod message;
mod owed;
mod points;
mod presence;
mod random;
mod registration;
mod removed;
mod roster;
mod rows;
mod subscription;
mod survey;
mod waiting;
mod world;

/// Panics on a stanza with the id `mistake`, to test panic recovery.
pub(super) fn mistake(input: &super::Input) {
    if let super::Input::Received(stanza, _) = input
        && !stanza.is_error()
    {
        assert_ne!(stanza.id.as_deref(), Some("mistake"));
    }
}
