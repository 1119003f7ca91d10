//! Sizes and times: their types, their limits, and their text for people.
//!
//! May use: `id`.

pub mod blocks;
pub mod limits;
pub mod size;
pub mod text;
pub mod time;
