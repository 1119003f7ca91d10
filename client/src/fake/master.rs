//! A fake master: it has a namespace of files, grants leases at once, and stores replies.

use futures::StreamExt;
use gfs_transport::leader::{CLUSTER_KEY, REV_KEY};
use gfs_transport::net::Net;
use gfs_types::pb::drafts_server::DraftsServer;
use gfs_types::pb::files_server::FilesServer;
use gfs_types::pb::master_server::{Master, MasterServer};
use gfs_types::pb::masters_server::MastersServer;
use gfs_types::{Error, pb};
use prost::Message;
use tonic::{Request, Response, Status};

use super::{CHUNK_BYTES, Cluster, Fake, Verdict, cluster_of, replica};

pub(super) async fn serve(fake: Fake, id: u64) {
    let listener = fake.net.listen(&format!("m{id}:1")).await.unwrap();
    let incoming = futures::stream::unfold(listener, |mut listener| async move {
        let accepted = listener.accept().await;
        Some((accepted, listener))
    });
    let door = fake.clone();
    let check = move |request: Request<()>| {
        door.with(|cluster| cluster.master_requests += 1);
        let meant = request.metadata().get(CLUSTER_KEY).map(|value| value.to_str().unwrap().to_owned());
        let (ours, looks) = door.with(|cluster| (cluster_of(cluster, id), !cluster.answers_everybody));
        let ours = ours.to_string();
        match meant.filter(|_| looks) {
            Some(theirs) if theirs != ours => Err(Error::WrongCluster { ours, theirs }.into()),
            Some(_) | None => Ok(request),
        }
    };
    let files = FilesServer::with_interceptor(FakeMaster { fake: fake.clone(), id }, check.clone());
    let drafts = DraftsServer::with_interceptor(FakeMaster { fake: fake.clone(), id }, check.clone());
    let masters = MastersServer::with_interceptor(FakeMaster { fake: fake.clone(), id }, check.clone());
    let service = MasterServer::with_interceptor(FakeMaster { fake, id }, check);
    tonic::transport::Server::builder()
        .add_service(service)
        .add_service(files)
        .add_service(drafts)
        .add_service(masters)
        .serve_with_incoming(incoming.boxed())
        .await
        .unwrap();
}

pub(super) struct FakeMaster {
    pub(super) fake: Fake,
    id: u64,
}

impl FakeMaster {
    /// Carries out, refuses or ignores a call, as the test's [`Verdict`] says.
    pub(super) async fn call<T>(
        &self,
        name: &str,
        answer: impl FnOnce(&mut Cluster) -> Result<T, Error>,
    ) -> Result<Response<T>, Status> {
        let verdict = self.fake.verdict(&format!("m{} {name}", self.id));
        if let Verdict::Refuse(error) = verdict {
            return Err(error.into());
        }
        let (leader, foreign) =
            self.fake.with(|cluster| (cluster.leader, cluster.foreign.contains(&self.id)));
        if leader != self.id && !foreign {
            return Err(Error::NotLeader { leader: Some(format!("m{leader}:1")) }.into());
        }
        if verdict == Verdict::Silence {
            futures::future::pending::<()>().await;
        }
        if let Verdict::Late(time) = verdict {
            tokio::time::sleep(time).await;
        }
        let answer = self.fake.with(answer);
        if verdict == Verdict::LoseReply {
            return Err(Status::unavailable("the connection broke"));
        }
        answer.map(Response::new).map_err(|error| {
            let mut status = Status::from(error);
            status.metadata_mut().insert(REV_KEY, self.fake.with(|cluster| cluster.rev).into());
            status
        })
    }

    /// Makes a change once for each request id. A repeated request gets the stored reply.
    pub(super) async fn change_once<T: Message + Default>(
        &self,
        name: &str,
        request: Option<pb::RequestId>,
        change: impl FnOnce(&mut Cluster) -> Result<T, Error>,
    ) -> Result<Response<T>, Status> {
        let request = request.unwrap();
        let key = (request.client, request.sequence);
        let name = format!("{name} {}:{}", request.client, request.sequence);
        self.call(&name, |cluster| {
            cluster.first_unacked = request.first_unacked;
            if cluster.expired.contains(&request.client) {
                return Err(Error::SessionExpired {
                    client: gfs_types::id::ClientId::from_raw(request.client),
                });
            }
            let first = cluster.windows.entry(request.client).or_default();
            *first = request.first_unacked.max(*first);
            if request.sequence >= *first + 1024 {
                return Err(Error::Busy { what: "the session's window of requests".into() });
            }
            if !cluster.replies.contains_key(&key) {
                let reply = change(cluster).map(|reply| reply.encode_to_vec().into());
                cluster.replies.insert(key, reply);
            }
            cluster.replies[&key].clone().map(|reply| T::decode(reply).unwrap())
        })
        .await
    }
}

