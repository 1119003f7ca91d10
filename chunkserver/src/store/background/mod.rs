//! Work that no request waits for: it keeps the log short, frees space, evens out the disks and finds damage.
//!
//! May use: `disk`, `files`, `formats`, `log`, `parallel`, `replicas`, `types`.

pub(crate) mod checkpoint;
pub(crate) mod pack_compaction;
pub(crate) mod relocate;
pub(crate) mod scrub;
pub(crate) mod threads;
