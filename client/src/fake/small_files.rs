//! A fake master's service for small files.

use gfs_types::frame::{Frame, Head, Kind};
use gfs_types::id::{ChunkHandle, ServerId};
use gfs_types::pb::drafts_server::Drafts;
use gfs_types::{Error, pb};
use tonic::{Request, Response, Status};

use super::chunkserver::Answer;
use super::files_service::Spot;
use super::master::FakeMaster;
use super::{Cluster, replica};

impl FakeMaster {
    fn check_drafts(&self) -> Result<(), Status> {
        match self.fake.with(|cluster| cluster.takes_drafts) {
            true => Ok(()),
            false => Err(Status::unimplemented("")),
        }
    }
}

#[gfs_transport::boxed]
impl Drafts for FakeMaster {
    async fn begin(&self, request: Request<pb::BeginRequest>) -> Result<Response<pb::BeginReply>, Status> {
        self.check_drafts()?;
        let pb::BeginRequest { count, late_servers, .. } = request.into_inner();
        self.call("begin", |cluster| {
            let mut draft = || {
                let handle = cluster.new_chunk();
                let mut members = cluster.live_servers();
                members.sort_by_key(|server| late_servers.contains(server));
                members.truncate(3);
                let servers = members.iter().map(|server| replica(*server)).collect();
                cluster.chunks.get_mut(&handle).unwrap().members = members;
                pb::Draft { handle, servers, ..Default::default() }
            };
            Ok(pb::BeginReply { drafts: (0..count.max(1)).map(|_| draft()).collect(), can_inherit: false })
        })
        .await
    }

    async fn publish(&self, request: Request<pb::PublishRequest>) -> Result<Response<pb::FileReply>, Status> {
        self.check_drafts()?;
        let request = request.into_inner();
        self.change_once("publish", request.request, |cluster| publish(cluster, request)).await
    }

    async fn publish_all(
        &self,
        request: Request<pb::PublishAllRequest>,
    ) -> Result<Response<pb::PublishAllReply>, Status> {
        self.check_drafts()?;
        let request = request.into_inner();
        self.change_once("publish_all", request.request, |cluster| {
            let files = request.files.into_iter().map(|file| publish(cluster, file).unwrap_or_default());
            Ok(pb::PublishAllReply { files: files.collect() })
        })
        .await
    }

    async fn publish_into(
        &self,
        request: Request<pb::PublishIntoRequest>,
    ) -> Result<Response<pb::FileReply>, Status> {
        self.check_drafts()?;
        let request = request.into_inner();
        self.change_once("publish_into", request.request, |cluster| {
            let id = request.file;
            let chunks = cluster.files.get_mut(&id).unwrap();
            if !chunks.is_empty() {
                return Err(Error::Changed { what: format!("e{id}") });
            }
            chunks.push(request.handle);
            let attributes = cluster.attributes.get_mut(&id).unwrap();
            (attributes.length, attributes.settled) = (Some(request.length), true);
            let file = Some(pb::Attributes { chunk_count: 1, ..attributes.clone() });
            Ok(pb::FileReply { file, rev: cluster.next_rev(), ..Default::default() })
        })
        .await
    }
}

fn publish(cluster: &mut Cluster, request: pb::PublishRequest) -> Result<pb::FileReply, Error> {
    let path = request.target.unwrap().path;
    if request.replace
        && let Some(id) = cluster.names.get(&path).copied()
    {
        cluster.check(&Spot { id, path: path.clone() }, request.condition)?;
        cluster.names.remove(&path);
    }
    let id = cluster.add(&path, pb::FileKind::File)?;
    if request.length > 0 {
        let chunk = &cluster.chunks[&request.handle];
        assert_eq!(chunk.bytes.len() as u64, request.length);
        assert_eq!(chunk.drafted.len(), chunk.members.len(), "a server lacks the content");
        cluster.files.get_mut(&id).unwrap().push(request.handle);
    }
    let attributes = cluster.attributes.get_mut(&id).unwrap();
    (attributes.length, attributes.settled) = (Some(request.length), true);
    Ok(cluster.alter(&Spot { id, path }, request.changes))
}

/// Stores a draft on a server, and on those to which it passes the draft.
pub(super) fn store(cluster: &mut Cluster, id: u64, question: &Frame, payload: &[u8]) -> Answer {
    let handle: ChunkHandle = question.head.handle;
    let meta: pb::DraftMeta = question.meta()?;
    if let Some(dead) = meta.others.iter().find(|other| cluster.dead.contains(&other.server)) {
        return Err(Error::MemberFailed { handle, server: ServerId::from_raw(dead.server) });
    }
    let chunk = cluster.chunks.get_mut(&handle.raw()).unwrap();
    for server in meta.others.iter().map(|other| other.server).chain([id]) {
        assert!(chunk.drafted.insert(server), "a draft was sent again");
    }
    chunk.bytes = payload.to_vec();
    Ok((Frame::new(Head::new(Kind::Done, 0), &()), Vec::new()))
}