pub(super) fn not_found(what: &str) -> Error {
    Error::NotFound { what: what.to_owned() }
}

/// An entry as release 5ff9131 reports it: that release knows only files and directories.
fn entry(cluster: &Cluster, id: u64, name: &str) -> Option<pb::Entry> {
    let name = name.rsplit('/').next().unwrap().to_owned();
    let Some(chunks) = cluster.files.get(&id) else {
        let kind = pb::EntryKind::Directory.into();
        let is_directory = cluster.attributes.get(&id)?.kind() == pb::FileKind::Directory;
        return is_directory.then(|| pb::Entry { id, kind, name, ..Default::default() });
    };
    Some(pb::Entry {
        id,
        kind: pb::EntryKind::File.into(),
        replication: 3,
        chunk_count: u32::try_from(chunks.len()).unwrap(),
        name,
        ..Default::default()
    })
}

pub(super) fn location(cluster: &Cluster, index: usize, handle: u64) -> pb::ChunkLocation {
    let chunk = &cluster.chunks[&handle];
    let alive = chunk.members.iter().filter(|server| !cluster.dead.contains(server));
    pb::ChunkLocation {
        index: u32::try_from(index).unwrap(),
        handle,
        version: chunk.version,
        replicas: alive.map(|server| replica(*server)).collect(),
        goal: 3,
        primary: 0,
        members: u32::try_from(chunk.members.len()).unwrap(),
        passes: Vec::new(),
        data_shards: None,
    }
}

