//! Commands about the cluster itself: its servers, its keys, users and share links, its version, its checks, and its volumes.
//!
//! May use: `change`, `chunks`, `id_skip`, `lookup`, `metadata`, `namespace`, `schema`.

pub mod access;
pub mod checks;
pub mod own_volume;
pub mod registration;
pub mod share_links;
pub mod version_upgrade;
pub mod volume_list;
