//! Commands about the cluster itself: its servers, its keys and users, and its version.

pub mod access;
pub(crate) mod registration;
pub mod version_upgrade;
