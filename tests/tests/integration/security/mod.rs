//! Secured clusters: authentication, TLS, permissions and the audit log.

pub(crate) mod access_table;
pub(crate) mod audit_and_backups;
pub(crate) mod authentication;
pub(crate) mod chunk_tokens;
pub(crate) mod confined_tokens;
pub(crate) mod expiry;
pub(crate) mod permissions;
pub(crate) mod recipes;
pub(crate) mod rotation;
pub(crate) mod users_shell;
