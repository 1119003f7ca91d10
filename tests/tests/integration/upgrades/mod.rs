//! The data, servers and clients of earlier releases.

mod held_version;
pub(crate) mod mixed_masters;
pub(crate) mod rolling;
pub(crate) mod stored_data;

use gfs_tests::Release;

fn release_at(commit: &str) -> Release {
    Release::ALL.into_iter().find(|release| release.commit() == commit).unwrap()
}
