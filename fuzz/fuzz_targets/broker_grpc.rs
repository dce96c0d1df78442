//! Runs [`tidelog_broker_grpc::fuzz::target`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tidelog_broker_grpc::fuzz::target(data));
