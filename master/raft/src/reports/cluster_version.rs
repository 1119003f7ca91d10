//! The cluster version decides which log commands the masters may use. A master that finds an unknown command
//! in the log has to stop. So the leader raises the version only after every master and shadow has reported
//! that it knows the next version.
//!
//! After that, a return to an older release is impossible. So during an upgrade an operator can make a master
//! *hold* the version, which keeps it from rising.

use std::path::{Path, PathBuf};
use std::{fs, io};

use gfs_proto::files::{none_if_absent, replace_file};
use gfs_proto::id::MasterId;
use gfs_proto::{Error, Result};
use gfs_state::schema::command::LEVEL;
use parking_lot::Mutex;

use crate::Member;
use crate::reports::peer_reports::PeerReports;
use crate::storage::store::sync_dir;

/// Cluster version 1, the last one before files got attributes. The oldest release (git commit 5ff9131) knows
/// only version 0, and stops if it finds a command of version 1 in the log.
pub const BEFORE_FILES: u32 = 1;

/// Name of the file that stores an operator's limit for the cluster version. Without the file there is no limit.
const HELD: &str = "held-version";
/// Maximum length of the release name that another master reports.
const RELEASE_BYTES_MAX: usize = 128;

/// What a master reports about itself with each request for the leader's read index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionReport {
    /// Software release and commit; empty if the master is too old to report them (commit 5ff9131 or earlier).
    pub release: String,
    /// The highest cluster version that this master allows.
    pub level: u32,
    /// Whether an operator told the master to keep the version from rising.
    pub holds: bool,
}

#[derive(Debug, Default)]
pub(crate) struct OwnReleaseAndVersionLimit {
    release: String,
    /// The file that stores `held`.
    path: PathBuf,
    /// An operator's limit for the cluster version.
    held: Mutex<Option<u32>>,
    /// Locked while the file is written: a client repeats its call if the disk is slow.
    writing: Mutex<()>,
}

impl OwnReleaseAndVersionLimit {
    /// Reads from the data directory whether this master keeps the cluster version from rising.
    pub(crate) fn open(release: &str, dir: &Path) -> Result<Self> {
        let path = dir.join(HELD);
        let unusable = |why: &dyn std::fmt::Display| {
            Error::bad_argument(format!(
                "can't read {}, the file that holds the cluster version at a fixed value ({why}): remove this file to allow the version to rise",
                path.display()
            ))
        };
        let text = none_if_absent(&path, fs::read_to_string(&path)).map_err(|error| unusable(&error))?;
        let held = text.map(|text| text.trim().parse().map_err(|error| unusable(&error))).transpose()?;
        Ok(Self { release: release.to_owned(), path, held: Mutex::new(held), writing: Mutex::default() })
    }

    pub(crate) fn report(&self) -> VersionReport {
        let held = *self.held.lock();
        let level = held.map_or(LEVEL, |held| held.min(LEVEL));
        VersionReport { release: self.release.clone(), level, holds: held.is_some() }
    }

    /// Keeps the cluster version from rising above `version`; `None` removes the limit. The setting is durable.
    /// Blocks on the disk.
    pub(crate) fn store_version_limit(&self, version: Option<u32>) -> io::Result<()> {
        let _writing = self.writing.lock();
        if let Some(version) = version {
            replace_file(&self.path, format!("{version}\n").as_bytes())?;
        } else {
            match fs::remove_file(&self.path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(()) | Err(_) => {}
            }
            self.path.parent().map_or(Ok(()), sync_dir)?;
        }
        *self.held.lock() = version;
        Ok(())
    }
}

/// The latest reports of the other masters about themselves.
#[derive(Debug, Default)]
pub(crate) struct VersionReports(PeerReports<VersionReport>);

impl VersionReports {
    pub(crate) fn record(&self, master: MasterId, mut report: VersionReport) {
        report.release.truncate(report.release.floor_char_boundary(RELEASE_BYTES_MAX));
        self.0.record(master, report);
    }

    pub(crate) fn report_of(&self, master: MasterId) -> Option<VersionReport> {
        self.0.of(master)
    }

