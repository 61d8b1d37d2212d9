//! Binary that runs libFuzzer on `rookery_fuzz::import`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| rookery_fuzz::import::check(bytes));
