//! Versions and object lock. The masters decide both: these handlers translate.
//!
//! May use: `get_object`, `list_objects`.

mod configuration;
mod list;
mod lock;
mod old_versions;
mod open;
pub(crate) mod page_marker;
pub(crate) mod remove;
