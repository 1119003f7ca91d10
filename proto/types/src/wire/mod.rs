//! What travels between processes: data frames, and the lists of all calls and their messages.
//!
//! May use: `error`, `id`, `units`.

pub mod buffer;
pub mod frame;
pub mod method;
pub mod schema;
mod span;
pub(crate) mod unary;
