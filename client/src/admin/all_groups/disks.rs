//! The disks of chunkservers. All groups share them, so the root group answers and passes on orders.

use std::sync::Arc;

use gfs_types::disk::ServerDisks;
use gfs_types::id::ServerId;
use gfs_types::pb::DiskAction;
use gfs_types::{Error, Result, pb};

use super::{SHORT_TIMEOUT, Scope, VolumeAnswer};
use crate::state::core::Core;

impl Scope {
    #[gfs_transport::boxed]
    pub(crate) async fn list_disks(&self) -> Result<Vec<ServerDisks>> {
        let details = self.ask_root(|core| async move { core.masters.cluster_details().await }).await?;
        let with_disks = |server: &pb::ServerStatus| {
            ServerDisks::new(
                ServerId::from_raw(server.id),
                server.alive,
                details.disks_of(server.id).to_vec(),
            )
        };
        Ok(details.status.servers.iter().map(with_disks).collect())
    }

    #[gfs_transport::boxed]
    pub(crate) async fn drain_disk(&self, server: ServerId, directory: &str) -> Result<()> {
        let drain = |core| order_disks(core, server, directory, DiskAction::Drain);
        let all = &Self::all(&self.root);
        let check_and_drain = |root| async move {
            // A volume only checks whether its own chunks can move. A silent one must not keep a bad disk in use.
            let mut answers = all.ask_others(Some(SHORT_TIMEOUT), drain).await.into_iter();
            let refusal = answers.find_map(|VolumeAnswer { volume, answer }| {
                let Err(Error::BadArgument { what }) = answer else { return None };
                Some(Error::bad_argument(format!("volume {}: {what}", volume.path)))
            });
            match refusal {
                Some(refusal) => Err(refusal),
                None => drain(root).await.map(drop),
            }
        };
        self.ask_root(check_and_drain).await
    }

    pub(crate) async fn undrain_disk(&self, server: ServerId, directory: &str) -> Result<()> {
        self.ask_root(|core| order_disks(core, server, directory, DiskAction::Undrain)).await.map(drop)
    }

    pub(crate) async fn scrub_disks(&self, server: ServerId, directory: Option<&str>) -> Result<Vec<String>> {
        self.ask_root(|core| order_disks(core, server, directory.unwrap_or_default(), DiskAction::Scrub))
            .await
    }
}

/// Returns the directories of the disks that have taken the order. Repeating it does no harm.
#[gfs_transport::boxed]
async fn order_disks(
    core: Arc<Core>,
    server: ServerId,
    disk: &str,
    action: DiskAction,
) -> Result<Vec<String>> {
    let request =
        pb::OrderDisksRequest { server: server.raw(), directory: disk.into(), action: action.into() };
    Ok(core.masters.ask_upgraded_leader(rpc!(servers.order_disks(request))).await?.directories)
}
