//! The commands that back up and restore the metadata of the masters, and the encryption of backups.
//!
//! May use: `cluster`.

pub(crate) mod backup_and_restore;
pub(crate) mod encryption;
pub(crate) mod key_files;
mod volume_restore;
