//! The types that all crates of gfs share: ids, paths, sizes, time, errors, credentials, data frames and protobuf
//! messages. Nothing here opens a connection or a file.

/// Implements `Debug` with the text of `Display`.
macro_rules! debug_as_display {
    ($name:ty) => {
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
    };
}

pub mod access;
pub mod cache;
pub mod coding;
pub mod disk;
pub mod error;
pub mod id;
pub mod locks;
pub mod overview;
pub mod path;
pub mod pattern;
pub mod standby;
mod units;
pub mod versions;
pub mod volume;
mod wire;

pub use error::{Error, Result, Retry};
pub use gfs_pacing as pacing;
pub use units::{blocks, limits, size, text, time};
pub use wire::{buffer, frame, method, schema};

/// The generated messages and services of `proto/proto/*.proto`.
#[allow(
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    clippy::nursery,
    reason = "generated code"
)]
pub mod pb {
    tonic::include_proto!("gfs.v1");
}
