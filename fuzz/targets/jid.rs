//! Binary that runs libFuzzer on `rookery_fuzz::jid`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| rookery_fuzz::jid::check(bytes));
