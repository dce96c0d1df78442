//! Runs [`tidelog_bucket::fuzz::target`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidelog_bucket::fuzz::target(data);
});
