//! The list of all gRPC calls, which `build.rs` makes from the .proto files.

include!(concat!(env!("OUT_DIR"), "/methods.rs"));
