//! Fuzz target for stored records. A record that decodes must survive a round trip. One that does not must be reported
//! as corrupt, never as an unavailable store.

use std::fmt::Debug;

use rookery_session::SavedSession;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{RosterItem, ScramCredentials, StoreError, StoredClient};

/// Decodes the fuzzer's input as each type of stored record, and checks the results.
pub fn check(bytes: &[u8]) {
    check_as::<StoredClient>(bytes);
    check_as::<ScramCredentials>(bytes);
    check_as::<RosterItem>(bytes);
    if let Ok(session) = SavedSession::from_record(bytes) {
        let record = session.to_record();
        let again = SavedSession::from_record(&record).map(|again| again.to_record());
        assert_eq!(again, Ok(record), "the session changed in a round trip");
    }
}

fn check_as<R: VersionedRecord + PartialEq + Debug>(bytes: &[u8]) {
    match R::from_record(bytes) {
        Ok(value) => {
            let record = value.to_record();
            assert_eq!(
                R::from_record(&record).as_ref(),
                Ok(&value),
                "the value changed in a round trip"
            );
        }
        Err(StoreError::Corrupt(reason)) => assert!(reason.starts_with(R::NAME), "{reason}"),
        Err(other) => assert_eq!(other.to_string(), "", "not reported as corrupt"),
    }
}
