//! Who sends a request, and what it may do: its access key and signature, and the connection that acts for its
//! user.
//!
//! May use: `access_keys`, `config`, `error`, `mapping`, `metrics`, `settings`, `storage`, `unsupported_headers`.

pub(crate) mod access_check;
pub(crate) mod bucket_domains;
pub(crate) mod request_context;
pub(crate) mod signature_v2;
pub(crate) mod signed_headers;
pub(crate) mod user_connections;
