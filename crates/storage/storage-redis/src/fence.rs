//! Encodes the epoch (fencing token) of a write as text, so that Lua scripts can compare epochs.

use data_encoding::HEXLOWER;

/// Formats an epoch (fencing token) as 16 hex digits.
pub(crate) fn hex_digits(epoch: u64) -> String {
    HEXLOWER.encode(&epoch.to_be_bytes())
}
