//! An emulated server's answers to the leader. They take the time that a disk and a link would need.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pb::chunkserver_server::Chunkserver;
use gfs_proto::{Error, pb};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Request, Response, Status};

use super::emulated::{EmulatedFleet, Machine};

pub(super) const SYNC: Duration = Duration::from_millis(5);
const LINK_BYTES_PER_SECOND: u64 = 1_250_000_000;

pub(super) type Reply<T> = Result<Response<T>, Status>;

#[derive(Clone)]
pub(super) struct Orders {
    pub(super) machine: Arc<Machine>,
    pub(super) fleet: Arc<EmulatedFleet>,
}

impl Orders {
    pub(super) fn check<T>(
        &self,
        request: Request<T>,
        head: impl Fn(&T) -> &Option<pb::OrderHead>,
    ) -> Result<T, Error> {
        let request = request.into_inner();
        self.machine.server.check_order(head(&request).clone())?;
        Ok(request)
    }

    pub(super) fn replica(&self, handle: u64) -> Result<pb::ReplicaReport, Error> {
        self.machine.replicas.get(handle).ok_or(Error::NoSuchChunk { handle: ChunkHandle::from_raw(handle) })
    }

    fn delete(&self, handle: u64, version_max: u64) -> bool {
        let Some(replica) = self.machine.replicas.get(handle).filter(|it| it.version <= version_max) else {
            return false;
        };
        self.machine.set(handle, None);
        self.fleet.check_deletion(&replica);
        true
    }
}

/// When a copy has arrived, after those that the server is receiving already.
pub(super) fn end_of_copy(receiver: &Machine, bytes: u32, limit: u64) -> Instant {
    let rate = if limit == 0 { LINK_BYTES_PER_SECOND } else { limit.min(LINK_BYTES_PER_SECOND) };
    let mut end = receiver.receives_until.lock();
    *end = Instant::now().max(*end) + Duration::from_micros(u64::from(bytes) * 1_000_000 / rate);
    *end
}

#[gfs_proto::boxed]
impl Chunkserver for Orders {
    async fn store_version(&self, request: Request<pb::StoreVersionRequest>) -> Reply<pb::StoreVersionReply> {
        let grant = self.check(request, |it| &it.head)?;
        let (handle, version) = (grant.handle, grant.version);
        let us = grant.head.as_ref().map_or(0, |head| head.server);
        let empty = pb::ReplicaReport { handle, version, ..Default::default() };
        let replica = match self.machine.replicas.get(handle) {
            Some(replica) if replica.version >= version => replica,
            _ if grant.fresh => pb::ReplicaReport { adopted: version, ..empty },
            _ if grant.base.contains(&us) => pb::ReplicaReport { version, ..self.replica(handle)? },
            _ => pb::ReplicaReport { partial: true, ..empty },
        };
        let (version, partial, epoch) = (replica.version, replica.partial, self.machine.server.epoch().raw());
        self.machine.set(handle, Some(replica));
        if grant.primary == us {
            self.machine.grants.lock().insert(handle, grant);
        }
        sleep(SYNC).await;
        Ok(Response::new(pb::StoreVersionReply { version, partial, epoch, ..Default::default() }))
    }

    async fn reconcile(&self, request: Request<pb::ReconcileRequest>) -> Reply<pb::ReconcileReply> {
        let order = self.check(request, |it| &it.head)?;
        let own = self.replica(order.handle)?;
        let grant = self.machine.grants.lock().get(&order.handle).cloned().unwrap_or_default();
        let (mut members, mut end) = (Vec::new(), Instant::now());
        for server in grant.members.iter().map(|member| ServerId::from_raw(member.server)) {
            let failed = Error::MemberFailed { handle: ChunkHandle::from_raw(order.handle), server };
            let member = self.fleet.running(server).ok_or(failed)?;
            if member.replicas.get(order.handle).is_none_or(|replica| replica.partial) {
                end = end.max(end_of_copy(&member, own.length, order.copy_bytes_per_second));
            }
            members.push(member);
        }
        sleep_until(end + SYNC).await;
        for member in members {
            if let Some(replica) = member.replicas.get(order.handle).filter(|it| it.version == order.version)
            {
                self.fleet.copies.fetch_add(replica.partial.into(), Ordering::Relaxed);
                member.set(order.handle, Some(pb::ReplicaReport { adopted: order.version, ..own.clone() }));
            }
        }
        let (length, source_version) = (own.length, own.adopted);
        Ok(Response::new(pb::ReconcileReply { length, source_version, ..Default::default() }))
    }

