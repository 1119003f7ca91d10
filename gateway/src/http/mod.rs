//! The ports of the gateway: connections, TLS, timeouts, CORS, and the pages for monitoring.
//!
//! May use: `auth`, `config`, `error`, `forms`, `metrics`, `s3s_fixes`, `settings`, `unsupported_headers`.

mod congestion;
mod cors;
pub(crate) mod health_paths;
pub(crate) mod https;
mod incoming_body;
pub(crate) mod monitoring_port;
pub(crate) mod routing;
pub(crate) mod sandbox;
pub(crate) mod server;
mod traces;