#[gfs_transport::boxed]
impl Master for FakeMaster {
    async fn leader(&self, _: Request<pb::LeaderRequest>) -> Result<Response<pb::LeaderReply>, Status> {
        let verdict = self.fake.verdict(&format!("m{} leader", self.id));
        if let Verdict::Refuse(error) = verdict {
            return Err(error.into());
        }
        let (leader, members, cluster) = self.fake.with(|cluster| {
            (cluster.leader, cluster.masters.clone(), cluster_of(cluster, self.id).to_string())
        });
        let member = |id: u64| pb::MasterMember { address: format!("m{id}:1"), ..Default::default() };
        let members = members.into_iter().map(member).collect();
        let leader = format!("m{leader}:1");
        let chunk_bytes = CHUNK_BYTES;
        Ok(Response::new(pb::LeaderReply { cluster, leader, members, chunk_bytes, ..Default::default() }))
    }
    async fn open_session(
        &self,
        request: Request<pb::OpenSessionRequest>,
    ) -> Result<Response<pb::OpenSessionReply>, Status> {
        self.call("open_session", |cluster| {
            let next = cluster.nonces.len() as u64 + 1;
            let client = *cluster.nonces.entry(request.into_inner().nonce).or_insert(next);
            Ok(pb::OpenSessionReply {
                client,
                expires_in_ms: cluster.session_ms,
                cluster: cluster_of(cluster, self.id).to_string(),
                chunk_bytes: CHUNK_BYTES,
                rev: cluster.next_rev(),
            })
        })
        .await
    }
    async fn renew_session(
        &self,
        request: Request<pb::RenewSessionRequest>,
    ) -> Result<Response<pb::RenewSessionReply>, Status> {
        let pb::RenewSessionRequest { client, first_unacked } = request.into_inner();
        self.call("renew_session", |cluster| {
            if cluster.expired.contains(&client) {
                return Err(Error::SessionExpired { client: gfs_types::id::ClientId::from_raw(client) });
            }
            cluster.first_unacked = first_unacked;
            Ok(pb::RenewSessionReply { expires_in_ms: cluster.session_ms, rev: cluster.next_rev() })
        })
        .await
    }
    async fn close_session(
        &self,
        request: Request<pb::CloseSessionRequest>,
    ) -> Result<Response<pb::RevReply>, Status> {
        let client = request.into_inner().client;
        self.call(&format!("close_session {client}"), |cluster| {
            cluster.expired.insert(client);
            cluster.holders.retain(|(holder, _)| *holder != client);
            Ok(pb::RevReply { rev: cluster.next_rev() })
        })
        .await
    }
    async fn mkdir(&self, request: Request<pb::MkdirRequest>) -> Result<Response<pb::EntryReply>, Status> {
        let request = request.into_inner();
        self.change_once("mkdir", request.request, |cluster| {
            let id = cluster.add(&request.path, pb::FileKind::Directory)?;
            Ok(pb::EntryReply { entry: entry(cluster, id, &request.path), rev: cluster.next_rev() })
        })
        .await
    }
    async fn create(&self, request: Request<pb::CreateRequest>) -> Result<Response<pb::EntryReply>, Status> {
        let pb::CreateRequest { request, path, .. } = request.into_inner();
        self.change_once("create", request, |cluster| {
            let id = cluster.add(&path, pb::FileKind::File)?;
            Ok(pb::EntryReply { entry: entry(cluster, id, &path), rev: cluster.next_rev() })
        })
        .await
    }
    async fn delete(&self, request: Request<pb::DeleteRequest>) -> Result<Response<pb::RevReply>, Status> {
        let pb::DeleteRequest { request, path, .. } = request.into_inner();
        self.change_once("delete", request, |cluster| {
            let id = cluster.names.remove(&path).ok_or_else(|| not_found(&path))?;
            cluster.trash.push((id, path));
            Ok(pb::RevReply { rev: cluster.next_rev() })
        })
        .await
    }
    async fn snapshot(&self, _: Request<pb::SnapshotRequest>) -> Result<Response<pb::EntryReply>, Status> {
        Err(Status::unimplemented("the fake master makes no snapshots"))
    }
    async fn rename(&self, request: Request<pb::RenameRequest>) -> Result<Response<pb::RevReply>, Status> {
        let pb::RenameRequest { request, source, target, replace } = request.into_inner();
        self.change_once("rename", request, |cluster| {
            if cluster.names.contains_key(&target) && !replace {
                return Err(Error::AlreadyExists { path: target });
            }
            let id = cluster.names.remove(&source).ok_or_else(|| not_found(&source))?;
            cluster.names.insert(target, id);
            Ok(pb::RevReply { rev: cluster.next_rev() })
        })
        .await
    }
    async fn stat(&self, request: Request<pb::StatRequest>) -> Result<Response<pb::EntryReply>, Status> {
        let request = request.into_inner();
        let floor = request.freshness.unwrap_or_default().min_rev;
        self.call("stat", |cluster| {
            if request.id != 0 {
                let reply = Some(entry(cluster, request.id, "").ok_or_else(|| not_found("entry"))?);
                return Ok(pb::EntryReply { entry: reply, rev: cluster.next_rev() });
            }
            cluster.floors.push(floor);
            let id = *cluster.names.get(&request.path).ok_or_else(|| not_found(&request.path))?;
            Ok(pb::EntryReply { entry: entry(cluster, id, &request.path), rev: cluster.next_rev() })
        })
        .await
    }
    async fn list(&self, request: Request<pb::ListRequest>) -> Result<Response<pb::ListReply>, Status> {
        let request = request.into_inner();
        self.call("list", |cluster| {
            let after = if cluster.begins_anew { String::new() } else { format!("/{}", request.after) };
            let mut names: Vec<_> = cluster.names.iter().filter(|(name, _)| **name > after).collect();
            let more = names.len() > 2;
            names.truncate(2);
            let entries = names.into_iter().filter_map(|(name, id)| entry(cluster, *id, name)).collect();
            Ok(pb::ListReply { entries, more, rev: 0 })
        })
        .await
    }
    async fn list_trash(
        &self,
        request: Request<pb::ListTrashRequest>,
    ) -> Result<Response<pb::ListTrashReply>, Status> {
        let request = request.into_inner();
        self.call("list_trash", |cluster| {
            // Each page covers two entries of the trash. It returns fewer if one is outside the requested
            // path.
            let after = request.after.filter(|_| !cluster.begins_anew);
            let from = after.map_or(0, |after| usize::try_from(after.collect_ms).unwrap() + 1);
            let page = (0..).zip(&cluster.trash).skip(from).take(2);
            let is_within = |path: &str| match path.strip_prefix(request.path.trim_end_matches('/')) {
                Some(rest) => rest.is_empty() || rest.starts_with('/'),
                None => false,
            };
            let wanted = page.filter(|(_, (_, path))| is_within(path));
            let entries = wanted.map(|(date, (id, path))| pb::TrashEntry {
                entry: entry(cluster, *id, ""),
                path: path.clone(),
                deleted_ms: date,
                collect_ms: date,
                ..Default::default()
            });
            let end = from + 1;
            let next = (end + 1 < cluster.trash.len())
                .then(|| pb::TrashCursor { collect_ms: u64::try_from(end).unwrap(), id: 0 });
            Ok(pb::ListTrashReply { entries: entries.collect(), next, rev: 0, ..Default::default() })
        })
        .await
    }
    async fn undelete(
        &self,
        request: Request<pb::UndeleteRequest>,
    ) -> Result<Response<pb::EntryReply>, Status> {
        let pb::UndeleteRequest { request, id, target, .. } = request.into_inner();
        self.change_once("undelete", request, |cluster| {
            if cluster.names.contains_key(&target) {
                return Err(Error::AlreadyExists { path: target });
            }
            let at = cluster.trash.iter().position(|(found, _)| *found == id);
            cluster.trash.remove(at.ok_or_else(|| not_found("entry in the trash"))?);
            cluster.names.insert(target.clone(), id);
            Ok(pb::EntryReply { entry: entry(cluster, id, &target), rev: cluster.next_rev() })
        })
        .await
    }
    async fn expedite(
        &self,
        request: Request<pb::ExpediteRequest>,
    ) -> Result<Response<pb::RevReply>, Status> {
        let pb::ExpediteRequest { request, id } = request.into_inner();
        self.change_once("expedite", request, |cluster| {
            let at = cluster.trash.iter().position(|(found, _)| *found == id);
            cluster.trash.remove(at.ok_or_else(|| not_found("entry in the trash"))?);
            Ok(pb::RevReply { rev: cluster.next_rev() })
        })
        .await
    }
    async fn add_chunk(
        &self,
        request: Request<pb::AddChunkRequest>,
    ) -> Result<Response<pb::AddChunkReply>, Status> {
        let pb::AddChunkRequest { request, file, expected_count, .. } = request.into_inner();
        self.change_once(&format!("add_chunk {expected_count}"), request, |cluster| {
            let count = cluster.writable(file)?.len();
            if count == expected_count as usize {
                let handle = cluster.new_chunk();
                cluster.files.get_mut(&file).unwrap().push(handle);
            }
            if count < expected_count as usize {
                return Err(Error::bad_argument(format!(
                    "the file has {count} chunks, not {expected_count}"
                )));
            }
            cluster.mark_length_inexact(file);
            let handle = cluster.files[&file][expected_count as usize];
            let rev = cluster.next_rev();
            Ok(pb::AddChunkReply { index: expected_count, lease: Some(cluster.lease(handle)), rev })
        })
        .await
    }
    async fn find_lease(
        &self,
        request: Request<pb::FindLeaseRequest>,
    ) -> Result<Response<pb::FindLeaseReply>, Status> {
        let request = request.into_inner();
        let failed = (request.failed_version, request.failed_server);
        let name = format!("find_lease {} v{} s{}", request.index, failed.0, failed.1);
        self.call(&name, |cluster| {
            let file = cluster.writable(request.file)?;
            let handle = *file.get(request.index as usize).ok_or_else(|| not_found("chunk"))?;
            // If the server that the client reports as failed is alive, the chunk needs no new grant.
            let accused = request.failed_server;
            let is_well = accused != 0 && !cluster.dead.contains(&accused);
            if cluster.chunks[&handle].version == request.failed_version && !is_well {
                cluster.regrant(handle);
            }
            if !request.reads {
                cluster.mark_length_inexact(request.file);
            }
            Ok(pb::FindLeaseReply { lease: Some(cluster.lease(handle)), rev: cluster.next_rev() })
        })
        .await
    }
    async fn locate(&self, request: Request<pb::LocateRequest>) -> Result<Response<pb::LocateReply>, Status> {
        let request = request.into_inner();
        self.call("locate", |cluster| {
            let handles = cluster.files.get(&request.file).ok_or_else(|| not_found("file"))?;
            let chunks = handles.iter().enumerate().skip(request.first as usize).take(request.count as usize);
            let chunks = chunks.map(|(index, handle)| location(cluster, index, *handle)).collect();
            let chunk_count = u32::try_from(handles.len()).unwrap();
            Ok(pb::LocateReply { chunks, chunk_count, rev: cluster.next_rev(), slow: Vec::new() })
        })
        .await
    }
    async fn check_chunks(
        &self,
        request: Request<pb::CheckChunksRequest>,
    ) -> Result<Response<pb::CheckChunksReply>, Status> {
        let request = request.into_inner();
        self.call("check_chunks", |cluster| {
            let count = cluster.files.get(&request.file).ok_or_else(|| not_found("file"))?.len();
            let chunk_count = u32::try_from(count).unwrap();
            let checked = chunk_count.saturating_sub(request.first).min(request.count);
            let (counted, rev) = (true, cluster.next_rev());
            Ok(pb::CheckChunksReply { checked, chunk_count, counted, rev, ..Default::default() })
        })
        .await
    }
    async fn inspect_chunk(
        &self,
        request: Request<pb::InspectChunkRequest>,
    ) -> Result<Response<pb::InspectChunkReply>, Status> {
        let handle = request.into_inner().handle;
        self.call("inspect_chunk", |cluster| {
            let found = cluster.chunks.get(&handle).ok_or_else(|| not_found("chunk"))?;
            let chunk = Some(pb::CheckedChunk { handle, version: found.version, ..Default::default() });
            Ok(pb::InspectChunkReply { chunk, rev: cluster.next_rev(), ..Default::default() })
        })
        .await
    }
    async fn list_orphans(
        &self,
        _: Request<pb::ListOrphansRequest>,
    ) -> Result<Response<pb::ListOrphansReply>, Status> {
        Err(Status::unimplemented("the fake has no orphans"))
    }
    async fn release_orphans(
        &self,
        _: Request<pb::ReleaseOrphansRequest>,
    ) -> Result<Response<pb::RevReply>, Status> {
        Err(Status::unimplemented("the fake has no orphans"))
    }
    async fn accept_replica(
        &self,
        request: Request<pb::AcceptReplicaRequest>,
    ) -> Result<Response<pb::AcceptReplicaReply>, Status> {
        let pb::AcceptReplicaRequest { request, handle, version, server, .. } = request.into_inner();
        self.change_once("accept_replica", request, |cluster| {
            let rev = cluster.next_rev();
            let chunk = cluster.chunks.get_mut(&handle).ok_or_else(|| not_found("chunk"))?;
            if chunk.version != version {
                return Err(Error::bad_argument("the chunk has another version"));
            }
            chunk.version += 1;
            chunk.members = vec![server];
            chunk.decisions += 1;
            Ok(pb::AcceptReplicaReply { version: chunk.version, rev })
        })
        .await
    }
    async fn cluster_status(
        &self,
        _: Request<pb::ClusterStatusRequest>,
    ) -> Result<Response<pb::ClusterStatusReply>, Status> {
        self.call("cluster_status", |_| Ok(pb::ClusterStatusReply::default())).await
    }
    async fn set_min_replicas(
        &self,
        _: Request<pb::SetMinReplicasRequest>,
    ) -> Result<Response<pb::RevReply>, Status> {
        self.call("set_min_replicas", |_| Ok(pb::RevReply::default())).await
    }
    async fn disk_free(
        &self,
        _: Request<pb::DiskFreeRequest>,
    ) -> Result<Response<pb::DiskFreeReply>, Status> {
        self.call("disk_free", |_| Ok(pb::DiskFreeReply::default())).await
    }
    async fn cluster_details(
        &self,
        _: Request<pb::ClusterDetailsRequest>,
    ) -> Result<Response<pb::ClusterDetailsReply>, Status> {
        Err(Status::unimplemented("the fake master is of an older release"))
    }
    async fn misplaced_chunks(
        &self,
        _: Request<pb::MisplacedChunksRequest>,
    ) -> Result<Response<pb::MisplacedChunksReply>, Status> {
        Err(Status::unimplemented("the fake master is of an older release"))
    }
    async fn forget_server(
        &self,
        _: Request<pb::ForgetServerRequest>,
    ) -> Result<Response<pb::RevReply>, Status> {
        Err(Status::unimplemented("the fake master is of an older release"))
    }
    async fn hold_version(
        &self,
        _: Request<pb::HoldVersionRequest>,
    ) -> Result<Response<pb::HoldVersionReply>, Status> {
        Err(Status::unimplemented("the fake master is of an older release"))
    }
}
