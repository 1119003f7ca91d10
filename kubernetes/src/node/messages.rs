//! The code that `build.rs` makes from the files in `proto/`.
#![allow(
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::restriction,
    clippy::pedantic,
    reason = "generated"
)]

pub(crate) mod csi {
    tonic::include_proto!("csi.v1");
}
pub(crate) mod registration {
    tonic::include_proto!("pluginregistration");
}
pub(crate) mod mounter {
    tonic::include_proto!("gfs.mounter.v1");
}
