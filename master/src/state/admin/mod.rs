//! Commands about the cluster itself: its servers, its keys and users, its version, its checks, and its volumes.
//!
//! May use: `change`, `chunks`, `id_skip`, `lookup`, `metadata`, `namespace`, `schema`.

pub(crate) mod access;
pub(crate) mod checks;
pub(crate) mod own_volume;
pub(crate) mod registration;
pub(crate) mod version_upgrade;
pub(crate) mod volume_list;
