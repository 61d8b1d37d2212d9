//! Binary that runs libFuzzer on `rookery_fuzz::cpim`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| rookery_fuzz::cpim::check(bytes));
