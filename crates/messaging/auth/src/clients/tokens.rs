//! Issues, checks and rotates the FAST tokens (XEP-0484) of one client. Uses no I/O, clock or randomness.
//!
//! A client has two token slots: one for the token in use and one for the most recently issued token
//! (§"Server-side handling of multiple active tokens").

use rookery_storage::{StoredClient, StoredFastToken};
use rookery_stream::FastLoginOptions;

use crate::config::FastConfig;

/// Names one of the two FAST tokens that a client can have: the newly issued one, or the one in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FastTokenSlot {
    /// The most recently issued token, which the client has not used yet. A login is checked against it first.
    Fresh,
    /// The token that the client last used.
    Current,
}

/// Why a FAST token is rejected although the client has proved that it has the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FastTokenRejection {
    /// The token has expired, or the password has changed since it was issued.
    Expired,
    /// The login's replay counter is not higher than one already used with this token.
    Replayed,
}

/// The inputs for issuing a FAST token to a client.
pub(crate) struct FastTokenParams<'a> {
    /// The mechanism that the token is valid for.
    pub(crate) mechanism: &'a str,
    /// Random seed of the token.
    pub(crate) seed: [u8; 16],
    /// The time of issue, in Unix seconds.
    pub(crate) now: u64,
}

/// The two FAST tokens that a client can have, in the order in which a login checks them.
pub(crate) const SLOTS: [FastTokenSlot; 2] = [FastTokenSlot::Fresh, FastTokenSlot::Current];

/// Returns the client's FAST token in `slot` (newly issued or in use). `None` if there is none, or
/// if it was issued for another SASL mechanism.
pub(crate) fn token_in_slot<'a>(
    client: &'a StoredClient,
    slot: FastTokenSlot,
    mechanism: &str,
) -> Option<&'a StoredFastToken> {
    let token = match slot {
        FastTokenSlot::Fresh => client.unused_token.as_ref(),
        FastTokenSlot::Current => client.current_token.as_ref(),
    };
    token.filter(|token| token.mechanism == mechanism)
}

/// Drops the tokens of another credential version. Further tokens then belong to `version`.
pub(crate) fn drop_revoked(client: &mut StoredClient, version: u64) {
    if client
        .credential_version
        .replace(version)
        .is_some_and(|it| it != version)
    {
        (client.current_token, client.unused_token) = (None, None);
    }
}

/// Validates and records a login with the FAST token that `slot` selects. The first use of a newly issued token
/// invalidates the previous one (XEP-0484 §"Server initiates token rotation").
pub(crate) fn validate_and_use(
    client: &mut StoredClient,
    slot: FastTokenSlot,
    used: FastLoginOptions,
    salt: &[u8],
    now: u64,
) -> Result<(), FastTokenRejection> {
    let is_old = client.salt != salt;
    let token = match slot {
        FastTokenSlot::Fresh => &mut client.unused_token,
        FastTokenSlot::Current => &mut client.current_token,
    };
    let Some(token) = token else {
        return Err(FastTokenRejection::Expired);
    };
    if is_old || token.expires <= now {
        return Err(FastTokenRejection::Expired);
    }
    if let Some(count) = used.count {
        if count <= token.replay_counter {
            return Err(FastTokenRejection::Replayed);
        }
        token.replay_counter = count;
    }
    if slot == FastTokenSlot::Fresh {
        client.current_token = client.unused_token.take();
    }
    if used.invalidate {
        // The client asked to invalidate its FAST token. Delete the newly issued token too: the
        // client may never have received it, and so cannot invalidate it.
        client.current_token = None;
        client.unused_token = None;
    }
    Ok(())
}

/// If the client's current FAST token is old enough to be replaced, returns the SASL mechanism that it was issued for.
pub(crate) fn due_for_rotation(
    client: &StoredClient,
    config: &FastConfig,
    now: u64,
) -> Option<String> {
    let token = client.current_token.as_ref()?;
    let age = now.saturating_sub(token.issued);
    (age >= config.rotation_seconds).then(|| token.mechanism.clone())
}

/// Adds a newly issued FAST token to the client's record. It replaces an earlier one that the client never used.
pub(crate) fn issue(client: &mut StoredClient, issue: &FastTokenParams<'_>, config: &FastConfig) {
    client.unused_token = Some(StoredFastToken {
        seed: issue.seed.to_vec(),
        mechanism: issue.mechanism.to_owned(),
        issued: issue.now,
        expires: issue
            .now
            .saturating_add(config.lifetime_seconds)
            .min(client.tokens_expire.unwrap_or(u64::MAX)),
        replay_counter: 0,
    });
}

