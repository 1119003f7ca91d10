//! The arguments of the commands in `cmd/serve/`.
//!
//! May use: `cluster`, `common_flags`, `layers`.

pub(crate) mod dev;
pub(crate) mod gateway;
pub(crate) mod master_and_chunkserver;
pub(crate) mod mount;
pub(crate) mod single;
pub(crate) mod web_ui;
