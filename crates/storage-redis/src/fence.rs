//! Encodes a home's epoch (fencing token) as text, so that Lua scripts can compare epochs.

use data_encoding::HEXLOWER;

/// Formats an epoch as 16 hex digits.
pub(crate) fn hex_digits(epoch: u64) -> String {
    HEXLOWER.encode(&epoch.to_be_bytes())
}
