//! The Node calls of CSI.

use std::path::Path;
use std::sync::Arc;

use rustix::fs::StatVfs;
use tonic::{Request, Response, Status};

use super::requests::{Publish, Stage, node_path};
use super::volumes::{Volumes, read_table};
use crate::node::messages::csi::node_service_capability::{Rpc, rpc};
use crate::node::messages::csi::volume_usage::Unit;
use crate::node::messages::csi::{self, node_server};
use crate::node::probe::TIMEOUT;
use crate::node::volume_id::VolumeId;

/// With `VolumeMountGroup` the kubelet leaves `fsGroup` to the driver, and doesn't walk over all files.
const CAPABILITIES: [rpc::Type; 5] = [
    rpc::Type::StageUnstageVolume,
    rpc::Type::GetVolumeStats,
    rpc::Type::VolumeCondition,
    rpc::Type::SingleNodeMultiWriter,
    rpc::Type::VolumeMountGroup,
];
const DEAD: &str = "the mount process has exited: read the log of the node's mounter if it doesn't come back";
const REBOUND: &str = "the volume's mount was started again: restart the containers that don't have mountPropagation: HostToContainer";

type Answer<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(super) struct NodeService {
    pub(super) node: String,
    pub(super) masters: String,
    pub(super) memory: String,
    pub(super) volumes: Arc<Volumes>,
}

#[tonic::async_trait]
impl node_server::Node for NodeService {
    async fn node_stage_volume(
        &self,
        request: Request<csi::NodeStageVolumeRequest>,
    ) -> Answer<csi::NodeStageVolumeResponse> {
        self.volumes.stage(Stage::parse(request.into_inner(), &self.masters, &self.memory)?).await?;
        Ok(Response::new(csi::NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<csi::NodeUnstageVolumeRequest>,
    ) -> Answer<csi::NodeUnstageVolumeResponse> {
        let request = request.into_inner();
        self.volumes
            .unstage(&VolumeId::parse(&request.volume_id)?, &node_path(&request.staging_target_path)?)
            .await?;
        Ok(Response::new(csi::NodeUnstageVolumeResponse {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<csi::NodePublishVolumeRequest>,
    ) -> Answer<csi::NodePublishVolumeResponse> {
        self.volumes.publish(Publish::parse(request.into_inner())?).await?;
        Ok(Response::new(csi::NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<csi::NodeUnpublishVolumeRequest>,
    ) -> Answer<csi::NodeUnpublishVolumeResponse> {
        let request = request.into_inner();
        self.volumes
            .unpublish(&VolumeId::parse(&request.volume_id)?, &node_path(&request.target_path)?)
            .await?;
        Ok(Response::new(csi::NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<csi::NodeGetVolumeStatsRequest>,
    ) -> Answer<csi::NodeGetVolumeStatsResponse> {
        let request = request.into_inner();
        VolumeId::parse(&request.volume_id)?;
        self.measure(&node_path(&request.volume_path)?).await.map(Response::new)
    }

    async fn node_get_capabilities(
        &self,
        _: Request<csi::NodeGetCapabilitiesRequest>,
    ) -> Answer<csi::NodeGetCapabilitiesResponse> {
        let capabilities =
            CAPABILITIES.map(|kind| csi::NodeServiceCapability { rpc: Some(Rpc { r#type: kind.into() }) });
        Ok(Response::new(csi::NodeGetCapabilitiesResponse { capabilities: capabilities.into() }))
    }

    async fn node_get_info(&self, _: Request<csi::NodeGetInfoRequest>) -> Answer<csi::NodeGetInfoResponse> {
        Ok(Response::new(csi::NodeGetInfoResponse { node_id: self.node.clone() }))
    }
}

impl NodeService {
    async fn measure(&self, path: &Path) -> Result<csi::NodeGetVolumeStatsResponse, Status> {
        let table = read_table()?;
        if table.top_at(path).is_none_or(|top| !top.is_gfs) {
            return Err(Status::not_found(format!("no volume is mounted at {}", path.display())));
        }
        let sizes = self.volumes.probe.call(path, TIMEOUT, |path| Ok(rustix::fs::statvfs(path)?)).await;
        let trouble = match &sizes {
            Ok(_) => (table.count_at(path) > 1).then(|| REBOUND.to_owned()),
            Err(_) if self.volumes.probe.is_dead(path).await => Some(DEAD.to_owned()),
            Err(error) => Some(format!("the volume doesn't answer ({error}): run `gfs cluster status`")),
        };
        let condition =
            csi::VolumeCondition { abnormal: trouble.is_some(), message: trouble.unwrap_or_default() };
        // The kubelet drops an answer without sizes, and its condition with it.
        let unknown = || vec![usage(Unit::Bytes, 0, 0)];
        let usage = sizes.as_ref().map_or_else(|_| unknown(), usage_of);
        Ok(csi::NodeGetVolumeStatsResponse { usage, volume_condition: Some(condition) })
    }
}

fn usage_of(sizes: &StatVfs) -> Vec<csi::VolumeUsage> {
    let bytes = |blocks: u64| blocks.saturating_mul(sizes.f_frsize);
    vec![
        usage(Unit::Bytes, bytes(sizes.f_blocks), bytes(sizes.f_bavail)),
        usage(Unit::Inodes, sizes.f_files, sizes.f_ffree),
    ]
}

fn usage(unit: Unit, total: u64, available: u64) -> csi::VolumeUsage {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let used = signed(total.saturating_sub(available));
    csi::VolumeUsage { available: signed(available), total: signed(total), used, unit: unit.into() }
}
