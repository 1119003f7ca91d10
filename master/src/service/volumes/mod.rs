//! The service `Volumes` (docs/develop/metadata-volumes.md). In the root group, `list` adds and removes volumes, and `updates` keeps
//! them up to date. In a volume, `follow` takes these updates. In both, `admission` refuses calls for the other.
//!
//! May use: `audit`, `context`, `messages`.

pub(super) mod admission;
mod follow;
pub(super) mod list;
mod reported;
pub(super) mod updates;

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::{Result, fault, pb};
use tonic::{Request, Response};

use crate::overview::Measured;
use crate::service::Answer;
use crate::service::context::Context;
use futures::future::BoxFuture;
use updates::VolumeUpdater;

/// How long a volume serves clients without an update. That long, a removed user may still use a volume that is cut off.
fn serving_time() -> Duration {
    Duration::from_secs(fault::tunable_value("volume_lease_s", 600))
}

/// The overview that a volume sends to its root group. This is a trait because the overview itself asks about volumes.
pub(crate) trait OverviewSource: Send + Sync {
    fn measured(&self) -> BoxFuture<'_, Result<Arc<Measured>>>;
}

/// The service `Volumes`.
pub(crate) struct VolumeService {
    context: Arc<Context>,
    volumes: Arc<VolumeUpdater>,
    overview: Arc<dyn OverviewSource>,
}

impl VolumeService {
    pub(super) fn new(
        context: Arc<Context>,
        volumes: Arc<VolumeUpdater>,
        overview: Arc<dyn OverviewSource>,
    ) -> Self {
        Self { context, volumes, overview }
    }
}

#[gfs_proto::boxed]
impl pb::volumes_server::Volumes for VolumeService {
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
        self.context.require_leadership()?;
        let rev = self.context.node.read_index().await?.raw();
        self.volumes.update_all_volumes().await?;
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
