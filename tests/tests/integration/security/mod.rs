//! Secured clusters: authentication, TLS, permissions and the audit log.

pub(crate) mod access_file;
pub(crate) mod access_table;
pub(crate) mod audit_and_backups;
pub(crate) mod authentication;
pub(crate) mod chunk_tokens;
pub(crate) mod confined_tokens;
pub(crate) mod expiry;
pub(crate) mod losing_access;
pub(crate) mod permissions;
pub(crate) mod private_buckets;
pub(crate) mod recipes;
pub(crate) mod rotation;
pub(crate) mod share_links;
pub(crate) mod users_shell;
