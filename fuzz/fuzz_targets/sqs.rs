//! Runs [`tidelog_sqs::fuzz::target`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidelog_sqs::fuzz::target(data);
});
