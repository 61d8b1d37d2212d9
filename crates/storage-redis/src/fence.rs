//! Epochs of homes, as scripts compare them.

use data_encoding::HEXLOWER;

/// 16 digits.
pub(crate) fn digits(epoch: u64) -> String {
    HEXLOWER.encode(&epoch.to_be_bytes())
}
