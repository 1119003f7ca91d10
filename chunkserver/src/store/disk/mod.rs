//! One open disk: its chunks in memory, its open files, its packs and its free space.

pub(crate) mod chunk;
pub(crate) mod free_space;
pub(crate) mod hanging;
pub(crate) mod open_files;
pub(crate) mod pack;
pub(crate) mod state;
pub(crate) mod work_queue;
