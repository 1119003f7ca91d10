//! Stores and fetches whole files. A new file gets its name only when it is complete.
//!
//! May use: `values`, `state`, `namespace`, `file`.

pub(crate) mod delegated_directory;
pub(crate) mod long_draft;
pub(crate) mod replace_plan;
pub(crate) mod small_files;
pub(crate) mod whole_files;
