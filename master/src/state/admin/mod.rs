//! Commands about the cluster itself: its servers, its keys and users, its version, and its checks.
//!
//! May use: `change`, `chunks`, `id_skip`, `lookup`, `metadata`, `namespace`, `schema`.

pub(crate) mod access;
pub(crate) mod checks;
pub(crate) mod registration;
pub(crate) mod version_upgrade;
