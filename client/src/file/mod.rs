//! The calls on one open file. They cut its bytes into pieces for single chunks.
//!
//! May use: `values`, `state`, `namespace`, `chunk`.

mod border_lock;
pub(crate) mod directory_usage;
pub(crate) mod hold_open;
pub(crate) mod length;
pub(crate) mod open_file;
pub(crate) mod read;
pub(crate) mod record_append;
pub(crate) mod salvage;
pub(crate) mod truncate;
pub(crate) mod unpadded_append;
pub(crate) mod write;
