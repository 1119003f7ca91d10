//! Holds back the calls that need the chunks of files, or locks, until restored masters have completed their files.

use std::sync::atomic::Ordering;

use gfs_proto::access::table::Method;
use gfs_proto::{Error, Result};

use crate::service::Service;
use crate::state::incarnation;
use crate::state::lookup::read;

fn needs_restored_files(method: Method) -> bool {
    use Method::*;
    matches!(
        method,
        MasterLocate
            | MasterFindLease
            | MasterAddChunk
            | MasterSnapshot
            | MasterCheckChunks
            | MasterListOrphans
            | MasterReleaseOrphans
            | VersionsReleaseOrphans
            | VersionsLook
            | FilesLook
            | FilesLookAll
            | FilesTruncate
            | FilesSettle
            | DraftsPublishInto
            | ServersSurvey
            | LocksLock
    )
}

impl Service {
    // Guard used_before_restored: a reader would get chunks of different times, and a writer's chunk would hide a later one.
    pub(super) fn check_is_restored(&self, method: Method) -> Result<()> {
        if self.is_restored.load(Ordering::Relaxed) || !needs_restored_files(method) {
            return Ok(());
        }
        let view = self.node.view();
        if incarnation::is_restoring(&view)? {
            return Err(Error::Busy {
                what: "the cluster, whose masters complete the restored files,".to_owned(),
            });
        }
        // A running master never sees a restore begin, unless it is still waiting for its first state.
        self.is_restored.store(read::settings(&view).is_ok(), Ordering::Relaxed);
        Ok(())
    }
}
