//! The ports of the gateway: connections, TLS, timeouts, and the pages for monitoring.
//!
//! May use: `auth`, `config`, `error`, `metrics`, `s3s_fixes`.

pub(crate) mod health_paths;
pub(crate) mod https;
mod incoming_body;
pub(crate) mod monitoring_port;
pub(crate) mod server;
mod trails;
