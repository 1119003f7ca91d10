//! The service `Volumes` (docs/develop/metadata-volumes.md). In the root group, `list` adds and removes volumes, and `updates` keeps
//! them up to date. In a volume, `follow` takes these updates. In both, `admission` refuses calls for the other.
//!
//! May use: `audit`, `messages`.

mod admission;
mod follow;
mod list;
mod reported;
mod updates;

use std::sync::OnceLock;
use std::time::Duration;

use gfs_proto::volume::Group;
use gfs_proto::{fault, pb};
use parking_lot::Mutex;
use tonic::{Request, Response};

use crate::service::{Answer, Service};

/// How long a volume serves clients without an update. That long, a removed user may still use a volume that is cut off.
fn serving_time() -> Duration {
    Duration::from_secs(fault::tunable_value("volume_lease_s", 600))
}

/// What a master knows about volumes beside its replicated state.
#[derive(Default)]
pub(super) struct VolumeMemory {
    /// This master's group, once its state shows it.
    group: OnceLock<Group>,
    updates: Mutex<updates::Updates>,
    reported: Mutex<reported::ReportedVolumes>,
}

#[gfs_proto::boxed]
impl pb::volumes_server::Volumes for Service {
    async fn list(&self, _: Request<pb::ListVolumesRequest>) -> Answer<pb::ListVolumesReply> {
        Ok(Response::new(self.list_volumes().await?))
    }

    async fn add(&self, request: Request<pb::AddVolumeRequest>) -> Answer<pb::AddVolumeReply> {
        Ok(Response::new(self.add_volume(request.into_inner()).await?))
    }

    async fn attach(&self, request: Request<pb::AttachVolumeRequest>) -> Answer<pb::RevReply> {
        Ok(Response::new(pb::RevReply { rev: self.attach_volume(request.into_inner()).await? }))
    }

    async fn remove(&self, request: Request<pb::RemoveVolumeRequest>) -> Answer<pb::RevReply> {
        Ok(Response::new(pb::RevReply { rev: self.remove_volume(request.into_inner()).await? }))
    }

    async fn await_updates(&self, _: Request<pb::AwaitUpdatesRequest>) -> Answer<pb::RevReply> {
        self.leader.require_leadership()?;
        let rev = self.node.read_index().await?.raw();
        self.update_all_volumes().await?;
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn update(&self, request: Request<pb::UpdateVolumeRequest>) -> Answer<pb::UpdateVolumeReply> {
        Ok(Response::new(self.take_update(request.into_inner()).await?))
    }

    async fn describe(&self, _: Request<pb::DescribeVolumeRequest>) -> Answer<pb::DescribeVolumeReply> {
        Ok(Response::new(self.describe_own_volume().await?))
    }

    async fn retire(&self, _: Request<pb::RetireVolumeRequest>) -> Answer<pb::RevReply> {
        Ok(Response::new(pb::RevReply { rev: self.retire_own_volume().await? }))
    }
}
