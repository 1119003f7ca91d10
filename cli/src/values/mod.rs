//! Values as people type and read them: sizes, times, dates, addresses, modes, owners and local paths. Flags,
//! variables and settings files share these parsers.
//!
//! May use: `exit`.

pub(crate) mod address;
pub(crate) mod code_fit;
pub(crate) mod data_directories;
pub(crate) mod date;
pub(crate) mod entry_setting;
pub(crate) mod expiry;
pub(crate) mod local_path;
pub(crate) mod mode;
pub(crate) mod owners;
pub(crate) mod retention;
pub(crate) mod units;
