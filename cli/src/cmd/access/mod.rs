//! The commands that decide who may use the cluster: tokens, users, invitations, keys for S3, share links, and `gfs access`.
//!
//! May use: nothing beside it.

pub(crate) mod access_file;
pub(crate) mod login;
mod policy_file;
pub(crate) mod readable;
pub(crate) mod s3_keys;
pub(crate) mod securing;
pub(crate) mod share_links;
pub(crate) mod user_and_invite;
mod who_can_read;
