//! One open disk: its chunks in memory, its open files, its packs and its free space.
//!
//! May use: `files`, `formats`, `log`, `paths`, `types`.

pub(crate) mod chunk;
pub(crate) mod free_space;
pub(crate) mod hanging;
pub(crate) mod open_files;
pub(crate) mod pack;
pub(crate) mod state;
pub(crate) mod work_queue;