    async fn activate(&self, request: Request<pb::ActivateRequest>) -> Reply<pb::ActivateReply> {
        let handle = self.replica(self.check(request, |it| &it.head)?.handle)?.handle;
        let grant = self.machine.grants.lock().remove(&handle);
        self.machine.server.note_activation(grant.is_none_or(|grant| grant.writer));
        Ok(Response::new(pb::ActivateReply {}))
    }

    async fn exclude(&self, request: Request<pb::ExcludeRequest>) -> Reply<pb::ExcludeReply> {
        self.check(request, |it| &it.head)?;
        Ok(Response::new(pb::ExcludeReply { epoch: self.machine.server.epoch().raw() }))
    }

    async fn delete_replica(
        &self,
        request: Request<pb::DeleteReplicaRequest>,
    ) -> Reply<pb::DeleteReplicaReply> {
        let order = self.check(request, |it| &it.head)?;
        let deleted = self.delete(order.handle, order.version_max);
        let more_deleted = order.more.iter().map(|it| self.delete(it.handle, it.version_max)).collect();
        sleep(SYNC).await;
        Ok(Response::new(pb::DeleteReplicaReply { deleted, more_deleted }))
    }

    async fn copy_replica(&self, request: Request<pb::CopyReplicaRequest>) -> Reply<pb::CopyReplicaReply> {
        let order = self.check(request, |it| &it.head)?;
        let length = order.length.unwrap_or(self.replica(order.handle)?.length);
        let (handle, version) = (order.copy, order.copy_version);
        let copy = pb::ReplicaReport { handle, version, adopted: version, length, ..Default::default() };
        self.machine.set(handle, Some(copy));
        sleep(SYNC).await;
        Ok(Response::new(pb::CopyReplicaReply { length }))
    }

    async fn inspect_replica(
        &self,
        request: Request<pb::InspectReplicaRequest>,
    ) -> Reply<pb::InspectReplicaReply> {
        let replica = self.machine.replicas.get(self.check(request, |it| &it.head)?.handle);
        let inspected = replica.map(|replica| pb::InspectReplicaReply {
            present: true,
            version: replica.version,
            adopted: replica.adopted,
            length: replica.length,
            partial: replica.partial,
            committed_length: Some(replica.length),
            ..Default::default()
        });
        Ok(Response::new(inspected.unwrap_or_default()))
    }

    async fn probe(&self, request: Request<pb::ProbeRequest>) -> Reply<pb::ProbeReply> {
        self.check(request, |it| &it.head)?;
        Ok(Response::new(pb::ProbeReply { epoch: self.machine.server.epoch().raw() }))
    }

    async fn offer_replica(&self, _: Request<pb::OfferReplicaRequest>) -> Reply<pb::OfferReplicaReply> {
        Err(Status::unimplemented("emulated servers don't call each other"))
    }

    async fn prefetch(&self, _: Request<pb::PrefetchRequest>) -> Reply<pb::PrefetchReply> {
        Err(Status::unimplemented("emulated servers don't call each other"))
    }

    async fn control_disk(&self, _: Request<pb::ControlDiskRequest>) -> Reply<pb::ControlDiskReply> {
        Err(Status::unimplemented("this server's disks are emulated"))
    }

    async fn calls(&self, _: Request<pb::CallsRequest>) -> Reply<pb::CallsReply> {
        Ok(Response::new(pb::CallsReply::default()))
    }

    async fn collect(&self, _: Request<pb::CollectRequest>) -> Reply<pb::CollectReply> {
        Err(Status::unimplemented("emulated servers don't call each other"))
    }

    async fn adopt(&self, _: Request<pb::AdoptRequest>) -> Reply<pb::AdoptReply> {
        Err(Status::unimplemented("emulated servers don't call each other"))
    }
}
