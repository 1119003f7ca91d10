//! What the commands for files share: paths and patterns, the handling of several paths, modes of new files,
//! temporary names, and the JSON of an entry.
//!
//! May use: `connection`, `exit`, `output`, `values`.

pub(crate) mod entry_json;
pub(crate) mod for_each_path;
pub(crate) mod local_temp_file;
pub(crate) mod patterns;
pub(crate) mod remote_path;
pub(crate) mod remote_temp_entry;
pub(crate) mod umask;
