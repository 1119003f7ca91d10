//! Commands about the cluster itself: its servers, its keys and users, and its version.

pub(crate) mod access;
pub(crate) mod registration;
pub(crate) mod version_upgrade;
