//! The gRPC service for the leader and other chunkservers. Its handlers only pass each request on to the
//! `Chunkserver` of its group.

use std::sync::Arc;

use gfs_proto::pb;
use gfs_proto::pb::bulk_grants_server::BulkGrants;
use gfs_proto::pb::chunkserver_server::Chunkserver as Service;
use gfs_proto::trace::{self, Place, keep_worst};
use tonic::{Request, Response, Status};

use super::{bulk_grants, disks, garbage, grant, prefetch, reconcile};
use crate::data::PushBuffer;
use crate::state::groups::Groups;

#[derive(Clone)]
pub(crate) struct ControlService(pub(crate) Arc<Groups>, pub(crate) Arc<PushBuffer>);

/// Maximum number of spans in an answer. The leader joins the answers of all chunkservers.
const NOTES_MAX: usize = 256;

type Reply<T> = Result<Response<T>, Status>;

#[gfs_proto::boxed]
impl Service for ControlService {
    async fn store_version(&self, request: Request<pb::StoreVersionRequest>) -> Reply<pb::StoreVersionReply> {
        let request = request.into_inner();
        Ok(Response::new(grant::store_version(self.0.for_order(request.handle)?, request)?))
    }

    async fn reconcile(&self, request: Request<pb::ReconcileRequest>) -> Reply<pb::ReconcileReply> {
        let request = request.into_inner();
        Ok(Response::new(reconcile::reconcile(self.0.for_order(request.handle)?, request).await?))
    }

    async fn activate(&self, request: Request<pb::ActivateRequest>) -> Reply<pb::ActivateReply> {
        let request = request.into_inner();
        grant::activate(self.0.for_order(request.handle)?, &request)?;
        Ok(Response::new(pb::ActivateReply {}))
    }

    async fn exclude(&self, request: Request<pb::ExcludeRequest>) -> Reply<pb::ExcludeReply> {
        let request = request.into_inner();
        Ok(Response::new(grant::exclude(self.0.for_order(request.handle)?, &request)?))
    }

    async fn delete_replica(
        &self,
        request: Request<pb::DeleteReplicaRequest>,
    ) -> Reply<pb::DeleteReplicaReply> {
        let request = request.into_inner();
        Ok(Response::new(garbage::delete_replicas(self.0.for_order(request.handle)?, request).await?))
    }

    async fn copy_replica(&self, request: Request<pb::CopyReplicaRequest>) -> Reply<pb::CopyReplicaReply> {
        let server = self.0.for_order(request.get_ref().handle)?.clone();
        let (copier, pushed) = (server.clone(), self.1.clone());
        let copy = move || grant::copy_replica(&copier, &request.into_inner(), &pushed);
        let _waiting = trace::waiting(Place::Disk);
        let made = self.0.root.environment.workers.run(copy).await??;
        if let Some(appending) = made.appending {
            appending.await.map_err(server.to_wire_error())?;
        }
        Ok(Response::new(pb::CopyReplicaReply { length: made.length }))
    }

    async fn offer_replica(&self, request: Request<pb::OfferReplicaRequest>) -> Reply<pb::OfferReplicaReply> {
        let request = request.into_inner();
        Ok(Response::new(prefetch::offer_replica(self.0.for_order(request.handle)?, request)?))
    }

    async fn prefetch(&self, request: Request<pb::PrefetchRequest>) -> Reply<pb::PrefetchReply> {
        let request = request.into_inner();
        Ok(Response::new(prefetch::prefetch(self.0.for_order(request.handle)?, request).await?))
    }

    async fn inspect_replica(
        &self,
        request: Request<pb::InspectReplicaRequest>,
    ) -> Reply<pb::InspectReplicaReply> {
        let request = request.into_inner();
        Ok(Response::new(grant::inspect_replica(self.0.for_order(request.handle)?, &request)?))
    }

    async fn probe(&self, request: Request<pb::ProbeRequest>) -> Reply<pb::ProbeReply> {
        let head = request.into_inner().head;
        let server = self.0.for_order_of(head.as_ref());
        server.check_order_and_note_term(head)?;
        let epoch = server.epoch().raw();
        Ok(Response::new(pb::ProbeReply { epoch }))
    }

    async fn control_disk(&self, request: Request<pb::ControlDiskRequest>) -> Reply<pb::ControlDiskReply> {
        let request = request.into_inner();
        Ok(Response::new(disks::control_disk(self.0.for_order_of(request.head.as_ref()), request).await?))
    }

    async fn calls(&self, request: Request<pb::CallsRequest>) -> Reply<pb::CallsReply> {
        let name = self.0.root.identity()?.1.to_string();
        let mut notes = self.0.root.span_store.find(request.get_ref(), &name);
        let left_out = keep_worst(&mut notes, NOTES_MAX) as u64;
        Ok(Response::new(pb::CallsReply { notes, name, left_out, ..Default::default() }))
    }

    async fn collect(&self, request: Request<pb::CollectRequest>) -> Reply<pb::CollectReply> {
        let request = request.into_inner();
        Ok(Response::new(reconcile::describe_content(self.0.for_order(request.handle)?, &request)?))
    }

    async fn adopt(&self, request: Request<pb::AdoptRequest>) -> Reply<pb::AdoptReply> {
        let request = request.into_inner();
        reconcile::adopt(self.0.for_order(request.handle)?, request).await?;
        Ok(Response::new(pb::AdoptReply {}))
    }
}

#[gfs_proto::boxed]
impl BulkGrants for ControlService {
    async fn take_part(&self, request: Request<pb::TakePartRequest>) -> Reply<pb::TakePartReply> {
        let request = request.into_inner();
        Ok(Response::new(
            bulk_grants::take_part(self.0.for_order(first_handle(&request.grants))?, request).await?,
        ))
    }

    async fn fetch_kept(&self, request: Request<pb::FetchKeptRequest>) -> Reply<pb::FetchKeptReply> {
        let request = request.into_inner();
        Ok(Response::new(bulk_grants::read_kept(self.0.for_order(first_handle(&request.grants))?, &request)?))
    }
}

fn first_handle(grants: &[pb::BulkGrant]) -> u64 {
    grants.first().map_or(0, |grant| grant.handle)
}
