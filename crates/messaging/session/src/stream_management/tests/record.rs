//! Record format stability: each version of the server must read the records of earlier ones.

use proptest::prelude::*;
use rookery_storage::StoreError;
use rookery_storage::record::VersionedRecord;

use super::super::inbound::SavedInboundCounts;
use super::super::{ResumptionId, StreamManagement, UnacknowledgedQueue};
use super::{delivery, enabled, ids, with_queue};
use crate::stream_management::{EnabledSmState, InboundStanzaCounter};

/// A serialised stream management state that every future version must be able to decode. Never change these bytes; add
/// a new sample instead.
const GOLDEN: &[u8] = b"\x08\x01\x12\x4b\x0a\x49\
    \x0a\x14\x0a\x0fsome-long-sm-id\x10\xac\x02\
    \x10\x03\x18\x01\x22\x01\x03\x28\x02\x30\x01\x38\x05\
    \x42\x24\x0a\x1d<message id='1' type='chat'/>\x10\x07\x18\xe9\x07";

fn golden() -> StreamManagement {
    let mut management = enabled();
    let managed = management.managed.as_mut().unwrap();
    let counts = SavedInboundCounts {
        received: 3,
        settled: 1,
        asked: 2,
        answered: 1,
    };
    managed.inbound = InboundStanzaCounter::restore(counts, &[3]).unwrap();
    managed.outbound = UnacknowledgedQueue::restore(5, Vec::new());
    managed.outbound.sent(delivery(1, Some(7)), 1001);
    management
}

#[test]
fn golden_bytes_are_written_and_read() {
    assert_eq!(golden().to_record(), GOLDEN);
    let read = StreamManagement::from_record(GOLDEN).unwrap();
    assert_eq!(read.to_record(), GOLDEN);
    assert_eq!(read.id(), Some(&ResumptionId::new("some-long-sm-id")));
    assert_eq!(read.final_count(), Some(1));
    assert_eq!(ids(&read.into_unacknowledged()), ["1"]);
}

#[test]
fn the_disabled_state_round_trips() {
    let record = StreamManagement::default().to_record();
    assert_eq!(record, b"\x08\x01");
    assert!(!StreamManagement::from_record(&record).unwrap().is_enabled());
}

#[test]
fn a_detached_session_keeps_its_expiry_and_queue_in_the_record() {
    let mut management = with_queue(2);
    management.detach(1_000_000);
    let mut read = StreamManagement::from_record(&management.to_record()).unwrap();
    assert_eq!(read.expires(), Some(1_300_000));
    assert_eq!(read.unacknowledged_size(), management.unacknowledged_size());
    assert_eq!(ids(&read.resume(1).unwrap().confirmed), ["1"]);
}

#[test]
fn counts_that_contradict_each_other_are_corrupt() {
    let mut management = golden();
    let EnabledSmState { inbound, .. } = management.managed.as_mut().unwrap();
    inbound.settled = 9;
    let read = StreamManagement::from_record(&management.to_record());
    assert!(matches!(read, Err(StoreError::Corrupt(_))));
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
        let _read = StreamManagement::from_record(&bytes);
    }

    #[test]
    fn a_corrupt_record_fails_to_decode_or_round_trips(place in 0..GOLDEN.len(), byte: u8) {
        let mut damaged = GOLDEN.to_vec();
        damaged[place] = byte;
        if let Ok(mut read) = StreamManagement::from_record(&damaged) {
            let _used = (read.received(), read.expires(), read.unacknowledged_size(), read.resume(5));
            let again = StreamManagement::from_record(&read.to_record()).unwrap();
            prop_assert_eq!(again.to_record(), read.to_record());
        }
    }
}
