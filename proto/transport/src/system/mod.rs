//! What a process uses of its own machine: files, memory, randomness, timers and threads.
//!
//! May use: nothing beside it.

pub mod files;
pub mod memory;
pub mod page_cache;
pub mod random;
pub mod task;
pub mod work;
