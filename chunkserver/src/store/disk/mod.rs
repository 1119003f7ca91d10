//! One open disk: its chunks in memory, its open files, its packs, its free space and its health.
//!
//! May use: `files`, `formats`, `log`, `paths`, `types`.

pub(crate) mod chunk;
pub(crate) mod chunk_table;
pub(crate) mod damage;
pub(crate) mod early_sync;
pub(crate) mod footprints;
pub(crate) mod free_space;
pub(crate) mod gradual_free;
pub(crate) mod hanging;
pub(crate) mod health;
pub(crate) mod holes;
pub(crate) mod idle_chunk;
pub(crate) mod open_files;
pub(crate) mod pack;
pub(crate) mod sharing;
pub(crate) mod slow_syncs;
pub(crate) mod state;
pub(crate) mod watched_files;
pub(crate) mod work_queue;
