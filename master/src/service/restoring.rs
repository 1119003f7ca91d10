//! Holds back the calls that need the chunks of files, or locks, until restored masters have completed their files.

use std::sync::atomic::Ordering;

use gfs_proto::method::{Method, Restore};
use gfs_proto::{Error, Result};
use gfs_state::incarnation;
use gfs_state::lookup::read;

use crate::service::Service;

/// Maximum number of silent chunkservers that an error names.
const NAMED_MAX: usize = 8;

impl Service {
    // Guard used_before_restored: a reader would get chunks of different times, and a writer's chunk would hide a later one.
    pub(super) fn check_is_restored(&self, method: Method) -> Result<()> {
        if self.is_restored.load(Ordering::Relaxed) || method.classes().restore == Restore::Proceeds {
            return Ok(());
        }
        let view = self.node.view();
        if incarnation::is_restoring(&view)? {
            return Err(self.restoring_error()?);
        }
        // A running master never sees a restore begin, unless it is still waiting for its first state.
        self.is_restored.store(read::settings(&view).is_ok(), Ordering::Relaxed);
        Ok(())
    }

    fn restoring_error(&self) -> Result<Error> {
        let awaited = self.soft.with(|cluster, view, now| cluster.awaited_by_restore(view, now))?;
        let Some(first) = awaited.first().filter(|_| self.soft.servers_had_time_to_report()) else {
            return Ok(Error::Busy {
                what: "the cluster, whose masters complete the restored files,".to_owned(),
            });
        };
        let named: Vec<String> = awaited.iter().take(NAMED_MAX).map(ToString::to_string).collect();
        let more = if awaited.len() > NAMED_MAX { " and others" } else { "" };
        let what = format!(
            "{}{more} may have the latest chunks of restored files: start each, or give it up as in `gfs server forget {first}`. \
             Until then the cluster",
            named.join(", ")
        );
        Ok(Error::Busy { what })
    }
}
