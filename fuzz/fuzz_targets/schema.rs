//! Runs [`tidelog_schema::fuzz::target`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidelog_schema::fuzz::target(data);
});
