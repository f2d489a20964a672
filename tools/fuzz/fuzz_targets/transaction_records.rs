//! Runs `headwater_fuzz::transaction_records`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::transaction_records, bytes));