    /// The newest version that this master and all of `others` allow; 0 if one of them has not reported its version.
    pub(crate) fn common_level(&self, others: impl Iterator<Item = MasterId>, own: u32) -> u32 {
        others.map(|master| self.0.of(master).map_or(0, |report| report.level)).fold(own, u32::min)
    }
}

/// The error that says why the masters can't use a cluster version yet, and what to do.
pub(crate) fn version_too_low_error(version: u32, masters: &[(Member, Option<VersionReport>)]) -> Error {
    let mut is_certain = false;
    let mut reasons = Vec::new();
    for (member, report) in masters {
        let role = if member.shadow { "shadow" } else { "master" };
        let master = format!("{role} {} at {}", member.id.name(), member.address);
        match report {
            Some(report) if report.level >= version => {}
            Some(report) if report.holds => {
                is_certain = true;
                reasons.push(format!(
                    "{master} holds the version: `gfs cluster set --hold-version false` lets it rise"
                ));
            }
            Some(report) => {
                is_certain = true;
                let release = if report.release.is_empty() { "5ff9131 or older" } else { &report.release };
                reasons.push(format!("{master} runs release {release}: upgrade it"));
            }
            None => reasons.push(format!("{master} has not reported its version: start it if it is down")),
        }
    }
    let text = format!("this needs cluster version {version}; {}", reasons.join("; "));
    // A missing report is a temporary error: a master that has just started reports its version within a second.
    if is_certain { Error::NotUpgraded { what: text } } else { Error::unavailable(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(level: u32) -> VersionReport {
        VersionReport { release: "0.3.0".into(), level, holds: false }
    }

    #[test]
    fn common_version_is_the_lowest_of_all_masters() {
        let levels = VersionReports::default();
        let common =
            |masters: &[u64]| levels.common_level(masters.iter().copied().map(MasterId::from_raw), 3);
        assert_eq!((common(&[]), common(&[2])), (3, 0));
        levels.record(MasterId::from_raw(2), report(5));
        assert_eq!((common(&[2]), common(&[2, 3])), (3, 0));
        levels.record(MasterId::from_raw(3), report(1));
        assert_eq!(common(&[2, 3]), 1);
    }

    #[test]
    fn held_version_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open = || OwnReleaseAndVersionLimit::open("0.3.0", dir.path()).unwrap();
        assert_eq!(open().report(), report(LEVEL));
        for version in [0, 1] {
            open().store_version_limit(Some(version)).unwrap();
            assert_eq!(open().report(), VersionReport { holds: true, ..report(version) });
        }
        open().store_version_limit(None).unwrap();
        open().store_version_limit(None).unwrap();
        assert_eq!(open().report(), report(LEVEL));
        fs::write(dir.path().join(HELD), "new").unwrap();
        assert!(
            OwnReleaseAndVersionLimit::open("", dir.path())
                .unwrap_err()
                .to_string()
                .contains("remove this file")
        );
    }

    #[test]
    fn error_for_low_cluster_version_names_next_step() {
        let member = |id, shadow: bool| Member {
            id: MasterId::from_raw(id),
            address: format!("m:{id}"),
            voter: !shadow,
            shadow,
        };
        let refused = |masters: &[(Member, Option<VersionReport>)]| version_too_low_error(2, masters);
        let old = Some(VersionReport { release: String::new(), level: 1, holds: false });
        let error = refused(&[(member(1, false), Some(report(2))), (member(2, true), old)]);
        let text = "this needs cluster version 2; shadow m2 at m:2 runs release 5ff9131 or older: upgrade it";
        assert_eq!(error, Error::NotUpgraded { what: text.into() });
        let held = Some(VersionReport { holds: true, ..report(1) });
        let error = refused(&[(member(1, false), held)]);
        assert!(error.to_string().contains("--hold-version false"), "{error}");
        // A missing report is a temporary error: the master may have just started.
        assert!(matches!(refused(&[(member(3, false), None)]), Error::Unavailable { .. }));
    }
}
