//! Who sends a request, and what it may do: its access key and signature, and the connection that acts for its
//! user.
//!
//! May use: `access_keys`, `config`, `error`, `mapping`, `metrics`, `policy`, `settings`, `storage`,
//! `unsupported_headers`.

pub(crate) mod access_check;
mod audit;
pub(crate) mod bucket_domains;
mod decision;
pub(crate) mod operations;
pub(crate) mod origin;
pub(crate) mod request_context;
pub(crate) mod ruling;
pub(crate) mod signature_v2;
pub(crate) mod signed_headers;
pub(crate) mod user_connections;