/// Whether the client has an unexpired FAST token that was issued since the last password change.
/// `salt` is the salt of the current password.
pub(crate) fn has_valid_token(client: &StoredClient, salt: &[u8], now: u64) -> bool {
    let good = |token: &StoredFastToken| token.expires > now;
    client.salt == salt
        && [&client.unused_token, &client.current_token]
            .into_iter()
            .any(|token| token.as_ref().is_some_and(good))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: &[u8] = b"salt";
    const NONE: &str = "HT-SHA-256-NONE";

    fn config() -> FastConfig {
        FastConfig {
            lifetime_seconds: 100,
            rotation_seconds: 10,
        }
    }

    fn issue_token(client: &mut StoredClient, seed: u8, now: u64) {
        let new = FastTokenParams {
            mechanism: NONE,
            seed: [seed; 16],
            now,
        };
        issue(client, &new, &config());
    }

    fn client() -> StoredClient {
        let mut client = StoredClient {
            salt: SALT.to_vec(),
            ..StoredClient::default()
        };
        issue_token(&mut client, 1, 0);
        client
    }

    fn seeds(client: &StoredClient) -> [Option<u8>; 2] {
        SLOTS.map(|slot| {
            let token = token_in_slot(client, slot, NONE)?;
            token.seed.first().copied()
        })
    }

    fn use_token(
        client: &mut StoredClient,
        slot: FastTokenSlot,
        now: u64,
    ) -> Result<(), FastTokenRejection> {
        validate_and_use(client, slot, FastLoginOptions::default(), SALT, now)
    }

    #[test]
    fn old_token_is_valid_until_the_new_one_is_used_s_rotation() {
        let mut client = client();
        use_token(&mut client, FastTokenSlot::Fresh, 1).unwrap();
        assert_eq!(seeds(&client), [None, Some(1)]);
        issue_token(&mut client, 2, 20);
        use_token(&mut client, FastTokenSlot::Current, 21).unwrap();
        assert_eq!(
            seeds(&client),
            [Some(2), Some(1)],
            "the client missed the new token"
        );
        use_token(&mut client, FastTokenSlot::Fresh, 22).unwrap();
        assert_eq!(seeds(&client), [None, Some(2)]);
    }

    #[test]
    fn unused_token_is_dropped_when_another_is_issued_s_rotation() {
        let mut client = client();
        issue_token(&mut client, 2, 1);
        assert_eq!(seeds(&client), [Some(2), None]);
    }

    #[test]
    fn token_is_bound_to_its_mechanism_lifetime_and_password() {
        let client = client();
        assert!(token_in_slot(&client, FastTokenSlot::Fresh, "HT-SHA-256-EXPR").is_none());
        let mut late = client.clone();
        assert_eq!(
            use_token(&mut late, FastTokenSlot::Fresh, 100),
            Err(FastTokenRejection::Expired)
        );
        let used = FastLoginOptions::default();
        let mut changed = client.clone();
        let refused = validate_and_use(&mut changed, FastTokenSlot::Fresh, used, b"other", 1);
        assert_eq!(refused, Err(FastTokenRejection::Expired));
        assert!(has_valid_token(&client, SALT, 99));
        assert!(!has_valid_token(&client, SALT, 100) && !has_valid_token(&client, b"other", 1));
    }

    #[test]
    fn replay_counter_must_increase_s_client_authenticates_using_fast() {
        let mut client = client();
        let count = |count| FastLoginOptions {
            count: Some(count),
            invalidate: false,
        };
        assert_eq!(
            validate_and_use(&mut client, FastTokenSlot::Fresh, count(0), SALT, 1),
            Err(FastTokenRejection::Replayed),
            "a positive integer"
        );
        validate_and_use(&mut client, FastTokenSlot::Fresh, count(5), SALT, 1).unwrap();
        for seen in [4, 5] {
            let refused =
                validate_and_use(&mut client, FastTokenSlot::Current, count(seen), SALT, 1);
            assert_eq!(refused, Err(FastTokenRejection::Replayed), "{seen}");
        }
        validate_and_use(&mut client, FastTokenSlot::Current, count(6), SALT, 1).unwrap();
    }

    #[test]
    fn a_client_that_logs_out_has_no_token_left_s_token_invalidation() {
        let mut client = client();
        use_token(&mut client, FastTokenSlot::Fresh, 1).unwrap();
        issue_token(&mut client, 2, 2);
        let out = FastLoginOptions {
            count: None,
            invalidate: true,
        };
        validate_and_use(&mut client, FastTokenSlot::Current, out, SALT, 3).unwrap();
        assert_eq!(seeds(&client), [None, None]);
    }

    #[test]
    fn rotation_is_due_by_the_age_of_the_current_token() {
        let mut client = client();
        assert_eq!(due_for_rotation(&client, &config(), 50), None);
        use_token(&mut client, FastTokenSlot::Fresh, 1).unwrap();
        assert_eq!(due_for_rotation(&client, &config(), 9), None);
        assert_eq!(
            due_for_rotation(&client, &config(), 10).as_deref(),
            Some(NONE)
        );
    }
}
