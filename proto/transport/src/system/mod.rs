//! What a process uses of its own machine: files, randomness, timers and threads.
//!
//! May use: nothing beside it.

pub mod files;
pub mod page_cache;
pub mod random;
pub mod task;
pub mod work;
