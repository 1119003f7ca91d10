//! Makes a connection to a cluster and ends it: finds a token, logs in, and starts the background tasks.
//!
//! May use: `values`, `state`, `chunk`, `file`.

pub(crate) mod login;
pub(crate) mod open_and_close;
pub(crate) mod tell;
pub mod tokens;
mod volume_cores;
