//! `gfs cluster set`

use anyhow::Result;
use gfs_proto::text::{show_bytes, show_rough_duration};

use crate::args::ClusterSet;
use crate::connection::session::Session;
use crate::output::json::to_millis;
use crate::output::results::ClusterResult;

pub(crate) async fn change_settings(session: &Session, args: &ClusterSet) -> Result<()> {
    if let Some(replicas) = args.min_replicas {
        session.fs.admin().set_min_replicas(replicas).await?;
        session.print(&ClusterResult::MinReplicas { min_replicas: replicas }, || {
            format!("chunks can be written with {replicas} live replicas, or with all if fewer are wanted")
        })?;
    }
    if let Some(time) = args.lost_after {
        session.fs.admin().set_lost_after(time).await?;
        session.print(&ClusterResult::LostAfter { lost_after_ms: to_millis(time) }, || {
            format!("replicas of a chunkserver that is down are replaced after {}", show_rough_duration(time))
        })?;
    }
    if let Some(rate) = args.repair_rate {
        session.fs.admin().set_repair_rate(rate).await?;
        session.print(&ClusterResult::RepairRate { repair_bytes_per_second: rate }, || {
            format!("each chunkserver copies up to {} per second for repairs", show_bytes(rate))
        })?;
    }
    if let Some(allowed) = args.deletions {
        session.fs.admin().set_deletions(allowed).await?;
        session.print(&ClusterResult::Deletions { deletions: allowed }, || {
            let verb = if allowed { "are deleted" } else { "stay, until `gfs cluster set --deletions true`" };
            format!("surplus replicas and expired trash {verb}")
        })?;
    }
    if let Some(period) = args.backup_every {
        session.fs.admin().set_backup_period(period).await?;
        session.print(&ClusterResult::BackupPeriod { backup_every_ms: to_millis(period) }, || {
            if period.is_zero() {
                "no backup is expected".to_owned()
            } else {
                format!("a backup is expected every {}", show_rough_duration(period))
            }
        })?;
    }
    if let Some(hold) = args.hold_version {
        let version = session.fs.admin().hold_version(hold).await?;
        session.print(&ClusterResult::VersionHold { version, version_held: hold }, || {
            if hold {
                format!("the cluster stays at version {version}")
            } else {
                "the cluster version rises when all masters and shadows know the next one".to_owned()
            }
        })?;
    }
    Ok(())
}
