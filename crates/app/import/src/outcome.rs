//! The result of a pass.

use std::collections::BTreeMap;

use rookery_import_stream::{Omission, Report};
use serde::Serialize;

/// The findings and changes of a pass. After an error, it has the findings so far.
#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    /// The findings about the source.
    #[serde(flatten)]
    pub report: Report,
    /// The owners that were left alone, by reason.
    pub conflicts: BTreeMap<&'static str, Omission>,
    /// The changes of this pass.
    pub changes: Changes,
    /// The counts of the source beside those of the store, by plural noun. Empty unless the pass is complete.
    pub comparison: BTreeMap<&'static str, Comparison>,
    /// The number of written owners whose counts in the store are not the expected ones.
    pub different: u64,
}

/// Numbers of owners, and of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Changes {
    /// Written for the first time.
    pub created: u64,
    /// Changed since the earlier pass.
    pub updated: u64,
    /// Gone from the source.
    pub deleted: u64,
    /// The same as in the earlier pass.
    pub unchanged: u64,
    /// Messages written.
    pub messages: u64,
}

/// The counts of one kind of data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Comparison {
    /// In the source.
    pub source: u64,
    /// Damaged, expired, without a counterpart, or in conflict.
    pub left_out: u64,
    /// Counted in the store.
    pub store: u64,
}
