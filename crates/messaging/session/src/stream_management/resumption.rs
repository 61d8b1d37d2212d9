//! XEP-0198 §5: whether a client may resume a stream.

use std::fmt;

use rookery_stanza::{BareJid, Condition};

use super::element::SmFailure;

/// The id of a resumable stream. With the account's credentials it gives access to the session, so it is never logged.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ResumptionId(Box<str>);

/// The new stream on which a client asks to resume.
#[derive(Clone, Copy, Debug)]
pub struct ResumeRequester<'a> {
    /// The account that the new stream is authenticated as; `None` before authentication.
    pub account: Option<&'a BareJid>,
    /// Whether the new stream has already bound a resource.
    pub bound: bool,
}

/// What this node knows about the stream that a client asks to resume.
#[derive(Clone, Copy, Debug)]
pub enum ResumeLookupResult<'a> {
    /// No stream has this id.
    Unknown,
    /// The stream has ended, because it was not resumed in time.
    Expired {
        /// The account that owned the stream.
        account: &'a BareJid,
        /// How many stanzas of the client were handled.
        handled: u32,
    },
    /// The stream can still be resumed.
    Resumable {
        /// The account that owns the stream.
        account: &'a BareJid,
    },
}

// === impl ResumptionId ===

impl ResumptionId {
    /// Wraps an id that a client sent.
    pub fn new(text: impl Into<Box<str>>) -> Self {
        Self(text.into())
    }

    /// Creates an id from unguessable, unique bytes (§5).
    pub fn from_random(bytes: [u8; 16]) -> Self {
        Self(format!("{:032x}", u128::from_be_bytes(bytes)).into())
    }

    /// The id as it appears on the wire.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for ResumptionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SmId(..)")
    }
}

/// Checks whether a client may resume a stream (XEP-0198 §5, §10). Another account's stream is
/// treated as unknown.
///
/// # Errors
/// `unexpected-request` if the client has not authenticated, or has already bound a resource.
/// `item-not-found` if the account has no such stream. If the stream has expired, that error
/// includes its handled count.
pub fn may_resume(
    asker: ResumeRequester<'_>,
    former: ResumeLookupResult<'_>,
) -> Result<(), SmFailure> {
    let Some(asker_account) = asker.account.filter(|_| !asker.bound) else {
        return Err(SmFailure::OUT_OF_ORDER);
    };
    let not_found = SmFailure::new(Condition::ItemNotFound);
    match former {
        ResumeLookupResult::Resumable { account } if account == asker_account => Ok(()),
        ResumeLookupResult::Expired { account, handled } if account == asker_account => {
            Err(SmFailure {
                handled: Some(handled),
                ..not_found
            })
        }
        ResumeLookupResult::Resumable { .. }
        | ResumeLookupResult::Expired { .. }
        | ResumeLookupResult::Unknown => Err(not_found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jid(text: &str) -> BareJid {
        BareJid::parse(text).unwrap()
    }

    #[test]
    fn only_the_account_itself_resumes_and_only_before_binding_s5() {
        let (romeo, juliet) = (jid("romeo@montague.lit"), jid("juliet@capulet.lit"));
        let unbound = ResumeRequester {
            account: Some(&romeo),
            bound: false,
        };
        let bound = ResumeRequester {
            account: Some(&romeo),
            bound: true,
        };
        let nobody = ResumeRequester {
            account: None,
            bound: false,
        };
        let own = ResumeLookupResult::Resumable { account: &romeo };
        let expired = ResumeLookupResult::Expired {
            account: &romeo,
            handled: 7,
        };
        let unknown = ResumeLookupResult::Unknown;
        let not_found = SmFailure::new(Condition::ItemNotFound);
        let rows = [
            ("own", unbound, own, Ok(())),
            (
                "own, over",
                unbound,
                expired,
                Err(SmFailure {
                    handled: Some(7),
                    ..not_found
                }),
            ),
            ("unknown", unbound, unknown, Err(not_found)),
            (
                "another's",
                unbound,
                ResumeLookupResult::Resumable { account: &juliet },
                Err(not_found),
            ),
            (
                "another's, over",
                unbound,
                ResumeLookupResult::Expired {
                    account: &juliet,
                    handled: 7,
                },
                Err(not_found),
            ),
            ("bound", bound, own, Err(SmFailure::OUT_OF_ORDER)),
            ("bound, over", bound, expired, Err(SmFailure::OUT_OF_ORDER)),
            (
                "not authenticated (§10)",
                nobody,
                own,
                Err(SmFailure::OUT_OF_ORDER),
            ),
        ];
        for (what, asker, former, expected) in rows {
            assert_eq!(may_resume(asker, former), expected, "{what}");
        }
    }

    #[test]
    fn the_id_uses_all_random_bytes_and_is_redacted_in_debug_output_s5() {
        let id = ResumptionId::from_random([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 255]);
        assert_eq!(id.as_str(), "000102030405060708090a0b0c0d0eff");
        assert_eq!(format!("{id:?}"), "SmId(..)");
    }
}
