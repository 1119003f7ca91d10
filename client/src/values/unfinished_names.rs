//! The temporary names of files whose upload is not finished.

use gfs_types::path::{EXPIRING_PREFIX, UNFINISHED_PREFIX};

pub(crate) fn unfinished_name(number: u64) -> String {
    format!("{UNFINISHED_PREFIX}{number:016x}")
}

/// A name for an unfinished file that the leader removes if it stays unchanged.
pub(crate) fn expiring_name(random: u64) -> String {
    format!("{EXPIRING_PREFIX}{:010x}", random >> 24)
}

/// Whether this is the temporary name of a file whose upload is not finished.
pub fn is_unfinished(name: &str) -> bool {
    gfs_types::versions::is_unfinished(name)
}
