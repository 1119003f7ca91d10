//! The commands that run until they are stopped: servers, the S3 gateway, a mount, and a whole cluster for
//! development or for one container.
//!
//! May use: `access`, `web_ui`.

pub(crate) mod dev;
pub(crate) mod gateway;
pub(crate) mod master_and_chunkserver;
pub(crate) mod mount;
pub(crate) mod single;
mod supervisor;
