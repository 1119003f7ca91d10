//! Data directories as a whole: opening, recovery after a crash, stamps, volumes, and handing one to another server.
//!
//! May use: `background`, `disk`, `files`, `formats`, `log`, `parallel`, `paths`, `replicas`, `types`.

pub(crate) mod chunk_file_names;
pub(crate) mod detach;
mod late;
pub(crate) mod open;
mod overlay;
mod read_only;
pub(crate) mod recover;
mod replayed_chunks;
pub(crate) mod stamps;
mod unreadable_log;
pub(crate) mod volumes;
